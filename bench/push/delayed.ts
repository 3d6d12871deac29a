/**
 * The memory for a million delayed records, and how fast a group sets them aside. Each record has a key, and a due time
 * somewhere in the day after tomorrow.
 * @module
 */
import { setTimeout as sleep } from "node:timers/promises";
import { type CommandClient, withClient } from "../../src/cli/common/connection.ts";
import { RecordFields } from "../../src/model/record-fields.ts";
import { RecordsWriter } from "../../src/model/records-writer.ts";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { residentBytes } from "../cluster/usage.ts";

export interface DelayedRun {
  /** New nodes: a standalone one, or a cluster. */
  readonly nodes: readonly ClusterNode[];
  readonly client: CommandClient;
  readonly say: (what: string, figures: string) => void;
}

const recordCount = 1_000_000;
/** These records are set aside first, so that the figures leave out compiled code and buffers. */
const warmCount = 100_000;
const recordsPerAppend = 5_000;
const goalBytes = 40e6;
const dayMs = 86_400_000;
/** Time for the collector to return memory to the system. */
const settleMs = 5_000;

export async function delayedMemory({ nodes, client, say }: DelayedRun): Promise<void> {
  await fill(client, "warm", warmCount);
  await fill(client, "delayed", recordCount);
  await setAside(client, "warm", warmCount);
  const heapBefore = await Promise.all(nodes.map(heapBytes));
  await sleep(settleMs);
  const residentBefore = nodes.map((node) => residentBytes(node.pid));
  const startMs = performance.now();
  await setAside(client, "delayed", recordCount);
  const perS = Math.round((1000 * recordCount) / (performance.now() - startMs));
  await sleep(settleMs);
  const residentAfter = nodes.map((node) => residentBytes(node.pid));
  const heap = largestGrowth(heapBefore, await Promise.all(nodes.map(heapBytes)));
  const resident = largestGrowth(residentBefore, residentAfter);
  say(
    "memory for a million delayed records",
    `${megabytes(heap)} of live heap (goal: ${megabytes(goalBytes)}), ${megabytes(resident)} more resident`,
  );
  say("delayed records set aside a second", perS.toLocaleString("en"));
}

async function fill({ log }: CommandClient, stream: string, count: number): Promise<void> {
  const fields = RecordFields.of({ keyField: "id" }, () => Date.now() + (2 + Math.random()) * dayMs);
  const writer = new RecordsWriter();
  for (let id = 1; id <= count; id++) {
    const value = Buffer.from(JSON.stringify({ id }));
    writer.add(value, 0, value.length, fields?.encode(value));
    if (id % recordsPerAppend === 0) await log.append({ stream, batch: writer.take() });
  }
}

async function setAside({ consumers }: CommandClient, stream: string, count: number): Promise<void> {
  const name = { stream, group: "bench" };
  do await consumers.receiveRecords(name);
  while (Number((await consumers.getGroup(name)).group?.delayed) < count);
}

/** The size of the objects that survive a full collection. */
async function heapBytes({ url }: ClusterNode): Promise<number> {
  const { heapTypes } = await withClient(url, ({ debug }) => debug.profile({ kind: { case: "heap", value: true } }));
  return heapTypes.reduce((sum, { bytes }) => sum + Number(bytes), 0);
}

/** Only the leader of `_consumers` holds the records. */
function largestGrowth(before: readonly number[], after: readonly number[]): number {
  return Math.max(...after.map((bytes, at) => bytes - (before[at] ?? 0)));
}

function megabytes(bytes: number): string {
  return `${Math.round(bytes / 1e6)} MB`;
}
