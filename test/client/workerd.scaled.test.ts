/** The client in workerd, the runtime of Cloudflare Workers. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as http from "node:http";
import { buffer } from "node:stream/consumers";
import { after, before, describe, test } from "node:test";
import { connect, text } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type DevCluster, startDev } from "../support/dev-cluster.ts";
import { variantsOf } from "../support/long.ts";
import { until } from "../support/until.ts";
import { bundleWorker, latestCompatibilityDate, startWorker } from "../support/workerd.ts";
import type { Job } from "./support/edge-worker.ts";

const folder = temporaryFolder();
const timeout = 60_000;

let node: TestNode;
let cluster: DevCluster;
let proxyUrl: string;
let script: string;
/** The proxy never answers the next request whose path ends with this. The node gets that request all the same. */
let toHold: string | undefined;

const proxy = http.createServer(async (request, response) => {
  const { url = "", headers } = request;
  if (url === "/held") await until(() => toHold === undefined);
  const body = new Uint8Array(await buffer(request));
  const call = { method: "POST", headers: { "content-type": headers["content-type"] ?? "" }, body };
  const answer = url.startsWith("/tailrace.") ? await fetch(node.url + url, call) : new Response("text");
  if (toHold !== undefined && url.endsWith(toHold)) toHold = undefined;
  else {
    response.writeHead(answer.status, { "content-type": answer.headers.get("content-type") ?? "" });
    response.end(Buffer.from(await answer.arrayBuffer()));
  }
});

before(
  async () => {
    [node, cluster] = await Promise.all([startTestNode(), startDev({ nodes: 3 })]);
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    const address = proxy.address();
    assert.ok(address !== null && typeof address === "object");
    proxyUrl = `http://127.0.0.1:${address.port}`;
    const addresses = { node: node.url, proxy: proxyUrl, cluster: cluster.urls[0] };
    const code = bundleWorker(new URL("support/edge-worker.ts", import.meta.url));
    script = `const addresses = ${JSON.stringify(addresses)};\n${code}`;
  },
  { timeout },
);
after(async () => {
  proxy.closeAllConnections();
  proxy.close();
  await Promise.all([node.close(), cluster.end("SIGTERM")]);
});

async function stored(stream: string, url = node.url): Promise<string[]> {
  await using tailrace = connect(url);
  const values: string[] = [];
  for await (const { value } of tailrace.stream(stream, { codec: text }).read({ linearizable: true })) {
    values.push(value);
  }
  return values;
}

const numbered = (count: number, prefix = "") => Array.from({ length: count }, (_, at) => `${prefix}${at}`);

