/** A new stream is led at its writer's node, and its life takes few calls between nodes. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { pino } from "pino";
import { connect, text } from "../../../src/client/index.ts";
import { createNode, type TailraceNode } from "../../../src/node.ts";
import { Forward } from "../../../src/peer/forward.ts";
import { Replica } from "../../../src/replica/replica.ts";
import { PeerProbes } from "../../../src/routing/peer-probes.ts";
import { ServerState } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { watchCalls } from "../../support/method-calls.ts";
import { Metrics } from "../../support/metrics.ts";
import { until } from "../../support/until.ts";
import { freePorts } from "../support/free-ports.ts";

const timeout = 120_000;
const voters = ["a", "b", "c"];
const nodes = new Map<string, TailraceNode>();
const urlOf = (id: string) => nodes.get(id)?.url ?? assert.fail();
/** The methods that nodes have called on each other for clients. */
const calls: string[] = [];
const stop = watchCalls(Forward.prototype, "call", ([, method]) => calls.push(path.basename(String(method))));
after(async () => {
  stop();
  await Promise.all([...nodes.values()].map((node) => node.close()));
});
const folder = temporaryFolder();

before(
  async () => {
    const ports = await freePorts(4);
    const seeds = ports.slice(0, 3).map((port) => `127.0.0.1:${port}`);
    const start = async (id: string, at: number) => {
      const role = voters.includes(id)
        ? ({ role: "voter", bootstrapExpect: 3 } as const)
        : ({ role: "observer" } as const);
      const node = await createNode({
        dataFolder: path.join(folder, id),
        nodeId: id,
        logger: pino({ level: "silent" }),
        shutdownGraceMs: 1_000,
        listen: { host: "127.0.0.1", port: 0 },
        cluster: {
          peerListen: { host: "127.0.0.1", port: ports[at] ?? 0 },
          seeds,
          region: "",
          votersWanted: 3,
          ...role,
        },
      });
      nodes.set(id, node);
    };
    await Promise.all(voters.map(start));
    await start("observer", 3);
    for (const id of nodes.keys()) {
      await using client = connect(urlOf(id));
      const servers = async () => (await client.services.cluster.getServers({})).servers;
      await until(async () => (await servers()).filter(({ state }) => state === ServerState.ALIVE).length === 4);
      // The first use of a feature takes calls of its own.
      await client.stream(`first/${id}`, { writerTimeoutMs: 600_000, contentType: "text/plain" }).create();
    }
  },
  { timeout },
);

async function send(method: string, url: string, body: string | null = "x"): Promise<void> {
  const response = await fetch(url, { method, body, headers: { "content-type": "text/plain" } });
  assert.ok(response.ok, await response.text());
}

const writers: Record<string, (url: string, name: string) => Promise<unknown>> = {
  "a PUT with a record": (url, name) => send("PUT", `${url}/v1/stream/${name}`),
  "an empty PUT": (url, name) => send("PUT", `${url}/v1/stream/${name}`, null),
  "a REST append": (url, name) => send("POST", `${url}/v1/streams/${name}/records`),
  "an append that refuses forwarding": (url, name) => send("POST", `${url}/v1/streams/${name}/records?routing=refuse`),
  "the client's appends": async (url, name) => {
    await using client = connect(url);
    for (const value of "abcd") await client.stream(name, { codec: text }).append(value);
  },
  "a creation with a writer timeout": async (url, name) => {
    await using client = connect(url);
    await client.stream(name, { writerTimeoutMs: 600_000 }).create();
  },
};

for (const [number, [how, write]] of Object.entries(writers).entries()) {
  test(`after ${how}, the writer's node leads, and has forwarded only the creation`, { timeout }, async () => {
    const detours: string[] = [];
    for (const [at, id] of [..."abcabcabc"].entries()) {
      const name = `led/${number}/${at}`;
      calls.length = 0;
      const url = `${urlOf(id)}/v1/streams/${name}/records?routing=refuse`;
      const failure = await write(urlOf(id), name)
        .then(() => send("POST", url))
        .catch(String);
      const others = calls.filter((method) => method !== "CreateStream");
      if (failure || others.length > 0) detours.push(`${name} at ${id}: ${failure ?? others}`);
    }
    // A stall of this process can outlast an election. A fault of any one node would show three times.
    assert.ok(detours.length < 3, detours.join("\n"));
  });
}

test("readers that wait at an observer get a new stream from its own copy, without a call", { timeout }, async () => {
  const [url, stream] = [urlOf("observer"), "awaited"];
  await using client = connect(url, { picker: "configured" });
  calls.length = 0;
  const record = client.stream(stream, { codec: text }).read({ follow: true, ifMissing: "wait" }).next();
  const tail = client.services.log.tail({ streams: [{ stream, waitForStream: true }] })[Symbol.asyncIterator]();
  const nextFrame = async () => (await tail.next()).value.frame;
  assert.equal((await nextFrame()).value.streamId, 0n);
  await until(async () => (await Metrics.of(url)).get("tailrace_tails") === 2 && calls.length >= 3);
  calls.length = 0;
  await send("POST", `${urlOf("a")}/v1/streams/${stream}/records`);
  assert.equal((await record).value?.value, "x");
  await until(async () => (await nextFrame()).case === "batch");
  assert.deepEqual(
    calls.filter((method) => method !== "CreateStream"),
    [],
  );
});

test("an observer redirects a first append without waiting for a leader", { timeout }, async (t) => {
  const waits: string[] = [];
  t.after(watchCalls(Replica.prototype, "seekLeader", () => waits.push("waited")));
  for (let at = 0; at < 10; at++) {
    const url = `${urlOf("observer")}/v1/streams/redirected/${at}/records?routing=refuse`;
    const response = await fetch(url, { method: "POST", body: "x", redirect: "manual" });
    assert.match(await response.text(), /NOT_LEADER/);
  }
  assert.deepEqual(waits, []);
});

test("a silent writer's stream stays open while another node is behind", { timeout }, async (t) => {
  const { mock } = t.mock.method(PeerProbes.prototype, "isAnyBehind", () => true);
  await using client = connect(urlOf("a"));
  const { log } = client.services;
  const stream = "silent";
  await client.stream(stream, { writerTimeoutMs: 1_000 }).create();
  // The leader asks once in each tick of 200 ms, so these ticks outlast the timeout.
  await until(async () => mock.callCount() > 5 || (await client.stream(stream).describe())?.closed === true);
  await log.append({ stream, records: [{}] });
});
