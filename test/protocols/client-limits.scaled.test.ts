/** Per-client limits, on real sockets: one client reaches each limit while the node serves another. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as http from "node:http";
import * as http2 from "node:http2";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { JwtVerifier } from "../../src/access/jwt.ts";
import { systemClock } from "../../src/host/clock.ts";
import { lookupToConnect } from "../../src/host/name-lookup.ts";
import { NodeExchange } from "../../src/http/node-exchange.ts";
import type { Limits } from "../../src/model/limits.ts";
import { Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { getSecurely, TestAuthority } from "../support/certificates.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { variantsOf } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { readAnswer } from "../transport/support/http1.ts";
import { detailIn, envelope, type RawAnswer, type RawRequest, rawRequest } from "./support/raw-call.ts";
import { audience, type Credential, Credentials, issuer, RpcCaller } from "./support/secured-node.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

const timeout = 30_000;
const oneAddress = "only Linux has all of 127.0.0.0/8 as addresses";
const [greedy, modest] = ["127.0.0.1", "127.0.0.9"] as const;

const open: (() => void | Promise<void>)[] = [];
after(async () => {
  for (const close of open.reverse()) await close();
});

async function start(limits: Partial<Limits>): Promise<TestNode> {
  const node = await startTestNode({ limits, settings: { drainGraceMs: 100 } });
  open.push(() => node.close());
  return node;
}

function connect({ url, port }: TestNode, localAddress: string): http2.ClientHttp2Session {
  const createConnection = () => net.connect({ host: "127.0.0.1", port, localAddress });
  const session = http2.connect(url, { createConnection }).on("error", () => {});
  open.push(() => session.destroy());
  return session;
}

/** One request on a connection of its own. */
function ask(node: TestNode, localAddress: string, request: RawRequest): Promise<RawAnswer> {
  return rawRequest(node.url, request, connect(node, localAddress));
}

function append(bytes = 1): RawRequest {
  const records = [{ value: Buffer.alloc(bytes).toString("base64") }];
  const body = Buffer.from(JSON.stringify({ stream: "s", records }));
  return { path: "/tailrace.v1.LogService/Append", headers: { "content-type": "application/json" }, body };
}

const longPoll = { path: "/v1/streams/s/records?from=latest&wait_ms=20000", method: "GET" };
const tail = {
  path: "/tailrace.v1.LogService/Tail",
  headers: { "content-type": "application/connect+json" },
  body: envelope(Buffer.from('{"streams":[{"stream":"s","start":{"latest":true}}]}')),
};

/** Opens a tail, and leaves it open. */
function openTail(node: TestNode, localAddress: string): { session: http2.ClientHttp2Session; first: Promise<Buffer> } {
  const session = connect(node, localAddress);
  const stream = session.request({ ":method": "POST", ":path": tail.path, ...tail.headers });
  stream.on("error", () => {}).end(tail.body);
  return { session, first: new Promise((resolve) => stream.once("data", resolve)) };
}

/** Reads a body to its end. */
async function bytesIn(body: AsyncIterable<Buffer>): Promise<number> {
  let bytes = 0;
  for await (const chunk of body) bytes += chunk.length;
  return bytes;
}

function assertLimited(answer: RawAnswer, limit: string, value: number): void {
  const detail = detailIn(answer);
  assert.deepEqual([detail?.reason, detail?.limit?.name, detail?.limit?.value], [Reason.LIMIT, limit, BigInt(value)]);
  assert.ok((detail?.retryAfterMs ?? 0) > 0, "it says when to try again");
}

async function openCalls({ registry }: TestNode): Promise<number> {
  return Number(/^tailrace_open_calls (\d+)$/m.exec(await registry.metrics())?.[1]);
}