// Before October 2024, a promise continued in the request that resolved it, and `fetch` had no cache modes.
for (const date of variantsOf([latestCompatibilityDate, "2024-01-01"])) {
  describe(`at the compatibility date ${date}`, () => {
    let worker: Awaited<ReturnType<typeof startWorker>>;
    before(async () => {
      worker = await startWorker({ folder, script, date });
    });
    after(() => worker.end("SIGKILL"));

    async function run(job: Job, signal = AbortSignal.timeout(timeout / 2)): Promise<unknown> {
      const response = await fetch(worker.url, { method: "POST", body: JSON.stringify(job), signal });
      assert.equal(response.status, 200, worker.output());
      return await response.json();
    }

    /** Ends a request while the proxy holds one of its calls. */
    async function leave(job: Job, heldPath: string): Promise<void> {
      toHold = heldPath;
      await run({ ...job, leavesAfter: `${proxyUrl}/held` });
    }

    for (const [name, scope] of [
      ["a client for each request", {}],
      ["a client at module scope", { client: "node" }],
    ] as const) {
      const named = (stream: string) => `${date}/${"client" in scope}/${stream}`;

      test(`${name}: concurrent requests store each append once and in order`, { timeout }, async () => {
        const stream = named("appends");
        const lists = numbered(12).map((request) => numbered(8, `${request}.`));
        const offsets = await Promise.all(lists.map((values) => run({ ...scope, does: "append", stream, values })));
        const values = await stored(stream);
        assert.deepEqual(
          offsets,
          lists.map((list) => list.map((value) => values.indexOf(value)).sort((a, b) => a - b)),
        );
        assert.equal(values.length, 96);
        const reads = await Promise.all(lists.map(() => run({ ...scope, does: "read", stream })));
        for (const read of reads) assert.deepEqual(read, values);
      });

      test(`${name}: concurrent requests follow, commit cursors, work and append once`, { timeout }, async () => {
        const job = { ...scope, stream: named("readers"), values: ["a", "b", "c"] };
        const all = (...kinds: Job["does"][]) => Promise.all(kinds.map((does) => run({ ...job, does })));
        await connect(node.url).stream(job.stream).create();
        const following = all("follow", "followPrefix", "followPrefix");
        const working = all("work", "work", "work");
        assert.deepEqual(await all("appendOnce", "appendOnce", "appendOnce"), [0, 0, 0]);
        assert.deepEqual(await following, [job.values, job.values, job.values]);
        assert.deepEqual((await working).flat().sort(), job.values);
        assert.deepEqual([await all("readWithCursor"), await all("readWithCursor")], [[job.values], [[]]]);
      });
    }

    test("a pipe fails if its writer fails between two values, or after the last one", { timeout }, async () => {
      const stream = `${date}/closed`;
      await connect(node.url).stream(stream, { codec: text }).append("last", { close: true });
      for (const values of [numbered(20), numbered(1)]) {
        assert.equal(await run({ does: "pipeSlowly", stream, values }), "STREAM_CLOSED");
      }
    });

    test("one request has more pending appends than it may have timers", { timeout }, async () => {
      const [stream, values] = [`${date}/many`, numbered(12_000)];
      await run({ client: "node", does: "append", stream, values });
      assert.deepEqual(await stored(stream), values);
    });

    test("other requests continue when a request ends while its batch is in flight", { timeout }, async () => {
      const job = { client: "proxy", does: "append", stream: `${date}/left` } as const;
      await leave({ ...job, values: ["left"] }, "/Append");
      await Promise.all(["a", "b", "c"].map((value) => run({ ...job, values: [value] })));
      toHold = "/Append";
      assert.equal(await run({ ...job, does: "appendAndAbort" }), "aborted");
      await run({ ...job, values: ["d"] });
      assert.deepEqual((await stored(job.stream)).sort(), ["a", "aborted", "b", "c", "d", "left"]);
    });

    test("other requests continue when a visitor disconnects during an append", { timeout }, async () => {
      const job = { client: "proxy", does: "append", stream: `${date}/disconnected` } as const;
      const visitor = new AbortController();
      toHold = "/Append";
      const first = run({ ...job, values: ["first"] }, visitor.signal);
      await until(() => toHold === undefined);
      const second = run({ ...job, values: ["second"] });
      visitor.abort();
      await assert.rejects(first);
      await second;
      assert.deepEqual(await stored(job.stream), ["first", "second"]);
    });

    test("other requests continue when a request ends while its value is encoded", { timeout }, async () => {
      const job = { client: "node", does: "appendSlowly", stream: `${date}/encoded` } as const;
      await run({ ...job, values: ["50000"], leavesAfter: `${proxyUrl}/now` });
      await run({ ...job, values: ["30", "1", "10"] });
      assert.deepEqual(await stored(job.stream), ["30", "1", "10"]);
    });

    test("other requests continue when a request ends while it fetches the token", { timeout }, async () => {
      const job = { client: "token", stream: `${date}/token`, values: ["a"] } as const;
      await leave({ ...job, does: "appendOnce" }, "/token");
      assert.deepEqual(await Promise.all(numbered(4).map(() => run({ ...job, does: "appendOnce" }))), [0, 0, 0, 0]);
    });

    test("closing ends the readers of other requests, and doesn't wait for ended ones", { timeout }, async () => {
      const job = { client: "closing", stream: `${date}/closing` } as const;
      await run({ ...job, does: "append", values: ["a"] });
      await run({ ...job, does: "appendSlowly", values: ["50000"], leavesAfter: `${proxyUrl}/now` });
      const following = run({ ...job, does: "follow" });
      const cursor = connect(node.url).stream(job.stream).cursor("follower");
      await until(async () => (await cursor.get()) === 1);
      await run({ ...job, does: "close" });
      assert.deepEqual(await following, ["a"]);
    });

    test("short requests discover the nodes of a cluster, and read from other nodes", { timeout }, async () => {
      const job = { client: "cluster", stream: `${date}/cluster`, values: ["a"] } as const;
      const reads = async (url: string) => {
        const page = await (await fetch(`${url}/metrics`)).text();
        return Number(/calls_total\{rpc="LogService\/Read",protocol="connect",code="ok"\} (\d+)/.exec(page)?.[1] ?? 0);
      };
      const elsewhere = async () => `${await Promise.all(cluster.urls.slice(1).map(reads))}`;
      const before = await elsewhere();
      let round = 0;
      await until(async () => {
        const stream = `${job.stream}/${round++}`;
        await Promise.all(numbered(3).map(() => run({ ...job, stream, does: "append" })));
        assert.deepEqual(await run({ ...job, stream, does: "read" }), ["a", "a", "a"]);
        return (await elsewhere()) !== before;
      });
    });

    test("no request has touched the objects of another", () => {
      assert.doesNotMatch(worker.output(), /different request|Uncaught|hung/i);
    });
  });
}
