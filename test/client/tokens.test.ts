/** The client's token: either a string, or a function that is called again for a new token. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { createContextKey, createContextValues, type Interceptor } from "@connectrpc/connect";
import { createGrpcWebTransport } from "@connectrpc/connect-web";
import { http2 } from "../../src/client/http2.ts";
import { atOffset, connect, RequestError, text } from "../../src/client/index.ts";
import { systemClock } from "../../src/host/clock.ts";
import { OpenCalls } from "../../src/server/service/auth/open-calls.ts";
import { Permissions } from "../../src/server/service/auth/permissions.ts";
import { Credentials, issuer } from "../protocols/support/secured-node.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { until } from "../support/until.ts";

const folder = temporaryFolder();
const permissions = new Permissions();
const rule = { subject: `jwt:${issuer}:*`, allow: ["append", "read", "create"], streams: ["*"] } as const;
let known: Credentials;
let node: TestNode;
before(async () => {
  known = await Credentials.create(folder);
  permissions.use({ roles: new Map(), rules: [rule] });
  const openCalls = new OpenCalls(systemClock, permissions);
  node = await startTestNode({ tokens: known.verifier(systemClock), permissions, openCalls });
});
after(() => node.close());

/** @param lifetimeS The token is valid for this many seconds. */
async function tokenOf(name: string, lifetimeS = 60): Promise<string> {
  const { headers } = await known.token(name, { exp: Math.floor(Date.now() / 1_000) + lifetimeS });
  return (headers["authorization"] ?? "").slice("Bearer ".length);
}

test("a function is asked for a token once, and again when a node rejects it", async () => {
  const tokens = ["wrong", await tokenOf("ana")];
  let asked = 0;
  const token = () => tokens[asked++] ?? "";
  await using tailrace = connect(node.url, { token });
  const stream = tailrace.stream("a", { codec: text });
  await Promise.all(["1", "2", "3"].map((value) => stream.append(value)));
  await stream.append("4");
  assert.equal(asked, 2);
});

const grpcWeb = (baseUrl: string) => createGrpcWebTransport({ baseUrl });

for (const [kind, transportOf] of Object.entries({ "a factory": () => grpcWeb, "a single one": grpcWeb })) {
  test(`a custom transport sends the token, and renews a rejected one: ${kind}`, async () => {
    const good = await tokenOf("ana");
    // Discovery would meet the wrong token first.
    const connectWith = (...tokens: string[]) =>
      connect(node.url, { token: () => tokens.shift() ?? "", transport: transportOf(node.url), async *resolver() {} });
    const name = `custom/${kind.replaceAll(" ", "-")}`;
    await using writer = connectWith("wrong", good);
    await writer.stream(name, { codec: text }).append("x");
    await using reader = connectWith("wrong", good);
    const tail = () => reader.services.log.tail({ streams: [{ stream: name, start: { at: atOffset(0) } }] });
    await assert.rejects(tail()[Symbol.asyncIterator]().next(), { reason: "UNAUTHENTICATED" });
    for await (const _ of tail()) break;
    await using fixed = connect(node.url, { token: good, transport: transportOf(node.url) });
    const records: string[] = [];
    for await (const { value } of fixed.stream(name, { codec: text }).read()) records.push(value);
    assert.deepEqual(records, ["x"]);
  });
}

test("a custom transport may replace the token's header, and gets the caller's context", async () => {
  const key = createContextKey("none");
  const interceptor: Interceptor = (next) => (request) => {
    request.header.set("authorization", `Bearer ${request.contextValues.get(key)}`);
    return next(request);
  };
  const transport = createGrpcWebTransport({ baseUrl: node.url, interceptors: [interceptor] });
  await using tailrace = connect(node.url, { token: () => "wrong", transport });
  const options = { contextValues: createContextValues().set(key, await tokenOf("ana")) };
  await tailrace.services.streams.createStream({ name: "own-header" }, options);
  const streams = [{ stream: "own-header", start: { at: atOffset(0) } }];
  for await (const _ of tailrace.services.log.tail({ streams }, options)) break;
});

test("a reader continues without a gap when its token expires", async () => {
  let asked = 0;
  const token = () => {
    asked += 1;
    return tokenOf("reader", 2);
  };
  await using tailrace = connect(node.url, { token });
  const stream = tailrace.stream("tail", { codec: text });
  const read: string[] = [];
  await stream.append("0");
  for await (const { value } of stream.read({ follow: true })) {
    read.push(value);
    if (asked > 3) break;
    await new Promise((resolve) => setTimeout(resolve, 100));
    await stream.append(String(read.length));
  }
  assert.deepEqual(
    read,
    read.map((_, i) => String(i)),
  );
});

