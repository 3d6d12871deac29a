/** Runs all cases of `bad-links.test.ts` at once, with each transport. Prints a line for each. */

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { setTimeout as delay } from "node:timers/promises";
import { fromBinary } from "@bufbuild/protobuf";
import { grpc } from "../../../src/client/grpc.ts";
import { http2 } from "../../../src/client/http2.ts";
import { connect, RequestError, text } from "../../../src/client/index.ts";
import { AppendRequestSchema } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { listen, startLink } from "../../support/faulty-link.ts";
import { until } from "../../support/until.ts";

const [, , runtime, url = "", tlsUrl = "", peerUrl = "", webUrl = "", web2Url = "", closedUrl = ""] = process.argv;
const transports = { fetch: undefined, http2: http2(), grpc: grpc() };
/** Below the shortest deadline of a call, which would otherwise hide a silence that nothing has noticed. */
const caseMaxMs = 29_000;
const large = "x".repeat(360_000);
/** As long as `large` once it is compressed. */
const noise = randomBytes(large.length).toString("base64");
/** `large` takes 18 s, which is longer than a connection may be silent. */
const slowBytesPerS = 20_000;

async function arrange(name: string, http: (typeof transports)["grpc"] | undefined) {
  const link = await startLink(url);
  const states: string[] = [];
  const clientOf = (...urls: string[]) =>
    connect(urls, { http, resolver: async function* () {}, onConnection: ({ state }) => states.push(state) });
  const streamAt = (...urls: string[]) => clientOf(...urls).stream(name, { codec: text });
  const client = clientOf(link.url);
  const stream = client.stream(name, { codec: text });
  const direct = connect(url, { resolver: async function* () {} }).stream(name, { codec: text });
  await stream.append("first");
  // Leaves several connections in the pool of `fetch`.
  if (!http) await Promise.all(Array.from({ length: 10 }, () => stream.describe()));
  return { name, http, link, states, client, stream, direct, streamAt };
}

/** Forwards unary calls. Those of `method` wait for `intercept`, which may return a status to answer with. */
function startProxy(method: string, intercept: () => Promise<number | undefined>): Promise<string> {
  const headers = { "content-type": "application/proto" };
  const server = createServer(async (request, response) => {
    const body = new Uint8Array(await buffer(request).catch(() => []));
    const status = request.url?.endsWith(method) && (await intercept());
    if (status) return void response.writeHead(status).end("no node");
    const answer = await fetch(url + request.url, { method: "POST", headers, body });
    response.writeHead(answer.status, headers).end(new Uint8Array(await answer.arrayBuffer()));
  });
  return listen(server);
}

type Case = (arranged: Awaited<ReturnType<typeof arrange>>) => Promise<unknown>;

function wrongAddress(address: string, cause: RegExp, isPassing = false): Case {
  return async ({ streamAt }) => {
    for (const call of [() => streamAt(address).append("a"), () => streamAt(address).describe()]) {
      const error = await call().catch((error) => error);
      assert.ok(error instanceof RequestError);
      assert.match(error.message, cause);
      assert.ok(error.message.includes(address) && error.todo && error.isPassing === isPassing, error.message);
    }
  };
}

