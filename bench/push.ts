/**
 * `npm run bench -- push`: deliveries to a receiver, from a standalone node and from three nodes.
 * The nodes, the receiver and the client share the machine's cores and disk. Records have a key and a 100-byte value.
 * @module
 */
import { randomBytes } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { create, toBinary } from "@bufbuild/protobuf";
import { present } from "../src/base/assert.ts";
import { type CommandClient, withClient } from "../src/cli/common/connection.ts";
import { RecordsSchema } from "../src/wire/gen/tailrace/v1/record_pb.ts";
import { type ClusterOptions, startCluster } from "../test/support/cluster.ts";
import type { ClusterNode } from "../test/support/cluster-node.ts";
import { chosen } from "./chosen.ts";
import { percentiles } from "./cluster/load.ts";
import { host, oneNode, threeNodes } from "./cluster/setups.ts";
import { cpuS } from "./cluster/usage.ts";
import { withAppends } from "./lifecycle/appends.ts";
import { machineFacts } from "./peers/machine.ts";
import { delayedMemory } from "./push/delayed.ts";
import { limited, type Receiver, startReceiver } from "./push/receiver.ts";

export interface PushOptions {
  /** Length of each measurement. */
  readonly seconds: number;
  /** Names from `loads` and `setups`. Undefined: all. */
  readonly loads: readonly string[] | undefined;
  readonly servers: readonly string[] | undefined;
}

interface Setup {
  readonly name: string;
  readonly cluster: ClusterOptions;
  readonly goal: { readonly requestsPerS: number; readonly recordsPerS: number; readonly latencyMs: number };
}

interface Run {
  readonly nodes: readonly ClusterNode[];
  readonly client: CommandClient;
  readonly receiver: Receiver;
  readonly goal: Setup["goal"];
  readonly seconds: number;
  readonly say: (what: string, figures: string) => void;
}

const setups: Readonly<Record<string, Setup>> = {
  standalone: {
    name: "standalone",
    cluster: oneNode,
    goal: { requestsPerS: 1_500, recordsPerS: 25_000, latencyMs: 5 },
  },
  "three-nodes": {
    name: "three nodes",
    cluster: threeNodes,
    goal: { requestsPerS: 700, recordsPerS: 15_000, latencyMs: 20 },
  },
};

const loads: Readonly<Record<string, (run: Run) => Promise<void>>> = {
  requests: (run) => throughput(run, "requests a second, one record each", 1, run.goal.requestsPerS),
  batches: (run) => throughput(run, "records a second, batches of 100", 100, run.goal.recordsPerS),
  latency,
  limited: capacityShare,
  delayed: delayedMemory,
};

const subscription = { name: "bench", streams: "bench/*", concurrency: 64 };
const capacityShareGoal = 0.8;
const streamCount = 8;
const recordsPerAppend = 1_000;
const keyCount = 10_000;
const value = new Uint8Array(100).fill("x".charCodeAt(0));
/** Time for the runtime to compile the sender's code. */
const warmS = 3;
/** The backlog lasts for the whole measurement at this multiple of the goal. A faster run is measured until it ends. */
const backlogFactor = 4;
/** Lets the nodes commit one acknowledgement before the next append. */
const latencyPauseMs = 20;

/** Prints a line for each figure. */
export async function benchPush(parent: string, options: PushOptions): Promise<void> {
  const measures = chosen("loads", loads, options.loads);
  const servers = chosen("servers", setups, options.servers);
  const root = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  const keyFile = path.join(root, "push.key");
  fs.writeFileSync(keyFile, randomBytes(32).toString("base64"), { mode: 0o600 });
  const args = ["--push-key", keyFile, "--push-allow", `${host}/32`];
  try {
    for (const [fact, value] of Object.entries(await machineFacts(root, 1))) say(fact, value.toLocaleString("en"));
    for (const { name, cluster, goal } of servers) {
      // Each measurement gets new nodes, so that it doesn't pay for the backlog of the one before.
      for (const measure of measures) {
        const folder = fs.mkdtempSync(path.join(root, "part-"));
        const [{ nodes }, receiver] = await Promise.all([startCluster({ ...cluster, folder, args }), startReceiver()]);
        const run = { nodes, receiver, goal, seconds: options.seconds };
        try {
          await withClient(present(nodes[0], "there is a node").url, (client) =>
            measure({ ...run, client, say: (what, figures) => say(`${name}, ${what}`, figures) }),
          );
        } finally {
          await Promise.all(nodes.map((node) => node.end("SIGKILL")));
          receiver.close();
          fs.rmSync(folder, { recursive: true });
        }
      }
    }
  } finally {
    fs.rmSync(root, { recursive: true });
  }
}

