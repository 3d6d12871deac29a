/** StreamService.Watch: what it sends, to whom, and how it ends. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { createConnectTransport, createGrpcWebTransport } from "@connectrpc/connect-node";
import type { Policy } from "../../src/access/policy.ts";
import type { CatalogueEvent } from "../../src/catalogue/catalogue.ts";
import { createClient } from "../../src/client/index.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { hasNginx, startNginx } from "../support/nginx.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { OpenCall } from "./support/open-call.ts";
import { Credentials, RpcCaller, type RpcProtocol, rpcProtocols, startSecuredNode } from "./support/secured-node.ts";
import { startTestNode, type TestNode, type TestNodeOptions } from "./support/test-node.ts";

const timeout = 120_000;
const nobody = { tls: {}, headers: {} };
const folder = temporaryFolder();
const opened: { close(): unknown }[] = [];
let node: TestNode;
before(async () => {
  node = await start();
});
after(async () => {
  for (const each of opened.reverse()) await each.close();
});

async function start(options?: TestNodeOptions): Promise<TestNode> {
  const started = await startTestNode(options);
  opened.push(started);
  return started;
}

function callerOf(url: string, protocol: RpcProtocol = "gRPC", credential: Credentials["none"] = nobody): RpcCaller {
  const caller = new RpcCaller(url, protocol, credential);
  opened.push(caller);
  return caller;
}

const watch = (caller: RpcCaller, request: JsonObject) => OpenCall.start(caller, StreamService.method.watch, request);

/** `+name` for a creation, `-name` for a deletion, and `|` where the list is complete. */
function eventsOf({ answers }: { readonly answers: readonly JsonObject[] }): string[] {
  const caughtUpAt = answers.findIndex(({ caughtUp }) => caughtUp);
  return answers.flatMap(({ changes = [] }, at) => [
    ...(changes as JsonObject[]).map(({ name, deleted }) => `${deleted ? "-" : "+"}${name}`),
    ...(at === caughtUpAt ? ["|"] : []),
  ]);
}

async function assertEvents(call: Pick<OpenCall, "answers">, expected: readonly string[]): Promise<void> {
  await until(() => eventsOf(call).length >= expected.length);
  assert.deepEqual(eventsOf(call), expected);
}

for (const [at, protocol] of rpcProtocols.entries()) {
  test(`over ${protocol}, a watch sends the existing streams, caughtUp, then changes and heartbeats`, {
    timeout,
  }, async () => {
    const [a, b] = [`p${at}/a`, `p${at}/b`];
    await node.streams.create(a, {});
    const call = await watch(callerOf(node.url, protocol), { prefix: `p${at}/*`, heartbeatMs: 100 });
    await node.streams.create(`other${at}`, {});
    await node.streams.create(b, {});
    await node.streams.delete(a);
    const { stream } = await node.streams.create(a, {});
    await assertEvents(call, [`+${a}`, "|", `+${b}`, `-${a}`, `+${a}`]);
    assert.deepEqual(call.answers.flatMap(({ changes = [] }) => changes).at(-1), { name: a, id: `${stream.id}` });
    const frames = call.answers.length;
    await until(() => call.answers.length > frames + 1);
    assert.deepEqual(call.answers.at(-1), { caughtUp: true });
  });
}

test("system streams are sent only under their own prefix", { timeout }, async () => {
  const { url, streams } = await start();
  const [all, system] = [await watch(callerOf(url), {}), await watch(callerOf(url), { prefix: "_c" })];
  await streams.cursors();
  await streams.create("a", {});
  await assertEvents(all, ["|", "+a"]);
  await assertEvents(system, ["|", "+_consumers"]);
});

test("changes during the list are neither missed nor sent twice", { timeout }, async () => {
  const { url, streams } = await start();
  const names = Array.from({ length: 450 }, (_, at) => `m${at}`);
  await Promise.all(names.map((name) => streams.create(name, {})));
  const list = streams.list.bind(streams);
  const changes: Promise<unknown>[] = [];
  // After each page, streams change before and after its last name.
  streams.list = (request) => {
    const at = changes.length;
    const again = (name: string) => streams.delete(name).then(() => streams.create(name, {}));
    changes.push(
      Promise.all([streams.create(`a${at}`, {}), streams.create(`z${at}`, {}), again(`m${at}`), again(`m9${at}`)]),
    );
    return list(request);
  };
  const call = await watch(callerOf(url), {});
  await until(() => eventsOf(call).includes("|"));
  await Promise.all(changes);
  await streams.create("last", {});
  await until(() => eventsOf(call).includes("+last"));
  const known = new Set<string>();
  for (const step of eventsOf(call).filter((each) => each !== "|")) {
    const name = step.slice(1);
    assert.equal(known.delete(name), step.startsWith("-"), step);
    if (step.startsWith("+")) known.add(name);
  }
  assert.deepEqual(
    [...known].sort(),
    list({ prefix: "", limit: 1000 }).streams.map(({ name }) => name),
  );
});

