/** A reader saves its progress, or says why not. The cases of a test run concurrently, because each takes seconds. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { type TestContext, test } from "node:test";
import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { parsePolicy } from "../../src/access/policy.ts";
import { toRequestError } from "../../src/client/common/errors.ts";
import { http2 } from "../../src/client/http2.ts";
import { connect, type RequestError, type Tailrace, text } from "../../src/client/index.ts";
import { createFetchTransport } from "../../src/client/transport/fetch-transport.ts";
import { ErrorDetailSchema, Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { Credentials, startSecuredNode } from "../protocols/support/secured-node.ts";
import { startTestNode, type TestNodeOptions } from "../protocols/support/test-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { until } from "../support/until.ts";

const slow = { timeout: 60_000 };
const cursor = "billing";
const credentials = await Credentials.create(temporaryFolder());

interface Options {
  readonly signal?: AbortSignal;
  readonly onCommitError?: (error: RequestError) => unknown;
}
type Reader = (client: Tailrace, stream: string, options?: Options) => AsyncGenerator<{ offset: number }, void>;

const read: Reader = (client, stream, options) => client.stream(stream).read({ cursor, follow: true, ...options });
const follow: Reader = (client, prefix, options) => client.follow(prefix, { cursor, ...options });
const forBothReaders = (check: (reader: Reader) => Promise<void>) => Promise.all([read, follow].map(check));

async function drain(records: AsyncIterable<unknown>): Promise<void> {
  for await (const _ of records);
}

function nodeError(code: Code, value: MessageInitShape<typeof ErrorDetailSchema>): ConnectError {
  return new ConnectError("no", code, undefined, [{ desc: ErrorDetailSchema, value }]);
}
const denied = nodeError(Code.PermissionDenied, { reason: Reason.DENIED });
const notReady = nodeError(Code.Unavailable, { reason: Reason.NOT_READY });

/**
 * Starts a node whose streams have one record each. Each commit and acknowledgement of `client` first passes `gate`,
 * which may delay or fail it.
 */
async function scene(
  t: TestContext,
  streams: readonly string[],
  gate: (stream: string, signal: AbortSignal | undefined) => unknown = () => {},
  options?: TestNodeOptions,
) {
  const node = await startTestNode(options);
  const real = createFetchTransport({ baseUrl: node.url });
  const commits = { open: 0, openMax: 0 };
  const unary: Transport["unary"] = async (method, signal, timeoutMs, header, input, context) => {
    const send = () => real.unary(method, signal, timeoutMs, header, input, context);
    if (method.name !== "CommitCursor" && method.name !== "AcknowledgeRecords") return await send();
    commits.openMax = Math.max(commits.openMax, ++commits.open);
    try {
      await gate(String(Reflect.get(input, "stream")), signal);
      return await send();
    } finally {
      commits.open -= 1;
    }
  };
  const client = connect(node.url, { transport: { unary, stream: (...call) => real.stream(...call) } });
  const admin = connect(node.url, { http: http2() });
  t.after(async () => {
    await Promise.all([client, admin].map((each) => each.close({ timeoutMs: 0 })));
    await node.close();
  });
  for (const name of streams) await admin.stream(name, { codec: text }).append("first");
  const saved = async () => {
    const { cursors } = await admin.services.consumers.listCursors({ pageSize: 1_000 });
    return cursors.filter(({ name }) => name === cursor).map(({ stream, offset }) => `${stream} ${offset}`);
  };
  return { client, admin, commits, saved };
}

const namesOf = (count: number, prefix = "s/") => Array.from({ length: count }, (_, at) => `${prefix}${at}`);

/** A backend with these permissions, which has appended a record to "users/a". */
async function backendWith(t: TestContext, allow: readonly string[]): Promise<Tailrace> {
  const rules = [{ subject: "cert:app", allow, streams: ["users/*"] }];
  const node = await startSecuredNode(credentials, parsePolicy(JSON.stringify({ rules })));
  const { ca, cert, key } = (await credentials.certificate("app")).tls as Record<string, string>;
  const client = connect(node.url, { http: http2({ ca, cert, key }) });
  t.after(() => client.close().then(node.close));
  await client.stream("users/a", { codec: text }).append("first");
  return client;
}

