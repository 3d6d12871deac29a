/** The open calls of a backend don't grow with its answers. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import * as http from "node:http";
import * as path from "node:path";
import { after, type TestContext, test } from "node:test";
import { promisify } from "node:util";
import { Code, ConnectError, createRouterTransport } from "@connectrpc/connect";
import type { UIMessageChunk } from "ai";
import { pino } from "pino";
import { concurrently } from "../../src/base/concurrently.ts";
import { handleChat } from "../../src/client/ai/index.ts";
import { joinedKeepAlives } from "../../src/client/append/joined-keep-alives.ts";
import { keepAlive } from "../../src/client/append/keep-alive.ts";
import { isBun } from "../../src/client/common/sharing.ts";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { createResumableStreamContext } from "../../src/client/resumable-stream.ts";
import { withDetours } from "../../src/client/transport/detour.ts";
import { createNode } from "../../src/node.ts";
import { AccessService, ClusterContact } from "../../src/wire/gen/tailrace/v1/access_pb.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { listen } from "../support/faulty-link.ts";
import { until, waitMaxMs } from "../support/until.ts";

const options = { timeout: 120_000 };
after(async () => {
  await direct.close();
  await node.close();
});
const node = await createNode({
  dataFolder: path.join(temporaryFolder(), "data"),
  logger: pino({ level: "silent" }),
  listen: { host: "127.0.0.1", port: 0 },
  limits: { overloadDelayMs: 60_000 },
});
const url = node.url ?? assert.fail();
const direct = connect(url);

/** A client behind a proxy that records its calls. The proxy may `rename` an RPC to one that the node lacks. */
async function backendOf(t: TestContext, rename = (path: string) => path) {
  const calls: { rpc: string; isOpen: boolean; body: string; response: http.ServerResponse }[] = [];
  const agent = new http.Agent({ keepAlive: true });
  const proxy = http.createServer((request, response) => {
    const call = { rpc: path.basename(request.url ?? ""), isOpen: true, body: "", response };
    calls.push(call);
    const { headers } = request;
    const upstream = http.request(url + rename(request.url ?? ""), { method: "POST", headers, agent }, (served) =>
      served.pipe(response.writeHead(served.statusCode ?? 0, served.headers)),
    );
    request.on("data", (data) => {
      if (call.rpc.startsWith("KeepAlive")) call.body += data;
    });
    request.pipe(upstream.on("error", () => response.destroy()));
    const end = () => {
      call.isOpen = false;
      if (!response.writableEnded) upstream.destroy();
    };
    response.on("close", end);
  });
  const tailrace = connect(await listen(proxy), { async *resolver() {}, picker: "configured" });
  t.after(async () => {
    await tailrace.close();
    proxy.close().closeAllConnections();
    agent.destroy();
  });
  const keepAlives = () => calls.filter(({ rpc }) => rpc.startsWith("KeepAlive"));
  const open = () => calls.filter(({ isOpen }) => isOpen);
  /** The streams that the open calls name. */
  const waiting = () => new Set(open().flatMap(({ body }) => body.match(/quiet\/\w+\/[\w/]+?\//g) ?? [])).size;
  return { tailrace, keepAlives, open, waiting };
}

async function writersOf(tailrace: Tailrace, prefix: string, count: number, writerTimeoutMs = 60_000) {
  const streams = Array.from({ length: count }, (_, at) =>
    tailrace.stream(`quiet/${prefix}/${at}/s`, { codec: text, writerTimeoutMs }),
  );
  await concurrently(streams, 16, async (stream) => void (await stream.create()));
  return streams.map((stream) => stream.writable().signal);
}

test(
  "400 quiet answers hold a few calls, and a stop reaches its model without waiting for the call's end",
  options,
  async (t) => {
    const { tailrace, open, waiting } = await backendOf(t);
    const models = new Map<number, { signal: AbortSignal; end: () => void }>();
    const responses: Promise<string>[] = [];
    await concurrently([...Array(400).keys()], 16, async (user) => {
      const message = { id: "q", role: "user", parts: [{ type: "text", text: "Why?" }] };
      const body = JSON.stringify({ id: "chat", messages: [message], trigger: "submit-message" });
      const request = new Request(url, { method: "POST", headers: { "content-type": "application/json" }, body });
      const answer = ({ signal }: { signal: AbortSignal }) =>
        new ReadableStream<UIMessageChunk>({
          start(chunks) {
            chunks.enqueue({ type: "start" });
            models.set(user, { signal, end: () => chunks.close() });
          },
        });
      responses.push((await handleChat(request, { tailrace, prefix: `quiet/chats/${user}/`, answer })).text());
      await until(() => models.has(user));
    });
    await until(() => waiting() === 400 && open().length <= 9);
    // A stop may happen to meet the end of its call's wait, or be the only one in its call.
    for (let user = 0; ; user++) {
      assert.ok(user < 8, "each stop has reached its model only with the end of the shared call");
      const prefix = `quiet/chats/${user}/`;
      const { streams } = await direct.list(prefix);
      const answer = direct.stream(streams.find(({ settings }) => settings.writerTimeoutMs)?.name ?? assert.fail());
      const callOf = () => open().find(({ rpc, body }) => rpc === "KeepAliveMany" && body.includes(prefix));
      await until(() => callOf() !== undefined);
      const call = callOf();
      await answer.close({ reason: "stopped" });
      const stopped = () => [...models].filter(([, { signal }]) => signal.aborted).map(([at]) => at);
      await until(() => stopped().includes(user));
      assert.deepEqual(new Set(stopped()), new Set(Array(user + 1).keys()));
      // If the call has ended with the stop, the proxy has seen that after a round trip.
      await answer.describe();
      if (call?.isOpen) break;
    }
    for (const { end } of models.values()) end();
    await Promise.all(responses);
  },
);

test("a newcomer is watched without a new request for the others", options, async (t) => {
  const { tailrace, keepAlives, waiting } = await backendOf(t);
  await writersOf(tailrace, "many", 20);
  await until(() => waiting() === 20);
  const joined = () => keepAlives().filter(({ rpc }) => rpc === "KeepAliveMany");
  // A newcomer may happen to meet the renewal of the others.
  for (let at = 0; ; at++) {
    assert.ok(at < 4, "each newcomer's request names the others too");
    const [signal] = await writersOf(tailrace, `new${at}`, 1);
    const requestOf = () => joined().find(({ body }) => body.includes(`quiet/new${at}/`));
    await until(() => requestOf() !== undefined);
    await direct.stream(`quiet/new${at}/0/s`).delete();
    await until(() => signal?.aborted === true);
    assert.equal(signal?.reason.reason, "STREAM_NOT_FOUND");
    if (!requestOf()?.body.includes("quiet/many/")) break;
  }
});

const onBun = { ...options, skip: !isBun && "only Bun's fetch limits open requests" };
test("300 followers of one client share their calls, which leaves room for its appends", onBun, async (t) => {
  const { tailrace, open } = await backendOf(t);
  const streams = Array.from({ length: 300 }, (_, at) => tailrace.stream(`followed/${at}`, { codec: text }));
  const ends: Promise<string | undefined>[] = [];
  await concurrently(streams, 16, async (stream) => {
    await stream.append("first");
    const records = stream.read({ follow: true });
    await records.next();
    ends.push(records.next().then(({ value }) => value?.value));
  });
  await until(() => open().filter(({ rpc }) => rpc === "Tail").length === 64 + 3);
  await concurrently(streams, 16, async (stream) => void (await stream.append(stream.name)));
  assert.deepEqual(new Set(await Promise.all(ends)), new Set(streams.map(({ name }) => name)));
});

test("many resumable streams share the calls of their readers", options, async (t) => {
  const { tailrace, open } = await backendOf(t);
  const context = createResumableStreamContext({ tailrace, waitUntil: null });
  const ids = Array.from({ length: 100 }, (_, at) => `${at}`);
  const answers: { id: string; writer: WritableStreamDefaultWriter; reader: ReadableStreamDefaultReader }[] = [];
  await concurrently(ids, 16, async (id) => {
    const { readable, writable } = new TransformStream<string, string>();
    const reader = (await context.resumableStream(id, () => readable))?.getReader() ?? assert.fail();
    answers.push({ id, writer: writable.getWriter(), reader });
  });
  for (const round of "ab") {
    const reads = answers.map(async ({ id, writer, reader }) => {
      await writer.write(id + round);
      assert.equal((await reader.read()).value, id + round);
    });
    await Promise.all(reads);
  }
  const ends = answers.map(({ reader }) => reader.read());
  await until(() => open().filter(({ rpc }) => rpc === "Tail").length === 65);
  for (const { writer } of answers) await writer.close();
  assert.ok((await Promise.all(ends)).every(({ done }) => done));
});

for (const fault of ["an older node", "broken connections"]) {
  test(`quiet writers outlast their timeout, and learn of a stop, in spite of ${fault}`, options, async (t) => {
    const rename = (path: string) => (fault === "an older node" ? path.replace("AliveMany", "AliveNone") : path);
    const { tailrace, open, waiting } = await backendOf(t, rename);
    const prefix = fault.replaceAll(" ", "_");
    const signals = await writersOf(tailrace, prefix, 6, 3_000);
    await until(() => waiting() === 6);
    const silent = direct.stream(`silent/${prefix}`, { writerTimeoutMs: 3_000 });
    await silent.create();
    if (fault === "broken connections") for (const { response } of open()) response.destroy();
    await until(async () => (await silent.describe())?.closeReason === "abandoned");
    await direct.stream(`quiet/${prefix}/0/s`).close({ reason: "stopped" });
    await until(() => signals[0]?.aborted === true);
    assert.deepEqual(
      signals.map(({ reason }) => reason?.reason),
      ["STREAM_CLOSED", ...Array(5).fill(undefined)],
    );
  });
}

test("the two copies of late keep-alives travel in two requests, for a proxy with a frozen node", options, async () => {
  const requests: string[][] = [];
  const frozen = new AbortController();
  const router = createRouterTransport(({ service }) => {
    service(AccessService, { getCaller: () => ({ clusterContact: ClusterContact.PEER_SILENT }) });
    service(StreamService, {
      async *keepAliveMany({ keepAlives }) {
        // The first tries meet the frozen node, and so does the next request.
        if (requests.push(keepAlives.map(({ name }) => name)) <= 2) await once(frozen.signal, "abort");
        yield { results: keepAlives.map((_, at) => ({ keepAlive: at, kept: {} })) };
      },
    });
  });
  const transport = () => withDetours(router, () => undefined);
  await using proxied = connect("http://proxy", { transport, async *resolver() {}, picker: "configured" });
  const names = [..."abcdef"];
  const contextValues = joinedKeepAlives() ?? assert.fail();
  await Promise.all(names.map((name) => proxied.services.streams.keepAlive({ name }, { contextValues })));
  frozen.abort();
  assert.deepEqual(requests, [names, names, names]);
});

test("a watching writer with a short timeout retries a late keep-alive as a pair", options, async () => {
  const waitsMs: number[] = [];
  let frozen: AbortSignal | undefined;
  let isPair = false;
  const done = new AbortController();
  const transport = createRouterTransport(({ service }) => {
    service(StreamService, {
      async keepAlive({ waitMs }, { signal }) {
        const count = waitsMs.push(waitMs);
        if (count === 3) frozen = signal;
        if (count === 4) isPair = frozen?.aborted === false;
        if (count === 2) throw new ConnectError("the node is frozen", Code.DeadlineExceeded);
        if (count === 3) await once(done.signal, "abort");
        if (count === 5) done.abort();
        return { streamId: 1n, writerTimeoutS: 6 };
      },
    });
  });
  await using proxied = connect("http://proxy", { transport });
  const kept = { name: "quiet", settings: undefined, fence: undefined, mayCreate: false, isWatched: true };
  await keepAlive(proxied.services, kept, done.signal);
  assert.deepEqual({ waitsMs, isPair }, { waitsMs: [0, 2_000, 0, 0, 2_000], isPair: true });
});

test("the keep-alives at an older node leave half of Bun's requests to other calls", onBun, async () => {
  const waitsMs: number[] = [];
  const router = createRouterTransport(({ service }) => {
    service(StreamService, {
      async keepAlive({ waitMs }) {
        waitsMs.push(waitMs);
        await until(() => waitsMs.length === 300);
        return {};
      },
    });
  });
  await using older = connect("http://older", { transport: withDetours(router, () => undefined) });
  const contextValues = joinedKeepAlives() ?? assert.fail();
  const send = () => older.services.streams.keepAlive({ name: "quiet", waitMs: 100 }, { contextValues });
  await Promise.all(Array.from({ length: 300 }, send));
  assert.equal(waitsMs.filter((waitMs) => waitMs > 0).length, 128);
});

test("a busy writer sends no keep-alive, and an append reports its stop", options, async (t) => {
  const { tailrace, keepAlives } = await backendOf(t);
  const writable = tailrace.stream("busy", { codec: text, writerTimeoutMs: 60_000 }).writable();
  const [{ signal }, writer] = [writable, writable.getWriter()];
  const writing = setInterval(() => writer.write("a").catch(() => {}), 10);
  t.after(() => clearInterval(writing));
  await until(async () => ((await direct.stream("busy").describe())?.nextOffset ?? 0) > 50);
  await direct.stream("busy").close({ reason: "stopped" });
  await until(() => signal.aborted);
  assert.deepEqual([signal.reason.reason, keepAlives().length], ["STREAM_CLOSED", 0]);
});

test("a process with nothing but quiet writers exits", options, async () => {
  const script = `const { connect } = await import("${new URL("../../src/client/index.ts", import.meta.url)}");
  const tailrace = connect("${url}");
  for (let at = 0; at < 9; at++) {
    const stream = tailrace.stream("exits/" + at, { writerTimeoutMs: 3_000 });
    await stream.create();
    stream.writable().signal.throwIfAborted();
    await new Promise((resolve) => setTimeout(resolve, 70));
  }`;
  await promisify(execFile)(process.execPath, ["-e", script], { timeout: waitMaxMs });
});