describe("each client has a limit on", unless(process.platform === "linux", oneAddress), () => {
  test("requests per second", { timeout }, async () => {
    const node = await start({ clientRequestsMaxPerS: 5 });
    const answers = await Promise.all(Array.from({ length: 40 }, () => ask(node, greedy, append())));
    const rejected = answers.filter(({ status }) => status === 429);
    assert.ok(rejected.length > 0 && rejected.length <= 35, `${rejected.length} of 40`);
    for (const answer of rejected) {
      assertLimited(answer, "client_requests_max_per_s", 5);
    }
    assert.equal((await ask(node, modest, append())).status, 200);
    await until(async () => (await ask(node, greedy, append())).status === 200);
  });

  test("requests per second, including those in an AppendStream call", { timeout }, async () => {
    const node = await start({ clientRequestsMaxPerS: 5 });
    const message = envelope(Buffer.from('{"stream":"s","records":[{}]}'));
    const answer = await ask(node, greedy, {
      path: "/tailrace.v1.LogService/AppendStream",
      headers: { "content-type": "application/connect+json" },
      body: Buffer.concat(Array.from({ length: 100 }, () => message)),
    });
    assertLimited(answer, "client_requests_max_per_s", 5);
    const number = Number(detailIn(answer)?.requestNumber);
    assert.ok(number >= 4 && number < 100, `request ${number} was rejected`);
    const stream = node.streams.get("s");
    assert.equal(stream.highWatermark, number);
  });

  test("appended bytes per second", { timeout }, async () => {
    const node = await start({ clientAppendsMaxBytesPerS: 100_000 });
    assert.equal((await ask(node, greedy, append(300_000))).status, 200);
    assertLimited(await ask(node, greedy, append()), "client_appends_max_bytes_per_s", 100_000);
    assert.equal((await ask(node, greedy, { ...longPoll, path: "/v1/streams/s/records" })).status, 200);
    assert.equal((await ask(node, modest, append())).status, 200);
    await until(async () => (await ask(node, greedy, append())).status === 200);
  });

  test("open calls", { timeout }, async () => {
    const node = await start({ clientCallsMax: 3 });
    assert.equal((await ask(node, greedy, append())).status, 200);
    const waiting = Array.from({ length: 3 }, () => ask(node, greedy, { ...longPoll, timeoutMs: timeout }));
    await until(async () => (await openCalls(node)) === 3);
    assertLimited(await ask(node, greedy, append()), "client_calls_max", 3);
    // This append ends the long polls.
    assert.equal((await ask(node, modest, append())).status, 200);
    assert.deepEqual(
      (await Promise.all(waiting)).map(({ status }) => status),
      [200, 200, 200],
    );
    await until(async () => (await ask(node, greedy, append())).status === 200);
  });

  test("open tails", { timeout }, async () => {
    const node = await start({ clientTailsMax: 2 });
    assert.equal((await ask(node, greedy, append())).status, 200);
    const tails = [openTail(node, greedy), openTail(node, greedy)];
    await Promise.all(tails.map(({ first }) => first));
    assertLimited(await ask(node, greedy, tail), "client_tails_max", 2);
    assert.equal((await ask(node, greedy, append())).status, 200);
    assert.match(`${await openTail(node, modest).first}`, /heartbeat/);
    tails[0]?.session.destroy();
    await until(async () => (await openCalls(node)) === 2);
    assert.match(`${await openTail(node, greedy).first}`, /heartbeat/);
  });

  test("memory for responses", { timeout }, async () => {
    const node = await start({ answersMaxBytes: 8 << 20 });
    assert.equal((await ask(node, greedy, append(1_000_000))).status, 200);
    const read = { path: "/tailrace.v1.LogService/Read", body: envelope(Buffer.from([0x0a, 1, 0x73])) };
    const headers = { ":method": "POST", ":path": read.path, "content-type": "application/grpc", te: "trailers" };
    const session = connect(node, greedy);
    // Nobody reads the bodies yet, so all responses that have begun keep their memory.
    const slow = Array.from({ length: 20 }, () => session.request(headers).end(read.body));
    await Promise.any(slow.map((stream) => once(stream, "response")));
    for (let count = 0; count < 5; count++) {
      const answer = await ask(node, modest, { ...read, headers: { "content-type": "application/grpc" } });
      assert.ok(answer.body.length > 1_000_000);
    }
    const taken = await Promise.all(slow.map(bytesIn));
    for (const bytes of taken) assert.ok(bytes > 1_000_000, `${bytes} bytes`);
  });

  test("connections", { timeout }, async () => {
    const node = await start({ clientConnectionsMax: 3 });
    const sockets = Array.from({ length: 3 }, () =>
      net.connect({ port: node.port, host: greedy, localAddress: greedy }),
    );
    const connections = async () => /^tailrace_connections (\d+)$/m.exec(await node.registry.metrics())?.[1];
    await until(async () => (await connections()) === "3");
    assertLimited(await ask(node, greedy, append()), "client_connections_max", 3);
    const answer = await readAnswer(node.url, { path: "/v1/streams", headers: { connection: "keep-alive" } });
    assert.deepEqual([answer.status, answer.headers.get("retry-after")], [429, "1"]);
    assert.equal((await ask(node, modest, append())).status, 200);
    for (const socket of sockets) socket.destroy();
    await until(async () => (await ask(node, greedy, append())).status === 200);
  });
});

