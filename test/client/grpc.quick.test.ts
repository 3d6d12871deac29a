/** `tailrace/client/grpc`. restarts.scaled.quick.test.ts and http2.test.ts run it on each runtime. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as http2 from "node:http2";
import type { AddressInfo } from "node:net";
import { after, before, test } from "node:test";
import { Code } from "@connectrpc/connect";
import { grpc } from "../../src/client/grpc.ts";
import { connect, text, toRequestError } from "../../src/client/index.ts";
import { Credentials, issuer, startSecuredNode } from "../protocols/support/secured-node.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { until } from "../support/until.ts";

const folder = temporaryFolder();
let known: Credentials;
let node: TestNode;
/** Requires TLS, and a token or a client certificate. */
let secured: TestNode;
before(async () => {
  known = await Credentials.create(folder);
  const rule = (subject: string) => ({ subject, allow: ["append", "read", "create"], streams: ["*"] }) as const;
  secured = await startSecuredNode(known, { roles: new Map(), rules: [rule(`jwt:${issuer}:*`), rule("cert:ana")] });
  node = await startTestNode();
});
after(() => Promise.all([node.close(), secured.close()]));

async function tokenOf(name: string): Promise<string> {
  const { headers } = await known.token(name);
  return (headers["authorization"] ?? "").slice("Bearer ".length);
}

/** Runs `use` with the address of an HTTP/2 server that is no tailrace node. */
async function withServer(onStream: (stream: http2.ServerHttp2Stream) => void, use: (url: string) => Promise<void>) {
  const server = http2
    .createServer()
    .on("stream", (stream: http2.ServerHttp2Stream) => onStream(stream.on("error", () => {})));
  const sessions: http2.ServerHttp2Session[] = [];
  server.on("session", (session) => sessions.push(session));
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  try {
    await use(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  } finally {
    server.close();
    for (const session of sessions) session.destroy();
  }
}

test("appends, pipelined appends and reads all use gRPC", async () => {
  await using tailrace = connect(node.url, { http: grpc() });
  const stream = tailrace.stream("orders");
  await stream.append(new Uint8Array([0]));
  const numbers = Array.from({ length: 20 }, (_, i) => i + 1);
  await Promise.all(numbers.map((number) => stream.append(new Uint8Array(600_000).fill(number))));
  const read: (number | undefined)[] = [];
  for await (const { value } of stream.read()) read.push(value.at(-1));
  assert.deepEqual(read, [0, ...numbers]);

  const calls = async () =>
    (await node.registry.metrics())
      .split("\n")
      .filter((line) => line.includes('protocol="'))
      .join("\n");
  await until(async () => /AppendStream/.test(await calls()));
  assert.deepEqual([...new Set((await calls()).match(/protocol="[^"]*"/g))], ['protocol="grpc"']);
});

test("a rejected append has the node's details", async () => {
  await using tailrace = connect(node.url, { http: grpc() });
  const stream = tailrace.stream("conflict", { codec: text });
  await stream.append("a");
  const expected = { kind: "refused", nothingWritten: true, conflict: { kind: "offsetTaken", nextOffset: 1 } };
  await assert.rejects(stream.append("b", { expectedOffset: 0 }), expected);
});

test("a call that reaches no node had no effect, and its error says why", async () => {
  const gone = await startTestNode();
  await gone.close();
  const reading = connect(gone.url, { http: grpc() }).stream("s").read();
  await assert.rejects(reading.next(), { kind: "unreachable", message: `${gone.url} refuses connections` });
});

test("a call that ends without a response has an unknown outcome", async () => {
  const ends: ((stream: http2.ServerHttp2Stream) => void)[] = [
    (stream) => stream.close(),
    (stream) => stream.session?.destroy(),
  ];
  for (const end of ends) {
    await withServer(end, async (url) => {
      const { log } = connect(url, { http: grpc() }).services;
      const { kind, nothingWritten } = toRequestError(await log.append({ stream: "s" }).catch((error) => error));
      assert.deepEqual({ kind, nothingWritten }, { kind: "lost", nothingWritten: false });
    });
  }
});

test("a call fails at its deadline, even while the token function hangs", async () => {
  const { log } = connect(node.url, { http: grpc(), token: () => new Promise<string>(() => {}) }).services;
  await assert.rejects(log.read({ stream: "orders" }, { timeoutMs: 20 }), { code: Code.DeadlineExceeded });
});

test("a call is canceled when its reader stops", async () => {
  let openCalls = 0;
  const respond = (stream: http2.ServerHttp2Stream) => {
    openCalls += 1;
    stream.resume().once("close", () => openCalls--);
    stream.respond({ ":status": 200, "content-type": "application/grpc" });
    // One empty message.
    stream.write(new Uint8Array(5));
  };
  await withServer(respond, async (url) => {
    const { log } = connect(url, { http: grpc(), resolver: async function* () {} }).services;
    for await (const _ of log.tail({})) {
      assert.equal(openCalls, 1);
      break;
    }
    await until(() => openCalls === 0);
  });
});

test("a rejected token is replaced, in a single append and in pipelined appends", async () => {
  const http = grpc({ ca: known.authority.pem });
  for (const sizes of [[1], [600_000, 600_000, 600_000]]) {
    const tokens = ["wrong", await tokenOf("ana")];
    await using tailrace = connect(secured.url, { http, token: () => tokens.shift() ?? "" });
    const stream = tailrace.stream(`tokens-${sizes.length}`);
    const appended = await Promise.all(sizes.map((size) => stream.append(new Uint8Array(size))));
    assert.deepEqual([appended.map(({ offset }) => offset), tokens], [[...sizes.keys()], []]);
  }
});

test("a client certificate authenticates the client", async () => {
  const ca = known.authority.pem;
  const { cert, key } = await known.authority.client("ana");
  const http = grpc(() => ({ ca, cert: fs.readFileSync(cert), key: fs.readFileSync(key) }));
  assert.equal((await connect(secured.url, { http }).stream("certified", { codec: text }).append("a")).offset, 0);

  const read = (http: ReturnType<typeof grpc>) => connect(secured.url, { http }).stream("certified").read().next();
  await assert.rejects(read(grpc({ ca })), { code: Code.Unauthenticated });
  await assert.rejects(read(grpc()), { kind: "unreachable", message: /certificate that is not trusted/ });
});