test("a watch shows what the caller may read, and ends when the caller loses a permission or its credential", {
  timeout,
}, async () => {
  const known = await Credentials.create(folder);
  const reading = (...streams: string[]): Policy => ({
    roles: new Map(),
    rules: [{ subject: "cert:a", allow: ["read"], streams }],
  });
  const secured = await startSecuredNode(known, reading("mine/*"));
  opened.push(secured);
  const { url, streams, permissions } = secured;
  const caller = callerOf(url, "gRPC", await known.certificate("a"));
  for (const name of ["mine/a", "secret/a", "later"]) await streams.create(name, {});
  const call = await watch(caller, {});
  await streams.create("secret/b", {});
  await streams.delete("secret/a");
  await streams.create("mine/b", {});
  await assertEvents(call, ["+mine/a", "|", "+mine/b"]);

  permissions.use(reading("mine/*", "later"));
  await assertEvents(call, ["+mine/a", "|", "+mine/b", "+later"]);
  const unaffected = await watch(caller, { prefix: "none/" });
  permissions.use(reading("mine/*"));
  const { error } = await call.ended;
  assert.deepEqual([error?.code, error?.detail?.stream, unaffected.isOver], ["permission_denied", "later", false]);

  permissions.use({ ...reading("mine/*"), blocked: ["cert:a"] });
  assert.match((await unaffected.ended).error?.message ?? "", /blocks "cert:a"/);

  const expiring = await known.token("a", { exp: Math.ceil(Date.now() / 1000) + 6 });
  const { ended } = await watch(callerOf(url, "gRPC", expiring), {});
  assert.equal((await ended).error?.code, "unauthenticated");
});

test("a watch counts as a tail, and ends when the node stops", { timeout }, async () => {
  const limited = await startTestNode({ limits: { clientTailsMax: 1 } });
  const caller = callerOf(limited.url);
  const call = await watch(caller, {});
  const { error: rejected } = await caller.call(StreamService.method.watch, {});
  assert.equal(rejected?.detail?.limit?.name, "client_tails_max");
  const { error: invalid } = await caller.call(StreamService.method.watch, { heartbeatMs: 1 });
  assert.equal(invalid?.detail?.field, "heartbeat_ms");
  await limited.close();
  const { error } = await call.ended;
  assert.deepEqual([error?.code, error?.detail?.retryAfterMs], ["unavailable", 1000]);
  assert.match(error?.message ?? "", /the node is stopping/);
});

test("a watch ends when its queue of changes overflows", { timeout }, async () => {
  const { url, streams } = await start();
  const onChange = streams.onChange.bind(streams);
  // Each change is repeated, because that many real changes would take minutes.
  streams.onChange = (listener) =>
    onChange((events) => listener(events.flatMap((event) => Array<CatalogueEvent>(10_001).fill(event))));
  const call = await watch(callerOf(url), {});
  await streams.create("a", {});
  const { error } = await call.ended;
  assert.deepEqual([error?.code, error?.detail?.limit?.name], ["resource_exhausted", "watch_max_changes"]);
});

test("behind nginx, changes arrive at once", { timeout, ...unless(hasNginx, "nginx is not installed") }, async () => {
  const nginx = await startNginx(node.url);
  opened.push(nginx);
  for (const [at, createTransport] of [createConnectTransport, createGrpcWebTransport].entries()) {
    const { streams } = createClient(createTransport({ baseUrl: nginx.url, httpVersion: "1.1" }));
    const abort = new AbortController();
    const frames = streams.watch({ prefix: `nginx${at}` }, { signal: abort.signal })[Symbol.asyncIterator]();
    assert.equal((await frames.next()).value.caughtUp, true);
    await node.streams.create(`nginx${at}`, {});
    let { changes } = (await frames.next()).value;
    while (changes.length === 0) ({ changes } = (await frames.next()).value);
    assert.equal(changes[0].name, `nginx${at}`);
    abort.abort();
  }
});
