/**
 * Two replicas of one log, each on its own disk. One leads, and the other replicates its batches, synced or not. Either
 * may be killed, lose power, run out of space or fail, and they swap roles.
 * @module
 */

import assert from "node:assert/strict";
import { sameBytes } from "../../../src/base/bytes.ts";
import { systemHash } from "../../../src/host/hash.ts";
import { openDataFolder } from "../../../src/log/data-folder.ts";
import { BatchRejectedError, verifyStored } from "../../../src/log/format/stored-batch.ts";
import type { DataFolder, GroupLog } from "../../../src/log/state/types.ts";
import { BatchKind, type StoredBatch } from "../../../src/model/batch.ts";
import { DiskError, NoSpaceError } from "../../../src/model/disk-errors.ts";
import { TailraceError } from "../../../src/model/errors.ts";
import type { SimRandom } from "../../../src/sim/common/random.ts";
import { SimClock, type Timeline } from "../../../src/sim/common/timeline.ts";
import { SimDisk } from "../../../src/sim/storage/disk.ts";
import { FileNode } from "../../../src/sim/storage/file-node.ts";
import { FolderNode } from "../../../src/sim/storage/folder-node.ts";
import { endSegments } from "../../support/end-segments.ts";

const group = 1;
const ampleBytes = 1 << 30;
const folderPath = "/data";
const settings = {
  ...{ journalUnitBytes: 1 << 16, journalFileBytes: 1 << 16, journalFiles: 3, freeSpaceReserve: 0 },
  // Batches are flushed soon, so that many segments are sealed.
  unflushedMaxBytes: 1000,
};

/** One of the two replicas. */
export class Side {
  readonly name: string;
  readonly disk: SimDisk;
  /** Its next append must begin a term, because it was restarted or its batches were rolled back. */
  mustBeginTerm = true;
  hasFailed = false;
  readonly #segmentMaxBytes: number;
  readonly #random: SimRandom;
  #process: ReturnType<SimDisk["attach"]>;
  #folder: DataFolder | undefined;

  constructor(name: string, timeline: Timeline, random: SimRandom, segmentMaxBytes: number) {
    this.name = name;
    this.#random = random;
    this.#segmentMaxBytes = segmentMaxBytes;
    this.disk = new SimDisk({ timeline, random, totalBytes: ampleBytes, tally: new Map() });
    this.#process = this.disk.attach();
  }

  get log(): GroupLog {
    const log = this.#folder?.log(group);
    assert.ok(log, `${this.name} has no log`);
    return log;
  }

