/**
 * The round trips of a new stream, over delayed links. Each client is beside one node, and calls only that node.
 * @module
 */
import { randomUUID } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { present } from "../../src/base/assert.ts";
import { connectTo } from "../../src/cli/common/connection.ts";
import { type Tailrace, text } from "../../src/client/index.ts";
import { type Cluster, type NodeSpec, startCluster } from "../../test/support/cluster.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { programIn, threeNodes } from "../cluster/setups.ts";
import type { Rounds } from "../peers/compare.ts";
import { median } from "../peers/report.ts";
import { finishing, recordValue } from "./load.ts";
import { clientIn } from "./protocols.ts";
import { type Figure, figuresOf, type Row } from "./steady.ts";

const votersApartMs = 100;
const observerAwayMs = 150;
const records = 4;
/** As many as voters, in case they take turns in leading new streams. */
const streamsPerRound = 3;

export async function measureRoundTrips(sources: string, parent: string, { rounds }: Rounds): Promise<Figure[]> {
  // Loading this module probes the machine, and prints the result.
  const { switchedHosts, whyNoSlowLinks } = await import("../../test/cluster/support/hosts.ts");
  console.error(whyNoSlowLinks ? `skipping delayed links: ${whyNoSlowLinks}` : "measuring: delayed links");
  if (whyNoSlowLinks) return [];
  const connect = await clientIn(sources);
  const beside = ({ url }: ClusterNode) => connect(url, { resolver: async function* () {} });
  const start = (nodes: NodeSpec[]) => {
    const folder = fs.mkdtempSync(path.join(parent, "far-"));
    return startCluster({ ...threeNodes, program: programIn(sources), nodes, network: switchedHosts, folder });
  };
  const figures: Figure[] = [];
  {
    await using cluster = await start(["east", "west", "south"].map((region) => ({ region })));
    await delay(cluster, cluster.nodes, votersApartMs);
    const leader = await leaderOf(cluster);
    const other = present(cluster.others(leader)[0], "there are three voters");
    for (const [place, node] of Object.entries({ "the cluster's leader": leader, "another voter": other })) {
      await using writer = beside(node);
      const rows = await inRoundTrips("acknowledgement", { rounds, tripMs: votersApartMs }, () => timeAppends(writer));
      figures.push(...figuresOf(`voters ${votersApartMs} ms apart, writer at ${place}`, rows));
    }
  }
  await using cluster = await start(["a", "b", "c", { id: "far", role: "observer", region: "far" }]);
  await delay(cluster, [cluster.node("far")], observerAwayMs);
  await using writer = beside(await leaderOf(cluster));
  await using reader = beside(cluster.node("far"));
  const rows = await inRoundTrips("record", { rounds, tripMs: observerAwayMs }, () =>
    timeDeliveries({ writer, reader }),
  );
  return [...figures, ...figuresOf(`reader at an observer ${observerAwayMs} ms away`, rows)];
}

function delay(cluster: Cluster, far: readonly ClusterNode[], tripMs: number): Promise<void> {
  return cluster.hosts.setNetwork(
    { delayMs: tripMs / 2, jitterMs: 0, loss: 0 },
    cluster.linksBetween(far, cluster.nodes),
  );
}

async function leaderOf(cluster: Cluster): Promise<ClusterNode> {
  const connection = connectTo(cluster.node(0).url);
  const response = await connection.client.cluster.getServers({}).finally(() => connection.close());
  return cluster.node(response.cluster?.leader ?? "");
}

/** @param timeStream Returns the time of each record of a new stream. */
async function inRoundTrips(
  event: string,
  { rounds, tripMs }: { rounds: number; tripMs: number },
  timeStream: () => Promise<number[]>,
): Promise<Row[]> {
  // The first streams open the connections.
  await finishing(Promise.all(Array.from({ length: 10 * streamsPerRound }, timeStream)));
  const rows: Row[] = [];
  for (let round = 0; round < rounds; round++) {
    const streams: number[][] = [];
    while (streams.length < streamsPerRound) streams.push(await finishing(timeStream()));
    rows.push(
      [`round trips for the first ${event}`, "", median(streams.flatMap((times) => times.slice(0, 1))) / tripMs],
      [`round trips for a later ${event}`, "", median(streams.flatMap((times) => times.slice(1))) / tripMs],
    );
  }
  return rows;
}

function timeAppends(writer: Tailrace): Promise<number[]> {
  const stream = writer.stream(randomUUID(), { codec: text });
  return timeRecords((value) => stream.append(value));
}

async function timeDeliveries({ writer, reader }: Record<"writer" | "reader", Tailrace>): Promise<number[]> {
  const name = randomUUID();
  const stream = writer.stream(name, { codec: text });
  const read = reader.stream(name, { codec: text }).read({ follow: true, ifMissing: "wait" })[Symbol.asyncIterator]();
  let next = read.next();
  // The pause varies, so that a reader that polls is met in any phase.
  await sleep((3 + 2 * Math.random()) * observerAwayMs);
  const timesMs = await timeRecords(async (value) => {
    const [got] = await Promise.all([next, stream.append(value)]);
    if (got.value?.value !== value) throw new Error(`Expected ${value} in ${name}, but got: ${got.value?.value}`);
    next = read.next();
  });
  await stream.close();
  if (!(await next).done) throw new Error(`The reader of ${name} got more than ${records} records`);
  return timesMs;
}

async function timeRecords(send: (value: string) => Promise<unknown>): Promise<number[]> {
  const timesMs: number[] = [];
  while (timesMs.length < records) {
    const beginMs = performance.now();
    await send(recordValue(timesMs.length));
    timesMs.push(performance.now() - beginMs);
  }
  return timesMs;
}