test("the guide's production rule lets a backend keep cursors, and with only view it is told", slow, async (t) => {
  const guide = fs.readFileSync(new URL("../../docs/guide/users.md", import.meta.url), "utf8");
  const allowed = await backendWith(t, /acl allow jwt:service:app (\S+)/.exec(guide)?.[1]?.split(",") ?? []);
  const following = drain(follow(allowed, "users/"));
  const viewer = await backendWith(t, ["create", "append", "view"]);
  await assert.rejects(drain(follow(viewer, "users/")), { reason: "DENIED", message: /"billing" of "users\/a"/ });
  await until(async () => (await allowed.stream("users/a").cursor(cursor).get()) === 1);
  await allowed.close();
  await following;
});

test("at a limit on cursors, an idle reader fails, and saves its other streams", slow, async (t) => {
  const { client, admin, saved } = await scene(t, ["s/full", "s/other"]);
  await Promise.all(namesOf(1_000).map((name) => admin.stream("s/full").cursor(name).commit(0)));
  const error = { reason: "LIMIT", message: /cursors_of_stream_max/ };
  await Promise.all([read(client, "s/full"), follow(client, "s/")].map((each) => assert.rejects(drain(each), error)));
  assert.equal(await admin.stream("s/other").cursor(cursor).get(), 1);
  assert.ok(!(await saved()).includes("s/full 1"));
});

test("each kind of rejection ends an idle reader with its cause", slow, async (t) => {
  const rejections = [
    nodeError(Code.Unauthenticated, { reason: Reason.UNAUTHENTICATED }),
    nodeError(Code.FailedPrecondition, { reason: Reason.HISTORY_CHANGED }),
    nodeError(Code.OutOfRange, { reason: Reason.PAST_END }),
    nodeError(Code.ResourceExhausted, { reason: Reason.LIMIT, limit: { name: "client_connections_max" } }),
  ];
  const check = (rejection: ConnectError) =>
    forBothReaders(async (reader) => {
      const { client } = await scene(t, ["s"], () => Promise.reject(rejection));
      await assert.rejects(drain(reader(client, "s")), { reason: toRequestError(rejection).reason });
    });
  await Promise.all(rejections.map(check));
});

test("a rejection reaches a loop that breaks, is aborted, is closed or is busy", slow, async (t) => {
  await forBothReaders(async (reader) => {
    const { client, admin } = await scene(t, ["s"], () => Promise.reject(denied));
    await admin.stream("s", { codec: text }).append("second");
    const reported: unknown[] = [];
    const atSecondRecord = async (options?: Options) => {
      const records = reader(client, "s", { ...options, onCommitError: ({ reason }) => reported.push(reason) });
      await records.next();
      await records.next();
      return records;
    };
    await assert.rejects((await atSecondRecord()).return(), { reason: "DENIED" });
    const stop = new AbortController();
    const aborted = (await atSecondRecord({ signal: stop.signal })).next();
    stop.abort();
    await assert.rejects(aborted, { reason: "DENIED" });
    assert.deepEqual(reported, []);

    const waiting = assert.rejects((await atSecondRecord()).next(), { reason: "DENIED" });
    const busy = await atSecondRecord();
    await client.close();
    assert.deepEqual(reported, ["DENIED"]);
    await waiting;
    await assert.rejects(busy.next(), { reason: "DENIED" });
  });
});

test("a loop that blocks the event loop still learns of a rejection", slow, async (t) => {
  const { client, admin } = await scene(t, ["s"], () => Promise.reject(denied));
  await admin.stream("s", { codec: text }).appendAll(namesOf(100).map((value) => ({ value })));
  let last = 0;
  const block = async () => {
    for await (const { offset } of read(client, "s")) {
      last = offset;
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
    }
  };
  await assert.rejects(block(), { reason: "DENIED" });
  assert.ok(last < 100, `${last}`);
});

test("a reader outlasts a failure that may pass, reports it, and saves afterwards", slow, async (t) => {
  const failures = [
    notReady,
    new ConnectError("a proxy's error page", Code.Unavailable),
    nodeError(Code.ResourceExhausted, { reason: Reason.DISK_FULL }),
    nodeError(Code.ResourceExhausted, { reason: Reason.LIMIT, retryAfterMs: 200 }),
  ];
  const check = (failure: ConnectError) =>
    forBothReaders(async (reader) => {
      const reported: Code[] = [];
      const { client, saved } = await scene(t, ["s"], () => reported.length === 0 && Promise.reject(failure));
      const reading = drain(reader(client, "s", { onCommitError: ({ code }) => reported.push(code) }));
      await until(async () => (await saved()).includes("s 1"));
      await client.close();
      await reading;
      assert.deepEqual(reported, [failure.code]);
    });
  const giveUp = forBothReaders(async (reader) => {
    let isOver = false;
    const { client } = await scene(t, ["s"], () => isOver || Promise.reject(notReady));
    const onCommitError = () => {
      isOver = true;
      throw new Error("give up");
    };
    await assert.rejects(drain(reader(client, "s", { onCommitError })), /give up/);
  });
  await Promise.all([...failures.map(check), giveUp]);
});

