/** Clients of a node behind nginx with its default `proxy_pass`. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { createConnectTransport, createGrpcTransport, createGrpcWebTransport } from "@connectrpc/connect-node";
import { toRequestError } from "../../src/client/common/errors.ts";
import { connect, createClient } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { runCli } from "../support/cli.ts";
import { hasNginx, type Nginx, startNginx } from "../support/nginx.ts";
import { unless } from "../support/skip.ts";
import { payloadOf } from "../support/streams.ts";

describe("behind nginx", unless(hasNginx, "nginx is not installed"), () => {
  let node: TestNode;
  let nginx: Nginx;
  /** An nginx that accepts HTTP/2 from clients. */
  let nginx2: Nginx;
  before(async () => {
    node = await startTestNode();
    nginx = await startNginx(node.url);
    nginx2 = await startNginx(node.url, "HTTP/2");
    await (await node.streams.getForAppend("s")).append(payloadOf("a"));
  });
  after(async () => {
    await nginx.close();
    await nginx2.close();
    await node.close();
  });

  for (const [name, transport] of [
    ["Connect", createConnectTransport],
    ["gRPC-Web", createGrpcWebTransport],
  ] as const)
    test(`${name}: a tail delivers each record at once`, { timeout: 10_000 }, async () => {
      const client = createClient(transport({ baseUrl: nginx.url, httpVersion: "1.1" }));
      const stop = new AbortController();
      const start = { at: { case: "earliest" as const, value: true } };
      const frames = client.log.tail({ streams: [{ stream: "s", start }] }, { signal: stop.signal });
      for await (const { frame } of frames) if (frame.case === "batch") break;
      stop.abort();
    });

  for (const [name, transport, httpVersion] of [
    ["Connect", createConnectTransport, "1.1"],
    ["gRPC-Web", createGrpcWebTransport, "1.1"],
    ["gRPC", createGrpcTransport, "2"],
  ] as const)
    test(`${name}: AppendStream says that it needs HTTP/2`, { timeout: 10_000 }, async () => {
      const baseUrl = httpVersion === "2" ? nginx2.url : nginx.url;
      const client = createClient(transport({ baseUrl, httpVersion }));
      const answers = client.log.appendStream(requests());
      const first = answers[Symbol.asyncIterator]().next();
      const error = await first.then(() => assert.fail("it was served"), toRequestError);
      assert.match(error.message, /^Request streaming needs HTTP\/2$/);
      assert.match(error.todo, /in nginx, use grpc_pass/);
      assert.ok(error.nothingWritten);
    });

  test("an append that is too large for nginx fails at once, and concurrent ones are stored", {
    timeout: 10_000,
  }, async () => {
    const stream = connect(nginx.url, { resolver: async function* () {} }).stream("large");
    const large = stream.appendAll([1, 2].map(() => ({ value: new Uint8Array(600_000) })));
    const small = stream.append(new Uint8Array(1));
    await assert.rejects(large, { nothingWritten: true, message: /status 413/, todo: /client_max_body_size/ });
    assert.equal((await small).offset, 0);
  });

  test("the command line says that nothing was appended", { timeout: 20_000 }, async () => {
    const { code, stderr } = await runCli(nginx2.url, ["append", "s"], Buffer.from("a\n"));
    assert.match(stderr, /^tailrace: Request streaming needs HTTP\/2\. .* use grpc_pass .*\. Nothing was appended\.$/m);
    assert.equal(code, 1);
  });
});

async function* requests() {
  yield { stream: "s", records: [{ value: new Uint8Array(1) }] };
}
