/** A backend sends the tokens of its answers together. */
import assert from "node:assert/strict";
import * as http from "node:http";
import * as path from "node:path";
import { after, type TestContext, test } from "node:test";
import { pino } from "pino";
import { joinable } from "../../src/client/append/joined-appends.ts";
import { grpc } from "../../src/client/grpc.ts";
import { http2 } from "../../src/client/http2.ts";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { createResumableStreamContext } from "../../src/client/resumable-stream.ts";
import { createNode } from "../../src/node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { listen } from "../support/faulty-link.ts";
import { askInNewChat } from "../support/guide-cluster.ts";
import { until } from "../support/until.ts";

const timeout = 120_000;
after(() => node.close());
const node = await createNode({
  dataFolder: path.join(temporaryFolder(), "data"),
  logger: pino({ level: "silent" }),
  listen: { host: "127.0.0.1", port: 0 },
});
const url = node.url ?? assert.fail();
const joinedCount = async () => {
  const metrics = await (await fetch(`${url}/metrics`)).text();
  return [...metrics.matchAll(/protocol="part".* (\d+)/g)].reduce((sum, [, count]) => sum + Number(count), 0);
};
let streamCount = 0;

/** Three writers that have stored their first value. `finish` writes a second one with all, and returns the outcomes. */
async function writersOf(client: Tailrace) {
  const streams = [0, 1, 2].map(() => client.stream(`s${streamCount++}`, { codec: text }));
  let waiting = 0;
  let tick = () => {};
  const ticked = new Promise<void>((resolve) => {
    tick = resolve;
  });
  const writers = streams.map((stream) => {
    let batches = 0;
    const pace = () => {
      if (batches++ === 0) return void queueMicrotask(() => void writer.write("b"));
      waiting++;
      return ticked;
    };
    const writer = stream.writable({ contextValues: joinable(), pace, keepOpen: true }).getWriter();
    void writer.write("a");
    return writer;
  });
  await until(() => waiting === writers.length);
  const finish = () => {
    tick();
    const valuesAt = async (at: number) => {
      let values = "";
      for await (const { value } of streams[at]?.read({ from: 0 }) ?? []) values += value;
      return values;
    };
    return Promise.all(
      writers.map((writer, at) =>
        writer.close().then(
          () => valuesAt(at),
          (error) => error.reason,
        ),
      ),
    );
  };
  return { streams, finish };
}

for (const [name, options] of Object.entries({ fetch: {}, http2: { http: http2() }, grpc: { http: grpc() } })) {
  test(`over ${name}, the batches of a tick share a request, and an error stays with its stream`, {
    timeout,
  }, async () => {
    await using client = connect(url, options);
    const { streams, finish } = await writersOf(client);
    await streams[1]?.close();
    const before = await joinedCount();
    assert.deepEqual(await finish(), ["ab", "STREAM_CLOSED", "ab"]);
    assert.equal((await joinedCount()) - before, 3);
  });
}

/** A proxy that answers AppendMany with a status of its own. With 502 or 200, the node has served the call. */
async function proxyWith(t: TestContext, status: number) {
  let hits = 0;
  const proxy = http.createServer((request, response) => {
    const isHit = request.url?.endsWith("/AppendMany");
    if (isHit) hits++;
    const answer = () => response.writeHead(status, { "content-type": "application/connect+proto" }).end();
    if (isHit && status !== 502 && status !== 200) return void request.resume().on("end", answer);
    const upstream = http.request(`${url}${request.url}`, { method: "POST", headers: request.headers }, (served) => {
      if (isHit) served.resume().on("end", answer);
      else served.pipe(response.writeHead(served.statusCode ?? 0, served.headers));
    });
    request.pipe(upstream.on("error", () => response.destroy()));
  });
  t.after(() => proxy.close().closeAllConnections());
  return { address: await listen(proxy), hits: () => hits };
}

test("each value is stored once if a proxy rejects the request, or loses its response", { timeout }, async (t) => {
  for (const status of [404, 403, 413, 502, 200]) {
    const { address, hits } = await proxyWith(t, status);
    await using client = connect(address, { async *resolver() {}, picker: "configured" });
    assert.deepEqual([await (await writersOf(client)).finish(), hits()], [["ab", "ab", "ab"], 1], `${status}`);
  }
});

test("plain appends are never joined", { timeout }, async () => {
  await using client = connect(url);
  const before = await joinedCount();
  const streams = [0, 1, 2].map(() => client.stream(`s${streamCount++}`, { codec: text }));
  for (const value of "abc") await Promise.all(streams.map((stream) => stream.append(value)));
  assert.equal(await joinedCount(), before);
});

test("the answers of handleChat are joined", { timeout }, async () => {
  await using client = connect(url);
  const before = await joinedCount();
  await until(async () => {
    await Promise.all([..."abc"].map((user) => askInNewChat({ backend: client, page: client, user, tokens: 30 })));
    return (await joinedCount()) > before;
  });
});

test("resumable streams are joined, unless they have a batchIntervalMs", { timeout }, async () => {
  await using tailrace = connect(url);
  const joinedWith = async (batchIntervalMs?: number) => {
    const before = await joinedCount();
    const context = createResumableStreamContext({ tailrace, waitUntil: null, batchIntervalMs });
    const answer = async () => {
      const { readable, writable } = new TransformStream<string, string>();
      const writer = writable.getWriter();
      const reader = (await context.resumableStream(`r${streamCount++}`, () => readable))?.getReader();
      for (const token of "0123456789") {
        await writer.write(token);
        assert.equal((await reader?.read())?.value, token);
      }
      await writer.close();
      await reader?.read();
    };
    await Promise.all([answer(), answer(), answer()]);
    return (await joinedCount()) - before;
  };
  assert.equal(await joinedWith(0), 0);
  await until(async () => (await joinedWith()) > 0);
});