test("a commit that gets no response is reported after seconds", slow, async (t) => {
  let thaw = () => {};
  const thawed = new Promise<void>((resolve) => (thaw = resolve));
  const { client, saved } = await scene(t, ["s"], () => thawed);
  const reported: string[] = [];
  const onCommitError = ({ message }: RequestError) => reported.push(message) && thaw();
  await drain(client.stream("s").read({ cursor, onCommitError }));
  assert.deepEqual(
    [reported, await saved()],
    [[`Cannot save cursor "${cursor}" of "s": nothing arrived for 5 s`], ["s 1"]],
  );
});

test("a commit is tried once more with a renewed credential", slow, async (t) => {
  const expired = [nodeError(Code.Unauthenticated, { reason: Reason.UNAUTHENTICATED })];
  const { client, saved } = await scene(t, ["s"], () => expired.length > 0 && Promise.reject(expired.pop()));
  await drain(client.stream("s").read({ cursor }));
  assert.deepEqual(await saved(), ["s 1"]);
});

test("a reader that ends while the disk is full says so", slow, async (t) => {
  const full = nodeError(Code.ResourceExhausted, { reason: Reason.DISK_FULL });
  const { client } = await scene(t, ["s"], () => Promise.reject(full));
  await assert.rejects(drain(client.stream("s").read({ cursor })), { reason: "DISK_FULL" });
});

test("streams that are deleted or created again don't end a follower", slow, async (t) => {
  const { client, admin, saved } = await scene(t, ["s/deleted", "s/again", "s/kept"]);
  const records = follow(client, "s/");
  for (let count = 0; count < 3; count++) await records.next();
  for (const name of ["s/deleted", "s/again"]) await admin.services.streams.deleteStream({ name });
  await admin.services.streams.createStream({ name: "s/again" });
  const following = drain(records);
  await until(async () => (await saved()).length > 0);
  await client.close();
  await following;
  assert.deepEqual(await saved(), ["s/kept 1"]);
});

test("a follower limits its concurrent commits, and saves every stream", slow, async (t) => {
  const streams = namesOf(300);
  const { client, commits, saved } = await scene(t, streams);
  const stop = new AbortController();
  let count = 0;
  for await (const _ of follow(client, "s/", { signal: stop.signal })) if (++count === streams.length) stop.abort();
  assert.deepEqual(new Set(await saved()), new Set(streams.map((name) => `${name} 1`)));
  assert.equal(commits.openMax, 32);
});

test("streams whose commits hang hold up neither the other streams nor a rejection", slow, async (t) => {
  const tried = new Set<string>();
  const gate = async (stream: string, signal?: AbortSignal) => {
    if (stream === "s/denied") throw denied;
    if (!stream.startsWith("s/down/")) return;
    if (tried.has(stream)) await new Promise((resolve) => signal?.addEventListener("abort", resolve));
    tried.add(stream);
    throw notReady;
  };
  const { client, admin, commits, saved } = await scene(t, namesOf(60, "s/down/"), gate);
  const following = assert.rejects(drain(follow(client, "s/", { onCommitError: () => {} })), { reason: "DENIED" });
  await until(() => tried.size === 60);
  await admin.stream("s/up", { codec: text }).append("first");
  await until(async () => (await saved()).includes("s/up 1"));
  await admin.stream("s/denied", { codec: text }).append("first");
  await following;
  assert.ok(commits.openMax <= 48, `${commits.openMax}`);
});

test("a rejected acknowledgement ends a worker with its cause", slow, async (t) => {
  const { client } = await scene(t, ["s"], () => Promise.reject(denied));
  const working = client.stream("s").work("packers", () => {}, { onError: () => {} });
  await assert.rejects(working, { reason: "DENIED" });
});
