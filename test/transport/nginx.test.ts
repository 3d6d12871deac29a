/** Clients of a node behind nginx with its default `proxy_pass`, and the manual's configuration for several nodes. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { after, before, describe, test } from "node:test";
import { createConnectTransport, createGrpcTransport, createGrpcWebTransport } from "@connectrpc/connect-node";
import { toRequestError } from "../../src/client/common/errors.ts";
import { connect, createClient } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { runCli } from "../support/cli.ts";
import { read } from "../support/doc-pages.ts";
import { hasNginx, type Nginx, runNginx, startNginx } from "../support/nginx.ts";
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

test("with the manual's configuration, nginx repeats no append that a node has received", {
  timeout: 10_000,
  ...unless(hasNginx, "nginx is not installed"),
}, async (t) => {
  const received: string[] = [];
  const startDyingNode = async () => {
    const server = createServer(async (request) => {
      received.push(`${await text(request)} from ${request.headers["x-forwarded-for"]}`);
      request.socket.destroy();
    });
    t.after(() => server.close());
    await once(server.listen(0, "127.0.0.1"), "listening");
    return `127.0.0.1:${(server.address() as AddressInfo).port}`;
  };
  const [first, second] = [await startDyingNode(), await startDyingNode()];
  const [, configuration = ""] = /```nginx\n(.*?)```/s.exec(read("docs/reference/proxies.md")) ?? [];
  const nginx = await runNginx((port) => {
    const local = configuration
      .replace("10.0.0.1:8400", first)
      .replace("10.0.0.2:8400", second)
      .replace("listen 443 ssl http2", `listen 127.0.0.1:${port}`)
      .replace(/ssl_certificate.*/g, "")
      .replaceAll("https://", "http://");
    assert.deepEqual(new Set(local.match(/(?<=(server|listen) )[^:\s]+(?=[:;])/g)), new Set(["127.0.0.1"]));
    return local;
  });
  t.after(() => nginx.close());
  for (const [method, path, tries] of [
    ["PUT", "a/b/records", 1],
    ["PUT", "a/records?split=lines", 1],
    ["POST", "a/records", 1],
    ["PUT", "a", 2],
  ] as const) {
    const { status } = await fetch(`${nginx.url}/v1/streams/${path}`, { method, body: "body" });
    assert.deepEqual(
      [status, received.splice(0)],
      [502, Array(tries).fill("body from 127.0.0.1")],
      `${method} ${path}`,
    );
  }
});

async function* requests() {
  yield { stream: "s", records: [{ value: new Uint8Array(1) }] };
}