test("pipelined appends continue when their token expires, and each is stored once", async () => {
  let asked = 0;
  const token = () => {
    asked += 1;
    // An open call continues if its subject presents a newer token.
    return tokenOf("writer", 2);
  };
  await using tailrace = connect(node.url, { token, http: http2() });
  const stream = tailrace.stream("pipelined");
  const records = Array.from({ length: 3_000 }, () => ({ value: new Uint8Array(0) }));
  const offsets: number[] = [];
  // Keep enough appends in flight that the call never goes idle and ends.
  const append = async () => {
    while (asked < 2) offsets.push((await stream.appendAll(records)).offset);
  };
  await Promise.all(Array.from({ length: 12 }, append));
  assert.deepEqual(
    offsets,
    offsets.map((_, i) => i * records.length),
  );
});

test("the signal of an idle writer aborts when its right is withdrawn", async () => {
  await using tailrace = connect(node.url, { token: await tokenOf("idle") });
  const streams = [tailrace.stream("idle/plain"), tailrace.stream("idle/timed", { writerTimeoutMs: 60_000 })];
  for (const stream of streams) await stream.create();
  const signals = streams.map((stream) => stream.writable().signal);
  permissions.use({ roles: new Map(), rules: [{ ...rule, allow: ["read"] }] });
  await until(() => signals.every(({ aborted }) => aborted)).finally(() =>
    permissions.use({ roles: new Map(), rules: [rule] }),
  );
  assert.deepEqual(
    signals.map(({ reason }) => reason.reason),
    ["DENIED", "DENIED"],
  );
});

test("the signal of an idle writer aborts when its token expires, unless it gets new ones", async () => {
  let asked = 0;
  await using renewed = connect(node.url, { token: () => tokenOf(`renewed-${asked++}`, 2) });
  await using fixed = connect(node.url, { token: await tokenOf("fixed", 2) });
  await renewed.stream("idle/expiring").create();
  const kept = renewed.stream("idle/expiring").writable().signal;
  const lost = fixed.stream("idle/expiring").writable().signal;
  await until(() => lost.aborted && (kept.aborted || asked > 2));
  assert.deepEqual([kept.aborted, lost.reason.reason], [false, "UNAUTHENTICATED"]);
});

test("a token that stays rejected is an error, not a loop", async () => {
  for (const token of ["wrong", () => "wrong"]) {
    await using tailrace = connect(node.url, { token });
    const stream = tailrace.stream("a", { codec: text });
    await assert.rejects(stream.append("x"), (error) => error instanceof RequestError && error.nothingWritten);
    await assert.rejects(stream.read({ follow: true }).next(), RequestError);
  }
});

test("pipelined appends fail if each new token is rejected, too", async () => {
  let asked = 0;
  await using tailrace = connect(node.url, { token: () => `wrong-${asked++}`, http: http2() });
  const appends = [1, 2].map(() => tailrace.stream("a").append(new Uint8Array(600_000)));
  for (const outcome of await Promise.allSettled(appends)) assert.equal(outcome.status, "rejected");
  assert.ok(asked < 10, `asked ${asked} times`);
});

test("a token is not sent to another machine without TLS", () => {
  assert.throws(() => connect("http://log.example.com", { token: "t" }), /without TLS/);
  assert.throws(() => connect("http://log.example.com", { token: "t", transport: grpcWeb }), /without TLS/);
  connect("https://log.example.com", { token: "t" });
});

test("a call can be aborted while the token function hangs", async () => {
  for (const transport of [undefined, grpcWeb]) {
    const tailrace = connect(node.url, { token: () => new Promise<string>(() => {}), transport });
    const reading = tailrace.stream("a").read({ signal: AbortSignal.timeout(50) });
    assert.equal((await reading.next()).done, true);
  }
});

test("readers with a token for each stream continue when the node ends their tails", { timeout: 60_000 }, async () => {
  const names = ["one", "two", "three"];
  const rules = names.map((name) => ({
    subject: `jwt:${issuer}:${name}`,
    allow: ["append", "read", "create"] as const,
    streams: [name],
  }));
  const permissions = new Permissions();
  permissions.use({ roles: new Map(), rules });
  const openCalls = new OpenCalls(systemClock, permissions);
  const own = await startTestNode({ tokens: known.verifier(systemClock), permissions, openCalls });
  try {
    const asked: string[] = [];
    await using tailrace = connect(own.url, {
      token({ stream = "one" }: { stream?: string } = {}) {
        asked.push(stream);
        return tokenOf(stream, 2);
      },
    });
    const follow = async (name: string) => {
      const stream = tailrace.stream(name, { codec: text });
      await stream.append("a");
      const isRenewed = () => asked.filter((each) => each === name).length >= 3;
      const closing = until(isRenewed).then(() => stream.append("b", { close: true }));
      let words = "";
      for await (const { value } of stream.read({ follow: true })) words += value;
      await closing;
      return words;
    };
    assert.deepEqual(await Promise.all(names.map(follow)), ["ab", "ab", "ab"]);
    assert.deepEqual(new Set(asked), new Set(names));
  } finally {
    await own.close();
  }
});