test("connections beyond the limit that send nothing are closed", { timeout }, async () => {
  const node = await start({ clientConnectionsMax: 1 });
  const sockets = Array.from({ length: 150 }, () => net.connect(node.port, "127.0.0.1").on("error", () => {}));
  const closed = () => sockets.filter((socket) => socket.resume().closed).length;
  await until(() => closed() >= 49);
  assert.ok(closed() < 149, `${closed()} were closed at once`);
  await until(() => closed() === 149);
  for (const socket of sockets) socket.destroy();
});

for (const { runtime, program } of variantsOf(runtimePrograms))
  test(`on ${runtime}, a client with TLS learns that it has too many connections`, {
    timeout: 60_000,
    ...unless(runtime !== "deno" || hasDeno, "npm did not install Deno"),
  }, async () => {
    if (runtime === "node") compileForNode();
    const folder = temporaryFolder();
    const authority = await TestAuthority.create(path.join(folder, "certs"));
    const { cert, key } = await authority.server();
    const args = ["--tls-cert", cert, "--tls-key", key, "--client-connections-max", "2"];
    const node = await startNode({ data: path.join(folder, "data"), program, args, ca: authority.pem });
    const { port } = new URL(node.url);
    const sockets = [net.connect(Number(port), "127.0.0.1"), net.connect(Number(port), "127.0.0.1")];
    const get = () => getSecurely(`${node.url}/v1/streams`, { ca: authority.pem });
    await until(async () => (await get()).status === 429);
    assert.match((await get()).body, /client_connections_max is 2/);
    const session = http2.connect(node.url, { ca: authority.pem });
    assertLimited(await rawRequest(node.url, append(), session), "client_connections_max", 2);
    for (const socket of sockets) socket.destroy();
    await until(async () => (await get()).status === 200);
    assert.equal(await node.end("SIGTERM"), 0);
    if (runtime === "node") removeCompiled();
  });

test("a forwarded request counts only at the node where it entered the cluster", { timeout }, async () => {
  const node = await start({ clientRequestsMaxPerS: 1, clientAppendsMaxBytesPerS: 1 });
  const peerPort = http.createServer((incoming, outgoing) =>
    node.api.serve(new NodeExchange(incoming, outgoing, { clock: systemClock, answerStallMaxMs: 1_000 })),
  );
  await new Promise<void>((resolve) => peerPort.listen(0, "127.0.0.1", resolve));
  open.push(() => void peerPort.close());
  const address = peerPort.address();
  const url = `http://127.0.0.1:${typeof address === "object" ? address?.port : ""}`;
  for (let at = 0; at < 5; at++) {
    const answer = await readAnswer(url, { path: "/v1/streams/s/records", method: "POST", body: new Uint8Array(100) });
    assert.equal(answer.status, 200, answer.body.toString());
  }
});