/** Measures how fast a subscription drains a backlog. */
async function throughput(run: Run, what: string, batch: number, goalPerS: number): Promise<void> {
  const { nodes, client, receiver, seconds, say } = run;
  await fill(client, backlogFactor * goalPerS * (warmS + seconds));
  await client.push.setSubscription({ ...subscription, url: receiver.url, batch, from: { seconds: 0n } });
  await sleep(1000 * warmS);
  const [before, cpuBeforeS] = [await receiver.counts(), cpuOf(nodes)];
  await sleep(1000 * seconds);
  const [after, cpuS] = [await receiver.counts(), cpuOf(nodes) - cpuBeforeS];
  const [requests, records] = [after.requests - before.requests, after.records - before.records];
  if (requests === 0 || before.requests === 0) throw new Error(`Cannot measure ${what}: no requests were arriving`);
  const perS = Math.round((1000 * records) / (after.lastMs - before.lastMs));
  const cost = `${((1000 * cpuS) / requests).toFixed(2)} ms of the nodes' CPU`;
  const rate = `${perS.toLocaleString("en")} (goal: ${goalPerS.toLocaleString("en")})`;
  say(what, `${rate}; each request: ${(records / requests).toFixed(0)} records, ${cost}`);
}

/** Measures how much of a limited receiver's capacity a subscription with default settings uses, from its start. */
async function capacityShare({ client, receiver, seconds, say }: Run): Promise<void> {
  const capacityPerS = (1000 * limited.slots) / limited.workMs;
  await fill(client, backlogFactor * capacityPerS * seconds);
  const { name, streams } = subscription;
  await client.push.setSubscription({ name, streams, url: receiver.limitedUrl, from: { seconds: 0n } });
  const sinceMs = performance.now();
  await sleep(1000 * seconds);
  const { records, rejections } = await receiver.counts();
  const share = (1000 * records) / (performance.now() - sinceMs) / capacityPerS;
  const figures = `${share.toFixed(2)} (goal: ${capacityShareGoal}); ${records} records, ${rejections} rejections`;
  say(`share of a receiver's ${limited.slots} slots`, figures);
}

async function fill({ log }: CommandClient, records: number): Promise<void> {
  const batches = Array.from({ length: keyCount / recordsPerAppend }, (_, batch) => {
    const keyed = Array.from({ length: recordsPerAppend }, (_, i) => ({
      key: Buffer.from(`key-${batch}-${i}`),
      value,
    }));
    return toBinary(RecordsSchema, create(RecordsSchema, { records: keyed }));
  });
  const fillStream = async (_: unknown, stream: number) => {
    for (let i = 0; i * recordsPerAppend < records / streamCount; i++) {
      await log.append({ stream: `bench/${stream}`, batch: present(batches[i % batches.length], "there is a batch") });
    }
  };
  await Promise.all(Array.from({ length: streamCount }, fillStream));
}

/** Times single records, from before the append is sent until the receiver has announced the request. */
async function latency({ nodes, client, receiver, goal, seconds, say }: Run): Promise<void> {
  await client.push.setSubscription({ ...subscription, url: receiver.announcingUrl });
  await withAppends(nodes, async (appends) => {
    let count = 0;
    const timeFor = async (durationS: number, pauseMs: number) => {
      const times: number[] = [];
      for (const endMs = performance.now() + 1000 * durationS; performance.now() < endMs; count++) {
        const append = { stream: `bench/${count % streamCount}`, ttlS: 0, offset: Math.floor(count / streamCount) };
        const sinceMs = performance.now();
        const arrived = receiver.announced().then(() => times.push(performance.now() - sinceMs));
        await Promise.all([arrived, appends.send(append)]);
        await sleep(pauseMs);
      }
      return times;
    };
    // The first record of each stream also pays for creating the stream and its group.
    while (count <= streamCount) await timeFor(warmS, 0);
    const times = await timeFor(seconds, latencyPauseMs);
    const { p50Ms, p99Ms } = percentiles(times);
    const figures = `p50 ${p50Ms.toFixed(1)} ms (goal: ${goal.latencyMs} ms), p99 ${p99Ms.toFixed(1)} ms`;
    say("from append to request", `${figures}, of ${times.length}`);
  });
}

function cpuOf(nodes: readonly ClusterNode[]): number {
  return nodes.reduce((sum, node) => sum + cpuS(node.pid), 0);
}

function say(what: string, figures: string): void {
  console.log(`push, ${what}:`.padEnd(58), figures);
}
