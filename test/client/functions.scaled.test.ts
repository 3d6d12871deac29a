/** The client in a function: from a cold start, and in a process that is frozen between calls. */

import assert from "node:assert/strict";
import { once } from "node:events";
import * as net from "node:net";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect, text } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startDev } from "../support/dev-cluster.ts";
import { eventually } from "../support/eventually.ts";
import { isLong } from "../support/long.ts";
import { ServerProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, programsOf, removeCompiled } from "../support/runtimes.ts";
import { until } from "../support/until.ts";

const source = "test/client/support/function.ts";
const programs = programsOf(source).filter(({ runtime }) => runtime !== "deno" || hasDeno);
const timeout = 120_000;
/** Longer than the client trusts an idle connection, and shorter than any runtime keeps one. */
const frozenMs = 2_500;
/** Without a freeze, a dead connection is noticed after 10 s with HTTP/2, and after 6 s with `fetch`. */
const promptMs = 6_000;

let node: TestNode;
before(async () => {
  compileForNode(source);
  node = await startTestNode();
});
after(() => node.close());
after(removeCompiled);

async function listen(server: net.Server): Promise<number> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return (server.address() as net.AddressInfo).port;
}

/** A TCP proxy that can drop its connections as a NAT does. */
async function startProxy(upstream: string) {
  const pairs: [net.Socket, net.Socket][] = [];
  let sent = "";
  const server = net.createServer((near) => {
    const far = net.connect(Number(new URL(upstream).port), "127.0.0.1");
    for (const socket of [near, far]) socket.on("error", () => {});
    near.on("data", (data) => {
      sent += data.toString("latin1");
    });
    near.pipe(far).pipe(near);
    pairs.push([near, far]);
  });
  return {
    url: `http://127.0.0.1:${await listen(server)}`,
    /** The methods of the HTTP/1.1 requests so far. */
    calls: () => [...sent.matchAll(/POST \S+\/(\w+) HTTP/g)].map(([, method]) => method),
    drop(how: "silently" | "with a reset") {
      for (const [near, far] of pairs) {
        near.unpipe(far);
        far.unpipe(near);
        far.destroy();
        if (how === "with a reset") near.resetAndDestroy();
      }
    },
    [Symbol.dispose]() {
      for (const socket of pairs.flat()) socket.destroy();
      server.close();
    },
  };
}

async function startFunction(program: readonly string[], url: string, protocol: string, stream: string) {
  const server = net.createServer();
  const child = new ServerProcess([...program, url, protocol, stream, `${await listen(server)}`]);
  const [events] = (await once(server, "connection")) as [net.Socket];
  const results = createInterface(events.on("error", () => {}))[Symbol.asyncIterator]();
  return {
    child,
    async call(event: string): Promise<string> {
      events.write(`${event}\n`);
      return (await results.next()).value ?? child.output();
    },
    async [Symbol.asyncDispose]() {
      server.close();
      await child.end("SIGKILL");
    },
  };
}

async function valuesOf(url: string, stream: string): Promise<string[]> {
  const values: string[] = [];
  for await (const { value } of connect(url).stream(stream, { codec: text }).read()) values.push(value);
  return values;
}

for (const { runtime, program } of programs.filter(({ runtime }) => isLong || runtime === "node")) {
  test(`${runtime}: after a freeze that killed its connections, an append is stored promptly, once`, {
    timeout,
  }, async () => {
    const run = async (protocol: string) => {
      const stream = `frozen/${runtime}/${protocol}`;
      using proxy = await startProxy(node.url);
      await using lambda = await startFunction(program, proxy.url, protocol, stream);
      const expected = ["cold"];
      assert.equal(await lambda.call("cold"), "0");
      for (const how of ["silently", "with a reset"] as const) {
        assert.equal(await lambda.call("fan out"), "3");
        lambda.child.pause();
        proxy.drop(how);
        await sleep(frozenMs);
        const result = lambda.call(how);
        lambda.child.resume();
        const late = sleep(promptMs, `${protocol} is late after a drop ${how}`, { ref: false });
        assert.equal(await Promise.race([result, late]), `${expected.push(how) - 1}`);
      }
      assert.equal(await lambda.call("follow"), "followed");
      assert.deepEqual(await valuesOf(node.url, stream), [...expected, "followed"]);
    };
    await Promise.all(["fetch", "http2", "grpc"].map(run));
  });
}

test("after a freeze, the copies of an append to a slow node are stored once", { timeout }, async () => {
  const slow = await startNode({ data: temporaryFolder() });
  try {
    using proxy = await startProxy(slow.url);
    const stream = connect(proxy.url, { resolver: async function* () {} }).stream("slow", { codec: text });
    await stream.append("first");
    slow.pause();
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, frozenMs);
    const appended = stream.append("second");
    await until(() => proxy.calls().length > 3);
    slow.resume();
    assert.equal((await appended).offset, 1);
    assert.deepEqual(await valuesOf(slow.url, "slow"), ["first", "second"]);
  } finally {
    await slow.end("SIGTERM");
  }
});

test("after a freeze, the commit of a cursor probes the connections, too", { timeout }, async () => {
  const slow = await startNode({ data: temporaryFolder() });
  try {
    using proxy = await startProxy(slow.url);
    const stream = connect(proxy.url, { resolver: async function* () {} }).stream("slow", { codec: text });
    await stream.append("first");
    slow.pause();
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, frozenMs);
    const committed = stream.cursor("c").commit(1);
    // The ordinary retries would take longer than the test may.
    await until(() => proxy.calls().length > 4);
    slow.resume();
    await committed;
    assert.equal(await stream.cursor("c").get(), 1);
  } finally {
    await slow.end("SIGTERM");
  }
});

test("from a cold start, an append takes one request, at any node and to a new stream too", { timeout }, async () => {
  const cluster = await startDev({ nodes: 3 });
  try {
    for (const [at, url] of [node.url, ...cluster.urls].entries()) {
      // At least two nodes of the cluster don't lead the shared stream.
      for (const isNew of [false, true]) {
        // An election costs a retry.
        await eventually(async () => {
          const stream = `cold/${isNew ? crypto.randomUUID() : "shared"}`;
          using proxy = await startProxy(url);
          const { program = [] } = programs[at % programs.length] ?? {};
          await using lambda = await startFunction(program, proxy.url, "fetch", stream);
          assert.match(await lambda.call("cold"), /^\d+$/);
          assert.deepEqual(proxy.calls(), ["Append"]);
        });
      }
    }
  } finally {
    await cluster.end("SIGTERM");
  }
});