test("failed logins count, and don't stop clients with a certificate", { timeout: 60_000 }, async () => {
  const folder = temporaryFolder();
  const authority = await TestAuthority.create(path.join(folder, "certs"));
  const { cert, key } = await authority.server();
  const args = ["--tls-cert", cert, "--tls-key", key, "--client-ca", authority.ca, "--client-requests-max-per-s", "10"];
  const node = await startNode({ data: path.join(folder, "data"), args, ca: authority.pem });
  const get = (more: object = {}) => getSecurely(`${node.url}/v1/cluster`, { ca: authority.pem, ...more });
  const answers = await Promise.all(Array.from({ length: 50 }, () => get()));
  const statuses = new Set(answers.map(({ status }) => status));
  assert.deepEqual([...statuses].sort(), [401, 429]);
  const admin = await authority.make({ kind: "client", name: "admin", roles: ["admin"] });
  assert.equal((await get({ cert: admin.certificate, key: admin.key })).status, 200);
  assert.equal(await node.end("SIGTERM"), 0);
  // The audit counts all of them.
  const denials = new Map<string, number>();
  for (const [, outcome = "", count] of node.output().matchAll(/"audit":\{.*"outcome":"(\w+)".*"count":(\d+)/g)) {
    denials.set(outcome, (denials.get(outcome) ?? 0) + Number(count));
  }
  const countOf = (status: number) => answers.filter((answer) => answer.status === status).length;
  assert.deepEqual(Object.fromEntries(denials), { unauthenticated: countOf(401), limit: countOf(429) });
});

describe("others at its address are served while a client sends", () => {
  for (const [title, isRepeated] of [
    ["one expired token again and again", true],
    ["a new expired token each time", false],
  ] as const) {
    test(title, { timeout }, async () => {
      const known = await Credentials.create(temporaryFolder());
      const [tls, tokens] = [{ ...known.server, ca: known.authority.ca }, known.verifier(systemClock)];
      const node = await startTestNode({ tls, tokens, limits: { clientRequestsMaxPerS: 1 } });
      const first = new RpcCaller(node.url, "Connect JSON", known.none);
      const codeOf = async (credential: Credential) => {
        const caller = new RpcCaller(node.url, "Connect JSON", credential, first);
        return (await caller.call(StreamService.method.listStreams, {})).error?.code;
      };
      const expired = await known.token("late", { exp: 1 });
      for (const name of ["ana", "ben", "cy"]) {
        const next = async () => (isRepeated ? expired : await known.token("late", { exp: 1 }));
        await until(async () => (await codeOf(await next())) === "resource_exhausted");
        assert.equal(await codeOf(await known.token(name)), undefined);
      }
      first.close();
      await node.close();
    });
  }
});

describe("failed logins are limited", () => {
  const session = { cookie: "__Host-tailrace=a.b.c", "sec-fetch-site": "same-origin" };
  const bug = () => Promise.reject(new Error("a bug"));
  const folder = temporaryFolder();
  let known: Credentials;
  before(async () => {
    known = await Credentials.create(path.join(folder, "known"));
  });

  const logins: { name: string; shown: () => Promise<Credential>; verify?: JwtVerifier["verify"] }[] = [
    {
      name: "by session cookies, with a certificate that the node doesn't trust",
      shown: async () => {
        const by = await TestAuthority.create(path.join(folder, "other"));
        return { ...(await known.certificate("a", { by })), headers: session };
      },
    },
    {
      name: "by session cookies, with a certificate that the node trusts",
      shown: async () => ({ ...(await known.certificate("a")), headers: session }),
    },
    { name: "by tokens that cause an internal error", shown: () => known.token("a"), verify: bug },
  ];
  for (const { name, shown, verify } of logins) {
    test(name, { timeout: 60_000 }, async () => {
      const accepted = { keySet: { file: known.keySet }, issuers: [issuer], audiences: [audience] };
      const tokens = new JwtVerifier(accepted, { clock: systemClock, lookup: lookupToConnect });
      const check = verify ?? tokens.verify.bind(tokens);
      let checks = 0;
      tokens.verify = (token) => {
        checks++;
        return check(token);
      };
      const tls = { ...known.server, ca: known.authority.ca };
      const node = await startTestNode({ tls, tokens, limits: { clientRequestsMaxPerS: 1 } });
      const caller = new RpcCaller(node.url, "Connect JSON", await shown());
      const logins = 50;
      for (let at = 0; at < logins; at++) {
        const { error } = await caller.call(StreamService.method.listStreams, {});
        assert.ok(error !== undefined);
      }
      assert.ok(checks > 0 && checks < logins / 2, `${checks} of ${logins} tokens were checked`);
      caller.close();
      await node.close();
    });
  }
});
