/**
 * `tailrace/client/http2`. full-batches.quick.test.ts covers its pipelined appends, and restarts.scaled.quick.test.ts runs it on each
 * runtime.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { after, before, test } from "node:test";
import * as tls from "node:tls";
import { http2 } from "../../src/client/http2.ts";
import { connect } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { TestAuthority } from "../support/certificates.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { watchCalls } from "../support/method-calls.ts";
import { ServerProcess } from "../support/node-process.ts";
import { runtimeCommand } from "../support/runtime.ts";
import { compileForNode, hasDeno, programsOf, removeCompiled } from "../support/runtimes.ts";
import { until } from "../support/until.ts";

const folder = temporaryFolder();
let node: TestNode;
before(async () => {
  node = await startTestNode();
});
after(() => node.close());
after(removeCompiled);

test("readers that pause don't hold up other calls, and get all records afterwards", async () => {
  await using tailrace = connect(node.url, { http: http2() });
  const stream = tailrace.stream("paused");
  await stream.append(new Uint8Array(1));
  const readers = Array.from({ length: 3 }, () => stream.read({ follow: true }));
  for (const reader of readers) await reader.next();
  // From the second record on, the readers use a tail.
  await Promise.all([...readers.map((reader) => reader.next()), stream.append(new Uint8Array(1))]);
  const records = 20;
  for (let i = 0; i < records; i++) await stream.append(new Uint8Array(1_000_000));
  for (const reader of readers) {
    for (let i = 0; i < records; i++) assert.equal((await reader.next()).value?.offset, 2 + i);
    await reader.return();
  }
});

test("small appends to many streams in one iteration share a socket write", async () => {
  await using tailrace = connect(node.url, { http: http2() });
  const streams = Array.from({ length: 20 }, (_, at) => tailrace.stream(`together/${at}`));
  const appendToAll = (text: string) => Promise.all(streams.map((stream) => stream.append(Buffer.from(text))));
  await appendToAll("first");
  let writes = 0;
  const stop = watchCalls(net.Socket.prototype, "_write", ([bytes]) => {
    if (bytes instanceof Uint8Array && Buffer.from(bytes).includes("second")) writes++;
  });
  await appendToAll("second").finally(stop);
  assert.equal(writes, 1);
});

test("a call that reaches no node had no effect, and its error says why", async () => {
  // Port 1 is free on any machine.
  const reading = connect("http://127.0.0.1:1", { http: http2() }).stream("s").read();
  await assert.rejects(reading.next(), { kind: "unreachable", message: "http://127.0.0.1:1 refuses connections" });
});

test("a program ends soon after it has aborted its appends to a node that is down", async () => {
  const program = new ServerProcess(runtimeCommand("./support/aborting-client", import.meta.url));
  // Without the abort, an append would be retried for a minute.
  const lateMs = performance.now() + 45_000;
  assert.deepEqual([await program.ended, program.output()], [0, "4 rejected\n"]);
  assert.ok(performance.now() < lateMs);
});

test("a program ends when its calls have ended, and not before, on each runtime", async () => {
  const source = "test/client/support/idle-client.ts";
  compileForNode(source);
  const programs = programsOf(source).filter(({ runtime }) => runtime !== "deno" || hasDeno);
  const running = programs.flatMap(({ program }) =>
    ["http2", "grpc"].map((protocol) => new ServerProcess([...program, node.url, protocol])),
  );
  await until(() => running.every((program) => program.output() !== "" || program.ending !== undefined));
  // Idle connections are closed after 30 s.
  const lateMs = performance.now() + 15_000;
  for (const program of running) assert.deepEqual([await program.ended, program.output()], [0, "done\n"]);
  assert.ok(performance.now() < lateMs);
});

test("each connection sends the host name (SNI), and presents the newest usable certificate", async () => {
  const authority = await TestAuthority.create(path.join(folder, "certs"));
  const read = (files: { cert: string; key: string }) => {
    return { ca: authority.pem, cert: fs.readFileSync(files.cert), key: fs.readFileSync(files.key) };
  };
  const [ana, bob] = [read(await authority.client("ana")), read(await authority.client("bob"))];
  const seen: string[] = [];
  const server = tls.createServer({ ...read(await authority.server()), requestCert: true }, (socket) => {
    seen.push(`${socket.getPeerCertificate().subject.CN} at ${(socket as { servername?: string }).servername}`);
    socket.destroy();
  });
  await new Promise<void>((resolve) => server.listen(0, "localhost", resolve));
  let certificates = ana;
  const { port } = server.address() as { port: number };
  const { streams } = connect(`https://localhost:${port}`, {
    http: http2(() => certificates),
    resolver: async function* () {},
  }).services;
  try {
    for (const [i, next] of [ana, { ...ana, cert: bob.cert }, bob].entries()) {
      certificates = next;
      await assert.rejects(streams.listStreams({}));
      await until(() => seen.length > i);
    }
  } finally {
    server.close();
  }
  assert.deepEqual(seen, ["ana at localhost", "ana at localhost", "bob at localhost"]);
  assert.throws(() => http2({ cert: ana.cert }), /needs both cert and key/);
  assert.throws(() => http2({ ...ana, cert: bob.cert }), /key is not the private key of cert/);
  assert.throws(() => http2({ ca: "certs/ca.crt" }), /not its path/);
  assert.throws(() => http2((async () => ana) as never), /must be synchronous/);
});