  /** Starts a process, and retries until it runs. */
  async open(): Promise<void> {
    for (;;) {
      const process = this.disk.attach();
      this.#process = process;
      const clock = new SimClock(this.disk.timeline, () => process.isAlive);
      const on = { path: folderPath, disk: process, clock, hash: systemHash, random: this.#random, settings };
      try {
        const folder = await openDataFolder(on);
        const batch0 = { checkpointState: new Uint8Array(9), startOffset: 3, appendTimeMicros: 1 };
        if (!folder.log(group)) await folder.create({ group, ...batch0, note: new Uint8Array(0) }).made;
        this.#begin(folder, process);
        return;
      } catch (error) {
        if (!(error instanceof DiskError) && !(error instanceof NoSpaceError)) throw error;
        process.kill();
        this.disk.totalBytes = ampleBytes;
      }
    }
  }

  #begin(folder: DataFolder, process: ReturnType<SimDisk["attach"]>): void {
    this.#folder = folder;
    this.hasFailed = false;
    this.mustBeginTerm = true;
    void folder.failed.then(() => {
      if (this.#process === process) this.hasFailed = true;
    });
    endSegments(
      this.log,
      { maxBytes: this.#segmentMaxBytes, maxAgeMicros: 1e15 },
      (index) => new Uint8Array(index % 50),
    );
    this.log.onRolledBack(() => {
      this.mustBeginTerm = true;
    });
  }

  async restart(withPower: boolean): Promise<void> {
    if (withPower) this.disk.powerCut();
    else this.#process.kill();
    await this.open();
  }

  /** Fills the volume except for `leaveBytes`. If that is undefined, frees the space again. */
  fill(leaveBytes: number | undefined): void {
    const { totalBytes, freeBytes } = this.disk.space;
    this.disk.totalBytes = leaveBytes === undefined ? ampleBytes : totalBytes - freeBytes + leaveBytes;
  }

  /** Appends batches, after starting a new term if necessary. Resolves when they are in flight. */
  async append(sizes: readonly number[], newTerm: () => number): Promise<void> {
    if (this.mustBeginTerm) {
      const begins = { term: newTerm(), votedFor: { diskId: new Uint8Array(16).fill(1), generation: 0 } };
      const change = { kind: BatchKind.leaderChange, payload: new Uint8Array(4), recordCount: 0, begins };
      this.mustBeginTerm = false;
      if (!(await this.succeeds(this.log.append(change)))) this.mustBeginTerm = true;
    }
    if (this.mustBeginTerm || this.hasFailed) return;
    for (const bytes of sizes) {
      const payload = new Uint8Array(bytes).fill(this.#random.between(0, 255));
      void this.succeeds(this.log.append({ kind: BatchKind.records, payload, recordCount: 2 }));
    }
  }

  /** Returns true if the work succeeded, and false if it failed with an expected error. */
  async succeeds(work: Promise<unknown>): Promise<boolean> {
    const process = this.#process;
    try {
      await work;
      return true;
    } catch (error) {
      // Errors in a killed process don't count.
      if (this.#process !== process || !process.isAlive) return false;
      const isRejection =
        error instanceof NoSpaceError || error instanceof TailraceError || error instanceof BatchRejectedError;
      assert.ok(isRejection || error instanceof DiskError, `${this.name}: ${error}`);
      return false;
    }
  }

  async close(): Promise<void> {
    await this.#folder?.close();
    this.#process.kill();
  }

  /** Contents of its segments, by name. */
  segments(): Map<string, Uint8Array> {
    const folder = this.disk.find(`${folderPath}/groups/${group}/1`);
    const found = new Map<string, Uint8Array>();
    if (!(folder instanceof FolderNode)) return found;
    for (const [name, node] of folder.names) {
      if (node instanceof FileNode && name.endsWith(".log")) found.set(name, node.content());
    }
    return found;
  }
}

/** The result of one step of a follower. */
type Followed = "replicated" | "truncated" | "nothing";

/**
 * One step of a follower: compares its end with the leader's log, then truncates if they diverge, or else appends the
 * next batches.
 */
export async function follow(
  follower: Side,
  leader: Side,
  how: { unsynced: boolean; maxBytes: number; waits: boolean },
): Promise<Followed> {
  try {
    return await followOnce(follower, leader, how);
  } catch (error) {
    // A folder that has failed can't be read.
    if (!(error instanceof DiskError) || !(follower.hasFailed || leader.hasFailed)) throw error;
    return "nothing";
  }
}

async function followOnce(
  follower: Side,
  leader: Side,
  how: { unsynced: boolean; maxBytes: number; waits: boolean },
): Promise<Followed> {
  const { end } = follower.log;
  const digest = await leader.log.digestAt(end.index - 1);
  if (!digest || !sameBytes(digest, end.digest)) return await truncateToCommon(follower, leader);
  const { log } = leader;
  const belowIndex = how.unsynced ? log.end.index : log.durableEnd.index;
  const request = { from: { index: end.index }, belowIndex, maxBytes: how.maxBytes, unsynced: how.unsynced };
  const batches = await log.read(request);
  const bytes = Buffer.concat(batches.flatMap(({ header, payload }: StoredBatch) => [header, payload]));
  const run = verifyStored(bytes, { after: end, group, hash: systemHash });
  assert.equal(run.rejected, undefined, "the follower rejected batches that continue its log");
  // The follower may have rolled back batches meanwhile. If so, these batches leave a gap, and are rejected.
  const appends = run.batches.map((batch) => follower.succeeds(follower.log.appendStored(batch)));
  if (how.waits) await Promise.all(appends);
  return batches.length > 0 ? "replicated" : "nothing";
}

/** Truncates the batches that the leader doesn't have. */
async function truncateToCommon(follower: Side, leader: Side): Promise<Followed> {
  let index = Math.min(follower.log.end.index, leader.log.end.index);
  for (; index > 1; index--) {
    const [ours, theirs] = [await follower.log.digestAt(index - 1), await leader.log.digestAt(index - 1)];
    if (ours && theirs && sameBytes(ours, theirs)) break;
  }
  return (await follower.succeeds(follower.log.truncateSuffix(index))) ? "truncated" : "nothing";
}