const cases: Record<string, Case> = {
  async "an append whose response is lost is stored once"({ link, stream, direct }) {
    link.silence();
    assert.equal((await stream.append(large)).offset, 1);
    assert.equal((await direct.describe())?.nextOffset, 2);
  },
  async "a first batch that is sent again states its age"({ link, client, name, http }) {
    link.requests.length = 0;
    link.silence();
    await client.stream(`${name}/new`, { codec: text }).append("a");
    const appends = link.requests.filter(({ method }) => method === "Append");
    const [first, second] = appends.map(({ body }) => fromBinary(AppendRequestSchema, body).producer?.retryAgeMs);
    assert.ok(http || (first === 0 && second));
  },
  async "other calls continue"({ link, stream, client, name }) {
    link.silence();
    await Promise.all([stream.create(), stream.describe(), client.list(name), stream.read().next()]);
  },
  async "a fence continues"({ link, stream }) {
    link.silence();
    await stream.fence("mine");
  },
  async "a deletion whose response is lost is repeated"({ streamAt, http, direct }) {
    if (http) return;
    let calls = 0;
    await streamAt(
      await startProxy("DeleteStream", async () => (calls++ > 0 ? undefined : await delay(caseMaxMs, 403))),
    ).delete();
    assert.equal(await direct.describe(), undefined);
  },
  async "a response that stops midway is read again"({ link, stream, direct }) {
    await direct.append(noise);
    link.silence(50_000);
    assert.ok((await stream.read({ from: 1 }).next()).value?.value === noise);
  },
  async "a follower continues"({ link, stream, direct }) {
    for await (const { offset } of stream.read({ follow: true })) {
      if (offset === 3) return;
      if (offset === 2) link.silence();
      await direct.append("next");
    }
  },
  async "a worker continues"({ link, stream, direct }) {
    const seen = new Set<string>();
    void stream.work("g", ({ value }) => seen.add(value));
    await until(() => seen.has("first"));
    link.silence();
    await direct.append("second");
    await until(() => seen.has("second"));
  },
  async "the only address is reported if it is silent"({ link, stream, states }) {
    link.isDown = true;
    link.silence();
    stream.append("second").catch(() => {});
    await until(() => states.includes("offline"));
  },
  async "a silent address is left before any call fails"({ link, streamAt, states }) {
    const stream = streamAt(link.url, url);
    await stream.describe();
    link.isDown = true;
    link.silence();
    assert.equal((await stream.append("second")).offset, 1);
    assert.deepEqual(states, ["online", "online"]);
  },
  async "a slow upload survives"({ link, stream, states }) {
    link.bytesPerS = slowBytesPerS;
    assert.equal((await stream.append(large)).offset, 1);
    assert.deepEqual(states, ["online"]);
  },
  async "a slow download survives"({ link, stream, direct, states }) {
    await direct.append(noise);
    link.bytesPerS = slowBytesPerS;
    assert.ok((await stream.read({ from: 1 }).next()).value?.value === noise);
    assert.deepEqual(states, ["online"]);
  },
  async "a tail's slow frame survives"({ link, stream, direct, states, http }) {
    if (http === transports.grpc) return;
    for await (const { offset } of stream.read({ follow: true })) {
      if (offset === 2) break;
      link.bytesPerS = slowBytesPerS;
      await direct.append(offset === 0 ? "second" : large);
    }
    assert.deepEqual(states, ["online"]);
  },
  async "a copy's 503 leaves the slow original alone"({ name, http }) {
    if (http) return;
    let calls = 0;
    const proxy = await startProxy("GetStream", async () => (calls++ > 0 ? 503 : await delay(12_000, undefined)));
    await connect(proxy).services.streams.getStream({ name });
    assert.ok(calls > 1);
  },
  async "a slow call that can't be copied survives"({ name, http }) {
    if (http) return;
    const proxy = await startProxy("DeleteStream", () => delay(17_000, undefined));
    await connect(proxy).services.streams.deleteStream({ name });
  },
  async "a lost long poll fails, but its node stays in use"({ name, http }) {
    if (http) return;
    let calls = 0;
    const proxy = await startProxy("ReceiveRecords", async () => (calls++ > 0 ? 403 : await delay(caseMaxMs, 403)));
    const { consumers } = connect([proxy, url], { resolver: async function* () {} }).services;
    await assert.rejects(consumers.receiveRecords({ stream: name, waitMs: 1 }), /no response/);
    await assert.rejects(consumers.receiveRecords({ stream: name }), /403/);
  },
  async "followers outlast a proxy's 404"({ streamAt, http }) {
    if (http) return;
    for (const options of [{}, { cursor: "c" }, { ifMissing: "wait" as const }]) {
      let calls = 0;
      const proxy = await startProxy("", async () => (calls++ < 3 ? 404 : undefined));
      assert.equal(
        (
          await streamAt(proxy)
            .read({ follow: true, ...options })
            .next()
        ).value?.value,
        "first",
      );
    }
  },
  async "a long poll takes one request"({ link, client, name, http }) {
    link.requests.length = 0;
    await client.services.log.read({ stream: name, start: { at: { case: "offset", value: 1n } }, waitMs: 18_000 });
    assert.deepEqual(
      link.requests.map(({ method }) => method),
      http ? [] : ["Read"],
    );
  },
  "a closed port": wrongAddress(closedUrl, /refuses connections/, true),
  "http to a port with TLS": wrongAddress(tlsUrl.replace("https:", "http:"), /TLS/),
  "https to a port without TLS": wrongAddress(url.replace("http:", "https:"), /does not speak TLS/),
  "an untrusted certificate": wrongAddress(tlsUrl, /certificate/),
  "the peer port": wrongAddress(peerUrl, /peer port|node's API/),
  "another web server": (arranged) => wrongAddress(arranged.http ? web2Url : webUrl, /not from a tailrace/)(arranged),
  "one right address is enough": ({ streamAt }) => streamAt(tlsUrl, webUrl, closedUrl, url).append("second"),
  async "known clients, followers and workers outlast an outage, and a new client its end"({
    link,
    stream,
    streamAt,
    name,
    http,
  }) {
    link[Symbol.dispose]();
    const waiting = [
      stream.append("second"),
      connect(link.url, { http, waitForNode: true }).stream(name).describe(),
      streamAt(link.url).read({ follow: true, cursor: "c" }).next(),
      new Promise((resolve, reject) => streamAt(link.url).work("g", resolve, { from: 0 }).catch(reject)),
    ];
    const restart = async () => {
      // The first call may find the pool's old connections.
      await until(() =>
        streamAt(link.url)
          .read()
          .next()
          .then(Boolean, ({ kind }) => kind === "unreachable"),
      );
      await assert.rejects(streamAt(link.url).append("never"), { nothingWritten: true });
      const appended = streamAt(link.url).append("third");
      await assert.rejects(streamAt(link.url).read().next());
      await startLink(url, Number(new URL(link.url).port));
      await appended;
    };
    await Promise.all([...waiting, restart()]);
  },
};

const runs: Promise<void>[] = [];
for (const [index, [title, run]] of Object.entries(cases).entries()) {
  for (const [protocol, http] of Object.entries(transports)) {
    const arranged = await arrange(`${runtime}/${protocol}/${index}`, http);
    const beginMs = Date.now();
    const late = new Promise((_, reject) => setTimeout(reject, caseMaxMs, "stalled"));
    const print = (outcome: string) => console.log(`${outcome}: ${protocol}: ${title} (${Date.now() - beginMs} ms)`);
    runs.push(
      Promise.race([run(arranged), late]).then(
        () => print("ok"),
        (error) => print(`failed with ${JSON.stringify(String(error))}`),
      ),
    );
  }
}
await Promise.all(runs);
process.exit();
