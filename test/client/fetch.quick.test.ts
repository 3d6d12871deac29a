/** How the client uses `fetch`. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as http from "node:http";
import { test } from "node:test";
import { appendBatch, connect, RequestError, text } from "../../src/client/index.ts";
import { startTestNode } from "../protocols/support/test-node.ts";
import { payloadOf } from "../support/streams.ts";
import { until } from "../support/until.ts";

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

test("under the fetch of Next.js, no call is cached, and a tail is neither buffered nor left open", async () => {
  const node = await startTestNode();
  const original = globalThis.fetch;
  const cached: string[] = [];
  const buffered = new Set<string>();
  // What `next dev` 16.5 does in a server component. `next start` and route handlers don't buffer.
  const patched = async (url: string | URL | Request, init?: RequestInit & { next?: { internal?: boolean } }) => {
    if (init?.next?.internal === true) return await original(url, init);
    const method = String(url).replace(/.*\//, "");
    if (init?.cache !== "no-store") cached.push(method);
    const response = await original(url, init);
    buffered.add(method);
    const copy = response.clone();
    copy.arrayBuffer().catch(() => {});
    return response;
  };
  globalThis.fetch = Object.assign(patched, original);
  try {
    const stream = connect(node.url).stream("a", { codec: text });
    await stream.append("0");
    for await (const { offset } of stream.read({ follow: true })) {
      if (offset === 3) break;
      await stream.append(`${offset + 1}`);
    }
    assert.deepEqual(cached, []);
    // Next.js must see the unary calls, or it would prerender the route with the records of build time.
    assert.deepEqual([...buffered].sort(), ["Append", "GetServers", "Read"]);
    await until(async () => (await node.registry.metrics()).includes("tailrace_tails 0"));
  } finally {
    globalThis.fetch = original;
    await node.close();
  }
});

test("the error by which Next.js stops prerendering gets back to it at once", async () => {
  const original = globalThis.fetch;
  const digest = "DYNAMIC_SERVER_USAGE";
  let calls = 0;
  // What `next build` 16.5 does for a call with `no-store`.
  const patched = async () => {
    calls += 1;
    throw Object.assign(new Error("Dynamic server usage"), { digest });
  };
  globalThis.fetch = Object.assign(patched, original);
  try {
    const stream = () => connect("http://127.0.0.1:1").stream("a");
    await assert.rejects(stream().append(new Uint8Array(1)), { digest });
    await assert.rejects(stream().read({ follow: true, ifMissing: "wait" }).next(), { digest });
    assert.equal(calls, 2);
  } finally {
    globalThis.fetch = original;
  }
});
