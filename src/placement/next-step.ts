/**
 * Chooses a leader's next step to bring its group's voters in line with the placement. One replica changes at a time,
 * as Raft requires (Ongaro's thesis, section 4.1). No step reduces the number of further failures that the group can
 * tolerate:
 *
 * - A move to another node adds first and removes second, so a group may briefly have one voter too many.
 * - Only a replica that is following and caught up is added. A replica that is down would raise the quorum without
 *   helping to reach it.
 * - A replica that is down is removed before one that is up.
 * - A replica that is up is removed only if enough voters remain for the placement, so it stays until its replacement
 *   has caught up. It also stays while another voter is down, unless the number of voters is even, in which case the
 *   removal lowers the quorum.
 * - No replica is removed unless a majority of the remaining voters is up.
 * - A leader does not remove itself. It transfers leadership to a replica that will stay, and the new leader then
 *   removes the old one.
 * - Leadership moves to the preferred leader once that replica has been caught up for `stableMs`, and the current
 *   leader has led for at least as long. So a flapping node doesn't take over leadership each time it returns.
 * - While the preferred leader is down, a stand-in is chosen by a hash of the group and the replica (`rankHash`). That
 *   spreads a dead node's groups over all survivors, even if the fastest survivor won every election.
 *
 * A replica is bound to its node's disk (`raft/types.ts`), so a wiped node comes back as a new replica. Once that replica
 * has caught up, the old one is removed, and then the new one is added. In the other order the node would have two votes
 * for a moment, and the loss of its new disk would cost a group of three its majority.
 * @module
 */
import { rankHash } from "../raft/rank-hash.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";

/** A replica that has an open fetch request to this leader. */
export interface FollowerView {
  readonly replica: ReplicaId;
  /** The replica is close enough to the end of the log to become a voter. */
  readonly caughtUp: boolean;
  /** How long the replica has been following and caught up. 0 if it is not caught up now. */
  readonly steadyMs: number;
  /**
   * The replica keeps up with the commits, and no transfer to it was attempted recently. This matters because appends
   * are rejected during a transfer, and a transfer stalls if the replica is behind and can't write to its disk.
   */
  readonly mayLead: boolean;
}

/** A group that this node leads, as its leader sees it. */
export interface GroupView {
  readonly group: number;
  readonly self: ReplicaId;
  /** The latest set of voters, committed or not. */
  readonly voters: readonly ReplicaId[];
  /** A change of voters or a transfer of leadership is under way. */
  readonly isChanging: boolean;
  /** The nodes that should hold the group, with the preferred leader first. */
  readonly placement: readonly NodeId[];
  readonly followers: readonly FollowerView[];
  /** Whether a node is up according to gossip. */
  readonly alive: (node: NodeId) => boolean;
  readonly leadingForMs: number;
  /** The stream is being deleted, so it is not worth moving. */
  readonly deleting: boolean;
}

/** A step of the leader. If it is rejected or fails, the caller checks again after a pause. */
export type Step =
  | { readonly kind: "add"; readonly replica: ReplicaId }
  | { readonly kind: "remove"; readonly replica: ReplicaId }
  | { readonly kind: "transfer"; readonly to: ReplicaId };

/**
 * How long the preferred leader must have been caught up, and the current leader must have led, before leadership
 * moves.
 */
export const stableMs = 5000;

/** Returns the next step, or undefined if nothing needs to be done or can be done now. */
export function nextStep(view: GroupView): Step | undefined {
  if (view.deleting || view.isChanging || view.placement.length === 0) return undefined;
  const add = nextAdded(view);
  // With one voter too many already, a removal comes before the next addition.
  const mayGrow = view.voters.length <= view.placement.length;
  return (mayGrow ? add : undefined) ?? nextRemoved(view) ?? add ?? nextLeader(view);
}

/** Adds a replica that the placement names and that is not a voter yet, or first removes its predecessor. */
function nextAdded(view: GroupView): Step | undefined {
  const { voters, placement, followers, alive } = view;
  const isCandidate = ({ replica, caughtUp }: FollowerView) =>
    caughtUp && !voters.includes(replica) && alive(nodeOf(replica));
  for (const node of placement) {
    if (voters.some((voter) => nodeOf(voter) === node && isUp(view, voter))) continue;
    const found = followers.find((follower) => nodeOf(follower.replica) === node && isCandidate(follower));
    if (found === undefined) continue;
    const old = voters.find((voter) => nodeOf(voter) === node);
    if (old === undefined) return { kind: "add", replica: found.replica };
    if (mayRemove(view, old)) return { kind: "remove", replica: old };
  }
  return undefined;
}

/** Removes a surplus voter, if that is safe now. */
function nextRemoved(view: GroupView): Step | undefined {
  const { voters, self } = view;
  const surplus = voters.filter((voter) => voter !== self && !belongs(view, voter));
  const down = surplus.filter((voter) => !isUp(view, voter));
  const replica = [...down, ...surplus.filter((voter) => isUp(view, voter))].find((voter) => mayRemove(view, voter));
  return replica === undefined ? undefined : { kind: "remove", replica };
}

/** Whether the placement names the voter's node, and an older version hasn't added a newer replica on that node. */
function belongs(view: GroupView, voter: ReplicaId): boolean {
  const { voters, placement } = view;
  const node = nodeOf(voter);
  if (!placement.includes(node)) return false;
  return isUp(view, voter) || !voters.some((other) => other !== voter && nodeOf(other) === node && isUp(view, other));
}

function mayRemove(view: GroupView, voter: ReplicaId): boolean {
  const remaining = view.voters.filter((other) => other !== voter);
  const up = remaining.filter((other) => isUp(view, other)).length;
  if (2 * up <= remaining.length) return false;
  if (!isUp(view, voter)) return true;
  // Keep the voter until its replacement, which may still be catching up, has been added.
  if (remaining.length < view.placement.length) return false;
  return up === remaining.length || view.voters.length % 2 === 0;
}

/** Transfers leadership, if another replica should lead. */
function nextLeader(view: GroupView): Step | undefined {
  const { self, voters, placement, followers, alive, leadingForMs } = view;
  const isReady = ({ replica, caughtUp, mayLead }: FollowerView) =>
    caughtUp && mayLead && voters.includes(replica) && alive(nodeOf(replica));
  if (!placement.includes(nodeOf(self))) {
    for (const node of placement) {
      const successor = followers.find((follower) => nodeOf(follower.replica) === node && isReady(follower));
      if (successor) return { kind: "transfer", to: successor.replica };
    }
    return undefined;
  }
  const preferred = preferredOf(view);
  if (nodeOf(self) === preferred || leadingForMs < stableMs) return undefined;
  const successor = followers.find((follower) => nodeOf(follower.replica) === preferred && isReady(follower));
  return successor && successor.steadyMs >= stableMs ? { kind: "transfer", to: successor.replica } : undefined;
}

/** The preferred leader, or its stand-in while the preferred leader is down. */
function preferredOf({ group, self, voters, placement, alive }: GroupView): NodeId | undefined {
  const [first] = placement;
  if (first === undefined || first === nodeOf(self) || alive(first)) return first;
  const remaining = voters.filter((voter) => placement.includes(nodeOf(voter)));
  const up = remaining.filter((voter) => voter === self || alive(nodeOf(voter)));
  const [standIn] = up.sort((a, b) => rankHash(group, a) - rankHash(group, b));
  return standIn === undefined ? undefined : nodeOf(standIn);
}

function isUp({ self, followers }: GroupView, replica: ReplicaId): boolean {
  return replica === self || followers.some((follower) => follower.replica === replica);
}
