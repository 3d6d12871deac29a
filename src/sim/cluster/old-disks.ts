/**
 * Lost disks, and disks that are restored from an old copy. Both faults are injected only while the other voters have
 * all batches that the affected node may have acknowledged. Otherwise the cluster would inevitably lose data.
 * @module
 */
import type { Group } from "../../raft/group.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../../raft/types.ts";
import type { Counted } from "./invariants.ts";
import type { NodeImage, SimNode } from "./node.ts";
import { count, type World } from "./world.ts";

/**
 * `after` schedules the next phase of a fault, and `heal` schedules its end. For both, `ms` is the maximum delay in
 * milliseconds.
 */
interface Times {
  after(ms: number, work: () => void): void;
  heal(ms: number, work: () => void): void;
}

/** A replica's term, vote and voters at the time its disk was copied. */
interface Promised {
  readonly self: ReplicaId;
  readonly term: number;
  readonly votedFor: string | null;
  readonly voters: readonly ReplicaId[];
}

/** Whether a node may lose its disk: each group has a leader on another node, and a majority without this node. */
export function mayWipe(world: World, nodes: readonly SimNode[], node: SimNode): boolean {
  return [...world.groups.keys()].every((group) => {
    const leader = leaderOf(nodes, group);
    return leader && nodeOf(leader.self) !== node.id && othersHaveMajority(world, nodes, node, group);
  });
}

/** Whether the voters that have all committed batches are still a majority of the group if `node` is left out. */
export function othersHaveMajority(
  { invariants, corrupted }: World,
  nodes: readonly SimNode[],
  node: SimNode,
  group: number,
): boolean {
  const leader = leaderOf(nodes, group);
  // Return false during a change of voters. The leader wouldn't know yet that `node` is gone, so it might remove a
  // voter that the majority then needs.
  if (leader?.role.kind !== "leader" || leader.role.change !== undefined) return false;
  const { log } = leader;
  if (!log.votersAreCommitted) return false;
  // Also return false if any replica holds an uncommitted change of voters. A lagging replica would need a majority of
  // the voters in that change, even if the change is never committed.
  if (nodes.some((other) => other.group(group)?.log.votersAreCommitted === false)) return false;
  const isUnsure = ({ process }: SimNode) => {
    const replica = process?.driver.group(group);
    return replica?.isDormant === true && replica.voters.join() !== log.voters.join();
  };
  if (nodes.some(isUnsure)) return false;
  const whole = log.voters.filter((voter) => {
    const g = groupAt(nodes, nodeOf(voter), group);
    const isWhole = nodeOf(voter) !== node.id && g?.self === voter && corrupted.get(group) !== nodeOf(voter);
    return isWhole && g.log.durable >= invariants.committedEnd(group);
  });
  return 2 * whole.length > log.voters.length;
}

/**
 * Copies a disk, and restores the copy some time later.
 * - A restored node may vote twice in a term, and the next leader may count batches that the node no longer has. No
 *   protocol can prevent that.
 * - So the copy is restored only in the term in which it was taken, while the leader is unchanged and all other voters
 *   have every batch that the node has ever acknowledged. Then the leader must notice the loss.
 */
export function restoreCopyLater(world: World, nodes: readonly SimNode[], node: SimNode, times: Times): void {
  if (!node.process) return;
  const promised = promisesOf(world, node);
  if (!promised) return;
  const image = node.image();
  times.after(2000, () => {
    if (!node.process || !isUnchanged(world, node, promised)) return;
    node.kill();
    times.heal(2000, () => restoreCopy(world, nodes, node, { image, promised }));
  });
}

function restoreCopy(
  world: World,
  nodes: readonly SimNode[],
  node: SimNode,
  old: { readonly image: NodeImage; readonly promised: ReadonlyMap<number, Promised> },
): void {
  if (!node.isUp && othersHold(world, nodes, node, old.promised)) {
    count(world, "an old disk was restored");
    node.restoreCopy(old.image, countedOf(world, nodes, node));
  }
  node.start();
}

/** The node's term and vote in each group. Undefined unless it is a follower in every group, and has saved both. */
function promisesOf({ groups }: World, node: SimNode): Map<number, Promised> | undefined {
  const promised = new Map<number, Promised>();
  for (const group of groups.keys()) {
    const g = node.group(group);
    const vote = node.process?.folder.log(group)?.vote;
    if (!g || g.pendingSaves > 0 || vote?.term !== g.term || g.role.kind !== "follower") return undefined;
    promised.set(group, { self: g.self, term: g.term, votedFor: g.votedFor, voters: [...g.log.voters] });
  }
  return promised;
}

function isUnchanged({ groups }: World, node: SimNode, promised: ReadonlyMap<number, Promised>): boolean {
  return [...groups.keys()].every((group) => {
    const g = node.group(group);
    const old = promised.get(group);
    const isSame = g !== undefined && g.self === old?.self && g.term === old.term && g.votedFor === old.votedFor;
    return isSame && g.pendingSaves === 0;
  });
}

/**
 * Whether the leader and its term are unchanged, all old sessions have ended, and all other voters have the node's
 * batches.
 */
function othersHold(
  { groups, invariants }: World,
  nodes: readonly SimNode[],
  node: SimNode,
  promised: ReadonlyMap<number, Promised>,
): boolean {
  return [...groups.keys()].every((group) => {
    const leader = leaderOf(nodes, group);
    const { term, voters: oldVoters = [] } = promised.get(group) ?? {};
    if (!leader || leader.term !== term || !leader.log.votersAreCommitted) return false;
    if ([...leader.pendingFetches.values()].some((pending) => pending.node === node.id)) return false;
    const self = leader.log.voters.find((voter) => nodeOf(voter) === node.id);
    const needed = Math.max(invariants.committedEnd(group), self ? invariants.promisesOf(group).durableEnd(self) : 0);
    // The copy brings back its own list of voters. It could form a majority with a voter that was removed since.
    return [...leader.log.voters, ...oldVoters.filter((voter) => nodeOf(voter) !== node.id)].every((voter) => {
      if (voter === self) return true;
      const g = groupAt(nodes, nodeOf(voter), group);
      return g?.self === voter && g.term === term && g.log.durable >= needed;
    });
  });
}

/** For each group, the position that the leader has recorded as acknowledged by this node. */
function countedOf({ groups }: World, nodes: readonly SimNode[], node: SimNode): Counted[] {
  return [...groups.keys()].flatMap((group) => {
    const leader = leaderOf(nodes, group);
    const replica = leader?.log.voters.find((voter) => nodeOf(voter) === node.id);
    if (leader?.role.kind !== "leader" || replica === undefined) return [];
    return [{ group, replica, term: leader.term, end: leader.role.progress.get(replica)?.durable ?? 0 }];
  });
}

function leaderOf(nodes: readonly SimNode[], group: number): Group | undefined {
  return nodes.map((node) => node.group(group)).find((g) => g?.role.kind === "leader");
}

function groupAt(nodes: readonly SimNode[], node: NodeId, group: number): Group | undefined {
  return nodes.find(({ id }) => id === node)?.group(group);
}
