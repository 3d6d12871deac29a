/** Calls that are open when the access policy changes, or when the caller's credential expires. */
import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import * as http2 from "node:http2";
import * as https from "node:https";
import { after, before, describe, test } from "node:test";
import { gzipSync } from "node:zlib";
import { create, type DescMethod, type JsonObject, toBinary } from "@bufbuild/protobuf";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { formatPolicy, type Policy, parsePolicy } from "../../../src/access/policy.ts";
import { createClient } from "../../../src/client/common/client.ts";
import { Permissions } from "../../../src/server/service/auth/permissions.ts";
import { AccessService } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { ClusterService } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { Fate, Reason } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { AppendRequestSchema, LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { Http2Session } from "../../support/http2-session.ts";
import { ManualClock } from "../../support/manual-clock.ts";
import { MemoryFolder } from "../../support/memory-folder.ts";
import { payloadOf, streamsOf } from "../../support/streams.ts";
import { until } from "../../support/until.ts";
import { OpenCall } from "../support/open-call.ts";
import { detailIn, envelope, type RawAnswer, rawRequest } from "../support/raw-call.ts";
import {
  ask,
  bearer,
  type Credential,
  Credentials,
  issuer,
  RpcCaller,
  rpcProtocols,
  type SecuredNode,
  startSecuredNode,
} from "../support/secured-node.ts";
import { gated } from "../support/slow-streams.ts";
import { startTestNode, type TestNode } from "../support/test-node.ts";

/** An open call ends at most this long after the change, which is before its next heartbeat. */
const endMaxMs = 4_000;

const subjects = ["cert:a", `jwt:${issuer}:a`, `jwt:${issuer}:short`];
const rights: Policy = {
  roles: new Map(),
  rules: subjects.flatMap((subject) => [
    { subject, allow: ["append", "read"], streams: ["kept", "lost"] },
    { subject, allow: ["observe"], streams: [] },
  ]),
};
/** The same policy without the permissions on one stream and on the cluster. */
const fewer: Policy = {
  roles: new Map(),
  rules: subjects.map((subject) => ({ subject, allow: ["append", "read"], streams: ["kept"] })),
};

/** Calls that stay open, each with a request that gets a response at once. */
const calls: readonly { name: string; method: DescMethod; request: (stream: string) => JsonObject }[] = [
  { name: "Tail", method: LogService.method.tail, request: (stream) => ({ streams: [{ stream }] }) },
  {
    name: "AppendStream",
    method: LogService.method.appendStream,
    request: (stream) => ({ stream, records: [{ value: "AA==" }] }),
  },
  { name: "WatchServers", method: ClusterService.method.watchServers, request: () => ({ intervalMs: 60_000 }) },
];

const folder = temporaryFolder();
let known: Credentials;
let node: SecuredNode;
before(async () => {
  known = await Credentials.create(folder);
  node = await startSecuredNode(known, rights);
  await node.streams.getForAppend("kept");
  await node.streams.getForAppend("lost");
});
after(() => node.close());

describe("a change of the policy ends the calls that it forbids, and no others", () => {
  for (const protocol of rpcProtocols) {
    test(`over ${protocol}`, { timeout: 30_000 }, async () => {
      node.permissions.use(rights);
      const caller = new RpcCaller(node.url, protocol, await known.certificate("a"));
      const forbidden = await openAll(caller, "lost");
      const allowed = await OpenCall.start(caller, LogService.method.tail, { streams: [{ stream: "kept" }] });
      node.permissions.use(fewer);
      const beginMs = performance.now();
      for (const call of forbidden) await assertEnds(call, "permission_denied", beginMs);
      await assertStillOpen(allowed);
      caller.close();
    });
  }
});

describe("a block of one certificate ends its calls, and no others of its subject", () => {
  for (const protocol of rpcProtocols) {
    test(`over ${protocol}`, { timeout: 30_000 }, async () => {
      node.permissions.use(rights);
      // Rules can't lock out an administrator, but a block can.
      const stolen = await known.certificate("a", { roles: ["admin"] });
      const caller = new RpcCaller(node.url, protocol, stolen);
      const other = new RpcCaller(node.url, protocol, await known.certificate("a"));
      const forbidden = await openAll(caller, "kept");
      const allowed = await OpenCall.start(other, LogService.method.tail, { streams: [{ stream: "kept" }] });
      const { serialNumber } = new X509Certificate(String(stolen.tls.cert));
      node.permissions.use(parsePolicy(formatPolicy({ ...rights, blocked: [`serial:${serialNumber}`] })));
      const beginMs = performance.now();
      for (const call of forbidden) await assertEnds(call, "permission_denied", beginMs);
      // The caller gets an error, because an empty list would hide the reason.
      const { error } = await caller.call(StreamService.method.listStreams, {});
      assert.match(error?.message ?? "", /the access policy blocks the certificate with the serial number [0-9a-f]+$/);
      const health = await ask(node.url, { method: "GET", path: "/healthz" }, stolen);
      assert.deepEqual([health.status, health.body], [200, "ok\n"]);
      await assertStillOpen(allowed);
      caller.close();
      other.close();
    });
  }
});

test("a client presents its renewed certificate after the old one was rejected", { timeout: 30_000 }, async () => {
  node.permissions.use(rights);
  let { tls } = await known.certificate("a");
  const { serialNumber } = new X509Certificate(String(tls.cert));
  const agent = new https.Agent({ ...tls, keepAlive: true });
  const overHttp1 = () =>
    new Promise((resolve, reject) => {
      const request = https.get(`${node.url}/v1/streams`, { agent }, (answer) => {
        answer.resume().on("end", () => resolve([answer.statusCode, answer.headers.connection]));
      });
      request.on("error", reject);
    });
  const sessionManager = new Http2Session(node.url, undefined, async () => tls);
  const transport = createGrpcTransport({ baseUrl: node.url, sessionManager });
  const list = async () => await createClient(transport).streams.listStreams({});
  await list();
  assert.deepEqual(await overHttp1(), [200, "keep-alive"]);

  tls = (await known.certificate("a")).tls;
  node.permissions.use(parsePolicy(formatPolicy({ ...rights, blocked: [`serial:${serialNumber}`] })));
  await assert.rejects(list(), /blocks the certificate/);
  assert.deepEqual(await overHttp1(), [403, "close"]);
  // The client may begin its next call before it has read that the connection closes.
  await until(() =>
    list().then(
      () => true,
      () => false,
    ),
  );
  sessionManager.close();
  agent.destroy();
});

test("a blocked subject is rejected with each of its tokens", { timeout: 30_000 }, async () => {
  node.permissions.use({ ...rights, blocked: [`jwt:${issuer}:a`] });
  const { status, body } = await ask(node.url, { method: "GET", path: "/v1/streams" }, await known.token("a"));
  assert.equal(status, 403);
  assert.match(body, /the access policy blocks \\"jwt:https:\/\/login\.example\.com:a\\"/);
  assert.equal((await ask(node.url, { method: "GET", path: "/v1/streams" }, await known.token("b"))).status, 200);
});

test("an expired token ends its calls, and no others on the connection", { timeout: 30_000 }, async () => {
  node.permissions.use(rights);
  const exp = Math.floor(Date.now() / 1000) + 8;
  await Promise.all(
    rpcProtocols.map(async (protocol) => {
      const other = new RpcCaller(node.url, protocol, await known.token("a"));
      const allowed = await OpenCall.start(other, LogService.method.tail, { streams: [{ stream: "kept" }] });
      const caller = new RpcCaller(node.url, protocol, await known.token("short", { exp }), other);
      await assertEndsAtExpiry(caller, exp * 1_000);
      await assertStillOpen(allowed);
      other.close();
    }),
  );
});

test("an expired certificate ends its calls", { timeout: 30_000 }, async () => {
  node.permissions.use(rights);
  const credential = await known.certificate("a", { lifetimeMs: 8_000 });
  const { validTo } = new X509Certificate(String(credential.tls.cert));
  await Promise.all(
    rpcProtocols.map(async (protocol) => {
      const caller = new RpcCaller(node.url, protocol, credential);
      await assertEndsAtExpiry(caller, Date.parse(validTo));
      caller.close();
    }),
  );
});

test("a read that waits for records ends when the policy forbids it", { timeout: 30_000 }, async () => {
  node.permissions.use(rights);
  const caller = new RpcCaller(node.url, "gRPC", await known.certificate("a"));
  const request = { stream: "lost", start: { latest: true }, waitMs: 9_000 };
  const reading = caller.call(LogService.method.read, request);
  // Both requests use one connection, so the node has received the first when it responds to the second.
  assert.equal((await caller.call(LogService.method.read, { ...request, waitMs: 1 })).error, undefined);
  node.permissions.use(fewer);
  const beginMs = performance.now();
  const { error } = await reading;
  assert.equal(error?.code, "permission_denied", error?.message);
  assert.ok(performance.now() - beginMs < endMaxMs);
  caller.close();
});

test("a read that waits in a host server gets no records if the policy forbids it in the meantime", {
  timeout: 30_000,
}, async () => {
  node.permissions.use(rights);
  const { headers } = await known.token("a");
  const read = async (waitMs: number) => {
    const url = `http://localhost/v1/streams/lost/records?from=latest&wait_ms=${waitMs}`;
    return (await node.api.app.fetch(new Request(url, { headers }))).status;
  };
  // The node checks the token once, so the second read waits before the third completes.
  assert.equal(await read(1), 200);
  const reading = read(9_000);
  assert.equal(await read(1), 200);
  node.permissions.use(fewer);
  await (await node.streams.getForAppend("lost")).append(payloadOf("secret"));
  assert.equal(await reading, 403);
});

test("the first policy of an unsecured node ends anonymous calls", { timeout: 30_000 }, async () => {
  const permissions = new Permissions();
  const open = await startTestNode({ tls: known.server, permissions });
  await open.streams.getForAppend("kept");
  await open.streams.getForAppend("lost");
  const caller = new RpcCaller(open.url, "gRPC", known.none);
  const forbidden = await openAll(caller, "lost");
  const allowed = await OpenCall.start(caller, LogService.method.tail, { streams: [{ stream: "kept" }] });
  permissions.use({ roles: new Map(), rules: [{ subject: "anonymous", allow: ["read"], streams: ["kept"] }] });
  const beginMs = performance.now();
  for (const call of forbidden) await assertEnds(call, "unauthenticated", beginMs);
  await assertStillOpen(allowed, open);
  caller.close();
  await open.close();
});

test("requests that began before the first policy have anonymous permissions afterwards", {
  timeout: 30_000,
}, async () => {
  const permissions = new Permissions();
  const open = await startTestNode({ permissions });
  const policy = Buffer.from('{"policy":"{}"}');
  const requests = [
    await begin(open, { path: "/tailrace.v1.AccessService/SetPolicy", type: "application/json", body: policy }),
    await begin(open, appendStreamTo("new")),
  ];
  permissions.use({ roles: new Map(), rules: [] });
  for (const finish of requests) assert.equal(detailIn(await finish())?.reason, Reason.UNAUTHENTICATED);
  await assert.rejects(open.streams.find("new"), /new/);
  await open.close();
});

test("an append that is being written when its call ends has an unknown outcome", { timeout: 30_000 }, async () => {
  const gate = gated(await streamsOf(new MemoryFolder()));
  const slow = await startSecuredNode(known, rights, { wrap: () => gate.streams });
  await slow.streams.getForAppend("lost");
  const caller = new RpcCaller(slow.url, "gRPC", await known.certificate("a"));
  const call = await OpenCall.start(caller, LogService.method.appendStream, { stream: "lost", records: [{}] });
  gate.gate.beforeAppend = () => new Promise(() => {});
  call.send({ records: [{}] });
  await until(() => gate.gate.passedOn.length === 2);
  slow.permissions.use(fewer);
  const { error } = await call.ended;
  assert.equal(error?.code, "permission_denied");
  assert.deepEqual([error?.detail?.fate, error?.detail?.requestNumber], [Fate.UNKNOWN, 1n]);
  caller.close();
  await slow.close();
});

interface BegunRequest {
  readonly path: string;
  readonly type: string;
  readonly body: Uint8Array;
  readonly headers?: Credential["headers"];
}

function appendStreamTo(stream: string): BegunRequest {
  const body = envelope(Buffer.from(JSON.stringify({ stream, records: [{ value: "AA==" }] })));
  return { path: "/tailrace.v1.LogService/AppendStream", type: "application/connect+json", body };
}

/** Sends the headers of a request. Once the node has admitted it, returns a function that sends the body. */
async function begin(
  { url, registry }: TestNode,
  { path, type, body, headers }: BegunRequest,
  tls: Credential["tls"] = {},
): Promise<() => Promise<RawAnswer>> {
  const openCalls = async () => Number(/^tailrace_open_calls (\d+)$/m.exec(await registry.metrics())?.[1]);
  const before = await openCalls();
  let send = () => {};
  const bodyAfter = new Promise<void>((resolve) => {
    send = resolve;
  });
  const request = { path, headers: { "content-type": type, ...headers }, body, bodyAfter, timeoutMs: 30_000 };
  const answer = rawRequest(url, request, http2.connect(url, tls));
  await until(async () => (await openCalls()) > before);
  return () => {
    send();
    return answer;
  };
}

async function assertEndsAtExpiry(caller: RpcCaller, expiresMs: number): Promise<void> {
  const open = await openAll(caller, "kept");
  await new Promise((resolve) => setTimeout(resolve, expiresMs - Date.now()));
  const beginMs = performance.now();
  for (const call of open) await assertEnds(call, "unauthenticated", beginMs);
  const { error } = await caller.call(ClusterService.method.getServers, {});
  assert.equal(error?.code, "unauthenticated");
}

function openAll(caller: RpcCaller, stream: string): Promise<OpenCall[]> {
  return Promise.all(calls.map(({ method, request }) => OpenCall.start(caller, method, request(stream))));
}

/** Checks that a call ends in time, and says why. */
async function assertEnds(call: OpenCall, code: string, beginMs: number): Promise<void> {
  const { error, atMs } = await call.ended;
  assert.equal(error?.code, code, `${call.name}: ${error?.message}`);
  assert.equal(error?.detail?.reason, code === "unauthenticated" ? Reason.UNAUTHENTICATED : Reason.DENIED);
  assert.notEqual(error?.detail?.todo, "");
  // Every request so far has got its response.
  assert.equal(error?.detail?.fate, call.name === "AppendStream" ? Fate.NOTHING_WRITTEN : Fate.UNSPECIFIED, call.name);
  assert.ok(atMs - beginMs < endMaxMs, `${call.name} ended after ${atMs - beginMs} ms`);
}

/** Checks that a tail of "kept" still gets records. */
async function assertStillOpen(tail: OpenCall, at: TestNode = node): Promise<void> {
  const seen = tail.answers.length;
  const stream = await at.streams.getForAppend("kept");
  await stream.append(payloadOf("more"));
  await until(() => tail.answers.slice(seen).some((answer) => "batch" in answer));
}

test("a node that may not know the policy yet tells callers to try again", { timeout: 30_000 }, async () => {
  node.permissions.use({ roles: new Map(), rules: [] });
  node.permissions.know("none");
  const read = { method: "GET", path: "/v1/streams/kept/records" };
  for (const credential of [await known.certificate("a"), known.none]) {
    const { status, body } = await ask(node.url, read, credential);
    assert.equal(status, 503);
    assert.match(body, /may not know the access policy yet/);
  }
  node.permissions.isOnCopy = true;
  for (const credential of [await known.certificate("a"), known.none]) {
    assert.match((await ask(node.url, read, credential)).body, /the node cannot join its cluster/);
  }
  node.permissions.isOnCopy = false;
  node.permissions.know("current");
  assert.equal((await ask(node.url, read, await known.certificate("a"))).status, 403);
});

describe("a unary request is rejected if, while it arrives, its caller's token", () => {
  const clock = new ManualClock(Date.now() * 1_000);
  let slow: SecuredNode;
  before(async () => {
    slow = await startSecuredNode(known, rights, { clock });
    await slow.streams.getForAppend("kept");
  });
  after(() => slow.close());

  const records = { stream: "kept", records: [{}] };
  const message = toBinary(AppendRequestSchema, create(AppendRequestSchema, records));
  const json = Buffer.from(JSON.stringify(records));
  const append = "/tailrace.v1.LogService/Append";
  const requests: readonly BegunRequest[] = [
    { path: append, type: "application/grpc", body: envelope(message) },
    { path: append, type: "application/grpc-web", body: envelope(message) },
    { path: append, type: "application/proto", body: message },
    { path: append, type: "application/json", body: json },
    { path: append, type: "application/json", body: gzipSync(json), headers: { "content-encoding": "gzip" } },
    { path: "/v1/streams/kept/records", type: "text/plain", body: Buffer.from("a") },
  ];
  const assertRejected = async ({ tls, headers }: Credential, end: () => Promise<unknown>) => {
    const finish: (() => Promise<RawAnswer>)[] = [];
    for (const request of requests) {
      finish.push(await begin(slow, { ...request, headers: { ...request.headers, ...headers } }, tls));
    }
    await end();
    for (const [at, send] of finish.entries()) {
      const answer = await send();
      const isRejected = answer.status === 401 || detailIn(answer)?.reason === Reason.UNAUTHENTICATED;
      assert.ok(isRejected, `${requests[at]?.type}: ${answer.status} ${answer.body}`);
    }
    assert.equal(slow.streams.get("kept").highWatermark, 0);
  };

  test("is revoked", { timeout: 60_000 }, async () => {
    const caller = new RpcCaller(slow.url, "gRPC", await known.certificate("a"));
    const created = await caller.call(AccessService.method.createToken, { allow: ["append"], streams: ["kept"] });
    const token = String(created.answers[0]?.["token"]);
    await assertRejected(bearer(known.none, token), () => caller.call(AccessService.method.revokeToken, { id: token }));
    caller.close();
  });

  test("expires", { timeout: 60_000 }, async () => {
    const exp = Math.floor(clock.nowMicros() / 1e6) + 60;
    await assertRejected(await known.token("a", { exp }), () => clock.pass(60_000));
  });
});

describe("an open call outlives its token", () => {
  const clock = new ManualClock(Date.now() * 1_000);
  const lifetimeS = 60;
  const page = { origin: "https://app.example.com", "sec-fetch-site": "cross-site" };
  let renewing: SecuredNode;
  before(async () => {
    const reader = { subject: "role:reader", allow: ["read" as const], streams: ["kept"] };
    const settings = { corsOrigins: [page.origin] };
    renewing = await startSecuredNode(known, { ...rights, rules: [...rights.rules, reader] }, { clock, settings });
    await renewing.streams.getForAppend("kept");
  });
  after(() => renewing.close());

  /** A token that expires after this many lifetimes. */
  const tokenFor = (sub: string, lifetimes: number, claims = {}) =>
    known.token(sub, { exp: Math.floor(clock.nowMicros() / 1e6) + lifetimes * lifetimeS, ...claims });
  /** Presents the token as docs/reference/security.md advises, from a page of another origin. */
  const show = async ({ tls, headers }: Credential) => {
    const request = { method: "GET", path: "/v1/streams?page_size=1" };
    assert.equal((await ask(renewing.url, request, { tls, headers: { ...headers, ...page } })).status, 200);
  };

  test("while its client presents newer ones in other requests", { timeout: 60_000 }, async () => {
    const token = await tokenFor("a", 1);
    const cookie = `__Host-tailrace=${token.headers["authorization"]?.slice("Bearer ".length)}`;
    const session = { tls: token.tls, headers: { cookie, "sec-fetch-site": "same-origin" } };
    const callers = [
      ...rpcProtocols.map((protocol) => new RpcCaller(renewing.url, protocol, token)),
      new RpcCaller(renewing.url, "gRPC-Web", session),
    ];
    const open = (await Promise.all(callers.map((caller) => openAll(caller, "kept")))).flat();
    const tails = open.filter(({ name }) => name === "Tail");
    await show(await tokenFor("a", 2));
    await show(await tokenFor("b", 9));
    await clock.pass(lifetimeS * 1_000);
    for (const tail of tails) await assertStillOpen(tail, renewing);
    assert.deepEqual(
      open.filter(({ isOver }) => isOver),
      [],
    );
    const beginMs = performance.now();
    await clock.pass(lifetimeS * 1_000);
    for (const call of open) await assertEnds(call, "unauthenticated", beginMs);
    for (const caller of callers) caller.close();
  });

  /** Runs `work`, and advances the clock so that the node sends its batched queries to its peers. */
  const withPeerQuery = async <T>(work: () => Promise<T>): Promise<T> => {
    const { started } = clock;
    const outcome = work();
    await until(() => clock.started > started);
    await clock.pass(100);
    return await outcome;
  };

  test("that expires before the first request, only if its client has presented a newer one to another node", {
    timeout: 60_000,
  }, async () => {
    const { tls, headers } = await tokenFor("short", 1);
    const expired = await begin(renewing, { ...appendStreamTo("lost"), headers }, tls);
    const renewed = await begin(renewing, { ...appendStreamTo("kept"), headers }, tls);
    await clock.pass(2 * lifetimeS * 1_000);
    assert.equal(detailIn(await withPeerQuery(expired))?.reason, Reason.UNAUTHENTICATED);
    await assert.rejects(renewing.streams.find("lost"), /lost/);

    const { renewals } = renewing.openCalls;
    const { askOthers } = renewals;
    const subject = { name: `jwt:${issuer}:short`, roles: [], isAdministrator: false };
    renewals.askOthers = async () => [{ subject, expiresAtMicros: clock.nowMicros() + lifetimeS * 1e6 }];
    assert.equal(detailIn(await withPeerQuery(renewed)), undefined);
    renewals.askOthers = askOthers;
  });

  test("but not while it waits for records in a host server", { timeout: 60_000 }, async () => {
    const stream = await renewing.streams.getForAppend("kept");
    const { headers } = await tokenFor("a", 1);
    const read = async (waitMs: number) => {
      const url = `http://localhost/v1/streams/kept/records?from=latest&wait_ms=${waitMs}`;
      return (await renewing.api.app.fetch(new Request(url, { headers }))).status;
    };
    // The node checks the token once, so the second read waits before the third completes.
    assert.equal(await read(1), 200);
    await clock.pass((lifetimeS - 10) * 1_000);
    const reading = read(30_000);
    assert.equal(await read(1), 200);
    await clock.pass(20_000);
    await stream.append(payloadOf("secret"));
    assert.equal(await reading, 401);
  });

  test("with the permissions of the newer token", { timeout: 30_000 }, async () => {
    const caller = new RpcCaller(renewing.url, "gRPC", await tokenFor("c", 1, { roles: ["reader"] }));
    const tail = await OpenCall.start(caller, LogService.method.tail, { streams: [{ stream: "kept" }] });
    await show(await tokenFor("c", 2));
    await clock.pass(lifetimeS * 1_000);
    await assertEnds(tail, "permission_denied", performance.now());
    caller.close();
  });
});
