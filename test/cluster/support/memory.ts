/**
 * Measures the memory of nodes while followers are slow, and generates the load for that.
 * @module
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import { present } from "../../../src/base/assert.ts";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { lanSettings } from "../../../src/raft/types.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { unless } from "../../support/skip.ts";

/** Settings for tests that measure the memory of nodes. */
export const memoryOptions = {
  ...unless(process.platform === "linux", "the memory of a process is read from /proc"),
  timeout: 120_000,
};

const mib = 1 << 20;
/** Close to the largest allowed record. */
const valueBytes = 1_000_000;
const inFlight = 4;

/**
 * The extra memory that a slow follower may cost a node. It covers several copies of the flow-control window (batches,
 * messages and connection buffers), and garbage that the runtime has not collected yet.
 */
const boundBytes = 4 * lanSettings.sessionCreditBytes + 128 * mib;

/** The peak memory of nodes before and after some load. */
export class Peaks {
  readonly #before: ReadonlyMap<ClusterNode, number>;

  constructor(nodes: readonly ClusterNode[]) {
    this.#before = new Map(nodes.map((node) => [node, peakBytes(node)]));
  }

  /** Asserts that memory grew no more than expected. */
  check(): void {
    const more = [...this.#before].map(([node, before]) => ({ id: node.id, before, bytes: peakBytes(node) - before }));
    const summary = more.map(({ id, before, bytes }) => `${id} ${inMiB(before)} and ${inMiB(bytes)} more`).join(", ");
    console.log(`memory, MiB: ${summary}; at most ${inMiB(boundBytes)} more`);
    for (const { id, bytes } of more)
      assert.ok(bytes <= boundBytes, `the memory of node ${id} grew by ${inMiB(bytes)} MiB`);
  }
}

function inMiB(bytes: number): string {
  return (bytes / mib).toFixed(0);
}

/**
 * Appends records of nearly 1 MiB to the streams in turn, a few at a time. Resolves with the duration of the slowest
 * append.
 */
export async function appendLarge(node: ClusterNode, streams: readonly string[], count: number): Promise<number> {
  const { client, close } = connectTo(node.url);
  let [begun, longestMs] = [0, 0];
  const work = async () => {
    while (begun < count) {
      const number = begun++;
      const beginMs = performance.now();
      const value = new Uint8Array(valueBytes).fill(number);
      await client.log.append({
        stream: present(streams[number % streams.length], "there are streams"),
        records: [{ value }],
      });
      longestMs = Math.max(longestMs, performance.now() - beginMs);
    }
  };
  try {
    await Promise.all(Array.from({ length: inFlight }, work));
  } finally {
    close();
  }
  return longestMs;
}

/** The peak memory of a node's current process. Linux only. */
function peakBytes({ id, pid }: ClusterNode): number {
  const [, kib] = /^VmHWM:\s+(\d+) kB$/m.exec(fs.readFileSync(`/proc/${pid}/status`, "utf8")) ?? [];
  if (kib === undefined) throw new Error(`cannot read the peak memory of node ${id}`);
  return Number(kib) * 1024;
}
