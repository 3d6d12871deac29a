/**
 * Audits the durable state of a cluster, as it would be after a power cut of all nodes that loses every unsynced write.
 * Each data folder is opened from a copy of its disk. Each replica must have kept its promises: its term, its vote and
 * the batches that it reported as durable (`promise-watch.ts`). A majority of each group's voters must have the
 * acknowledged batches.
 * @module
 */
import type { Clock } from "../../host/clock.ts";
import { openDataFolder } from "../../log/data-folder.ts";
import type { DataFolder } from "../../log/state/types.ts";
import { nodeOf, type ReplicaId } from "../../raft/types.ts";
import { hexOf } from "../../replica/core-batch.ts";
import { must } from "../common/must.ts";
import { SimRandom } from "../common/random.ts";
import { SimDisk } from "../storage/disk.ts";
import { instantDisk } from "../storage/instant-disk.ts";
import { folderPath, type SimNode, volumeBytes } from "./node.ts";
import { count, type World } from "./world.ts";

/** Time stands still during the audit. */
const stillClock: Clock = {
  nowMicros: () => 1_800_000_000_000_000,
  monotonicMs: () => 0,
  after: () => ({ cancel: () => {} }),
};

/** The contents of a group's log on a copy of a disk. */
interface Held {
  readonly end: number;
  readonly digests: readonly (string | undefined)[];
}

/** Audits the disks of all running nodes. */
export async function audit(world: World, nodes: readonly SimNode[]): Promise<void> {
  const { timeline, invariants, groups } = world;
  const atMs = timeline.nowMs;
  const held = new Map<ReplicaId, Held>();
  for (const node of nodes) {
    if (!node.process) continue;
    const folder = await copyOf(world, node);
    for (const group of groups.keys()) {
      const g = node.group(group);
      const log = folder.log(group);
      if (!g) continue;
      must(log !== undefined, `invariant 13: ${node.id} has group ${group} open, but it is not on its disk`);
      // A corrupt replica can't keep its promises.
      if (world.corrupted.get(group) === node.id || log.corruption !== undefined) continue;
      const digests: (string | undefined)[] = [];
      for await (const header of log.headers(log.base.index)) digests[header.index] = hexOf(header.digest);
      const { index: end } = log.durableEnd;
      const term = Math.max(log.vote.term, log.durableEnd.term);
      const vote = log.vote.term === term ? log.vote.votedFor : undefined;
      const votedFor = vote ? `?/${hexOf(vote.diskId)}/${vote.generation}` : null;
      const kept = { term, votedFor, end, digestAt: (index: number) => digests[index] };
      invariants.promisesOf(group).found(`the disk of ${node.id}, group ${group}`, g.self, kept);
      held.set(`${group}/${g.self}`, { end, digests });
    }
  }
  must(timeline.nowMs === atMs, "virtual time passed during the audit");
  for (const group of groups.keys()) checkMajority(world, nodes, group, held);
  count(world, "the durable state was audited");
}

/** Acknowledged batches must be durable on a majority. */
function checkMajority(
  { invariants, corrupted }: World,
  nodes: readonly SimNode[],
  group: number,
  held: ReadonlyMap<ReplicaId, Held>,
): void {
  const leader = nodes
    .map((node) => node.group(group))
    .find((g) => g?.role.kind === "leader" && g.log.votersAreCommitted);
  const end = invariants.acknowledgedEnd(group);
  // The state of stopped voters is unknown, so the check is skipped unless all voters are running.
  const voters = leader?.log.voters ?? [];
  const seen = voters.filter((voter) => held.has(`${group}/${voter}`));
  if (!leader || end === 0 || seen.length < voters.length || corrupted.size > 0 || invariants.hasForgotten(group))
    return;
  const digest = invariants.committedAt(group, end - 1);
  const holding = voters.filter((voter) => {
    const has = held.get(`${group}/${voter}`);
    return has && has.end >= end && (has.digests[end - 1] ?? digest) === digest;
  });
  must(
    2 * holding.length > voters.length,
    `invariant 6: ${end} batches of group ${group} were acknowledged, but only the disks of ${holding.map(nodeOf).join()} hold them`,
  );
}

/** Opens the data folder from a copy of a node's durable state. */
async function copyOf({ timeline, hash, plan, seed }: World, node: SimNode): Promise<DataFolder> {
  const random = SimRandom.of(seed, 8);
  const copy = new SimDisk({ timeline, random, totalBytes: volumeBytes, tally: new Map() });
  copy.restoreCopy(node.image().disk);
  const disk = instantDisk(copy);
  return await openDataFolder({ path: folderPath, disk, clock: stillClock, hash, settings: plan.log, random });
}
