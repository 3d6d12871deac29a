/** How the client uses `fetch`. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as http from "node:http";
import { test } from "node:test";
import { appendBatch, connect, RequestError } from "../../src/client/index.ts";
import { startTestNode } from "../protocols/support/test-node.ts";
import { payloadOf } from "../support/streams.ts";

test("a redirect is not followed, and counts as a response that is not from a node", async () => {
  const paths: string[] = [];
  const server = http.createServer(({ url = "" }, response) => {
    paths.push(url);
    response.writeHead(307, { location: "/elsewhere" }).end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  try {
    const address = server.address();
    assert.ok(address !== null && typeof address === "object");
    const { services } = connect(`http://127.0.0.1:${address.port}`);
    const error = await appendBatch(services, { stream: "a", payload: payloadOf("a") }).catch((cause) => cause);
    assert.ok(error instanceof RequestError);
    assert.match(error.message, /\(status 307\) is not from a tailrace node/);
    assert.deepEqual(paths, ["/tailrace.v1.LogService/Append"]);
  } finally {
    server.close();
  }
});

test("a framework that wraps fetch is told not to cache calls", async () => {
  const node = await startTestNode();
  const original = globalThis.fetch;
  const modes: unknown[] = [];
  const wrapper = (url: string | URL | Request, init?: RequestInit) => {
    modes.push(init?.cache);
    return original(url, init);
  };
  globalThis.fetch = Object.assign(wrapper, original);
  try {
    await connect(node.url).stream("a").create();
    assert.deepEqual(modes, ["no-store"]);
  } finally {
    globalThis.fetch = original;
    await node.close();
  }
});
