/**
 * Rebuilds a corrupt `_meta` from other nodes. The local log is replaced by a new replica, which catches up and becomes
 * a voter. The check for corruption runs before the group is opened, because a group that can't be opened would never
 * be repaired.
 * @module
 */

import type { Logger } from "pino";
import { present } from "../../base/assert.ts";
import { sleep } from "../../base/sleep.ts";
import { decodeMetaChange } from "../../catalogue/change.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { DataFolder, GroupLog } from "../../log/state/types.ts";
import { createMeta, newMetaLog } from "../../membership/meta-creation.ts";
import type { FirstMetaBatch, MemberNet } from "../../membership/types.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { DataFolderError } from "../../model/disk-errors.ts";
import type { MemberList } from "../../model/member.ts";
import { diskIdOf } from "../../placement/moved-away.ts";
import { isMajority } from "../../raft/group.ts";
import { nodeOf, type ReplicaId } from "../../raft/types.ts";
import { decodeStoredCheckpoint } from "../../replica/checkpoints.ts";
import { nameOf } from "../../replica/core-batch.ts";
import { isCorruption } from "../../replica/replica-errors.ts";
import { corruptCatalogue, metaGroup, metaName } from "../../stream/meta-log.ts";
import { decodeVoters } from "../../wire/checkpoint.ts";
import { hasOtherVoters } from "../../wire/own-log.ts";

/** Interval at which other nodes are asked for the first batch of `_meta`. */
const askIntervalMs = 500;
/** A node that has just started doesn't know the others yet. */
const quietMs = 5_000;
/** Size of each read from `_meta`. */
const readBytes = 1 << 20;

export interface MetaRebuildOptions {
  readonly folder: DataFolder;
  readonly clusterId: string;
  readonly membership: Pick<MemberList, "members">;
  readonly net: Pick<MemberNet, "join">;
  readonly clock: Clock;
  readonly isStopped: () => boolean;
}

/**
 * Whether the local `_meta` is corrupt, and must be copied from other nodes.
 * @throws {DataFolderError} It is corrupt, and this node is its only voter.
 */
export async function needsMetaRebuild(folder: DataFolder): Promise<boolean> {
  const log = folder.log(metaGroup);
  // A repair keeps the streams of a node whose `_meta` is lost.
  if (log === undefined) return [...folder.groups()].length > 0;
  await readStartupBatches(log);
  if (log.corruption === undefined) return false;
  if (!hasOtherVoters(log, [folder.diskId])) throw corruptCatalogue(log.corruption);
  return true;
}

/** Says what to do if the rebuild takes long. It may wait for the other nodes' catalogue, or for their cluster's id. */
export function adviseOnSlowRebuild(clock: Clock, logger: Logger): Timer {
  const advice =
    "No majority of the voters offers an intact list of streams. Start the nodes that are down. If none is down, stop all nodes, " +
    'and run "tailrace repair DIR --alone --save-plan plan.json" on one whose list is intact, or else on the one with the most data';
  return clock.after(quietMs, () => logger.error(advice));
}

/**
 * Reads the batches that the node needs at startup, so that the log detects any corruption in them. With pages, the node
 * begins at its recorded commit index.
 */
async function readStartupBatches(log: GroupLog): Promise<void> {
  try {
    let newest = log.base.index;
    for await (const { kind, index } of log.controlBatches(newest)) if (kind === BatchKind.checkpoint) newest = index;
    let [isPaged, isComplete] = [false, false];
    await visitBatches(log, newest, log.durableEnd.index, (batch) => {
      if (batch.kind === BatchKind.checkpoint) isPaged = decodeStoredCheckpoint(batch).catalogue?.isPaged === true;
      if (!isPaged || isComplete || batch.kind !== BatchKind.records) return;
      const change = decodeMetaChange(batch.payload);
      isComplete = change?.kind === "page" && change.end === undefined;
    });
    // rule paged-catalogue-resumes-commit: otherwise a start replays all segments, and holds their changes as objects
    if (isPaged) await log.resumeCommit();
    // The node then loads an earlier checkpoint (`replica/machine-loader.ts`).
    if (isPaged && (!isComplete || newest >= log.commit.index))
      await visitBatches(log, log.base.index, newest, () => {});
  } catch (error) {
    if (!isCorruption(error)) throw error;
  }
}

async function visitBatches(
  log: GroupLog,
  start: number,
  end: number,
  visit: (batch: StoredBatch) => void,
): Promise<void> {
  for (let next = start; next < end;) {
    const batches = await log.read({ from: { index: next }, belowIndex: end, maxBytes: readBytes });
    for (const batch of batches) visit(batch);
    next = present(batches.at(-1), `batch ${next} of ${metaName} exists`).index + 1;
  }
}

/**
 * Waits until a majority of the voters provides the first batch of `_meta`, then restarts the log with it. With fewer,
 * the new replica could never get a vote, and the corrupt log may be the best that is left.
 */
export async function rebuildMeta(options: MetaRebuildOptions): Promise<void> {
  const { folder, clock, isStopped } = options;
  for (;;) {
    const firstBatch = await fetchFirstBatch(options);
    if (isStopped()) return;
    if (firstBatch) {
      if (folder.log(metaGroup) === undefined) await createMeta(folder, firstBatch);
      await folder.rebuild(newMetaLog(firstBatch));
      return;
    }
    await sleep(clock, askIntervalMs);
  }
}

/**
 * Checks that the discovered cluster is the one this folder belongs to, after corruption has destroyed the cluster id.
 * At least one of the cluster's voters must have the same disk id as a voter stored in the folder. Disk ids are random,
 * so a different cluster can't match.
 * @param notes The notes of the folder's logs, which hold their encoded voters.
 * @throws {DataFolderError} The folder belongs to a different cluster.
 */
export function checkSameCluster(
  notes: readonly Uint8Array[],
  found: { readonly clusterId: string; readonly voters: readonly ReplicaId[] },
): void {
  // Packed logs share their notes.
  const known = [...new Set(notes)].flatMap((note) => decodeVoters(note).map(nameOf));
  const disks = new Set(found.voters.map(diskIdOf));
  if (known.some((replica) => disks.has(diskIdOf(replica)))) return;
  throw new DataFolderError(
    `The list of streams is corrupt in this data folder, and the seeds belong to another cluster, ${found.clusterId}: none of ` +
      `the voters recorded in this folder (${[...new Set(known.map(nodeOf))].join(", ")}) is a voter of that cluster`,
    "Set --seeds to nodes of this folder's cluster. To join the other cluster, start with an empty data folder, and keep this one",
  );
}

async function fetchFirstBatch(options: MetaRebuildOptions): Promise<FirstMetaBatch | undefined> {
  const { membership, net, clusterId, folder } = options;
  const others = membership.members().filter(({ isSelf, state }) => !isSelf && state === "alive");
  const offers = await Promise.all(
    others.map(({ peerAddress }) => net.join(peerAddress, clusterId, folder.nodeId).catch(() => undefined)),
  );
  const offering = others.flatMap(({ id }, at) => (offers[at] ? id : []));
  const hasOffered = (voter: ReplicaId) => offering.includes(nodeOf(voter));
  return offers.find((offer) => offer && isMajority(offer.voters, hasOffered))?.firstBatch;
}
