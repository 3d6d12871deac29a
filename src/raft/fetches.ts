/**
 * Serves the fetches of other replicas: compares their logs, and tracks their progress.
 * - A leader sends all batches to the voters, and committed ones to observers.
 * - A voter that isn't the leader serves only observers, and only up to its own commit index. Such a voter can't tell
 *   whether the observer's log has diverged.
 * @module
 */

import { proposeLeaderChange } from "./announce.ts";
import { advanceCommit } from "./commit.ts";
import { mayBePlaceholder, verifyOwnLog } from "./corruption.ts";
import {
  type Group,
  hasCommittedInTerm,
  type LeaderRole,
  type PendingFetch,
  pendingFetchOf,
  progressOf,
} from "./group.ts";
import { lagsSinceMs, reportedLagMs } from "./lag.ts";
import { checkQuorum, voterLeft } from "./quorum.ts";
import { restartMessage, sendBatches } from "./send-batches.ts";
import { emitEvent, type StepContext, sendToFollower } from "./step-context.ts";
import { deleteFetch, endFetch, rejectFetch, stop } from "./step-down.ts";
import { continueTransfer } from "./transfer.ts";
import type { FollowerMessage, LeaderMessage, NodeId, ReplicaId } from "./types.ts";

type Of<K extends FollowerMessage["kind"]> = Extract<FollowerMessage, { kind: K }>;

/** Answers a fetch. */
export function onFetch(g: Group, fetch: Of<"fetch">, node: NodeId, context: StepContext): void {
  const { role, log } = g;
  const { id, next, before, replica } = fetch;
  const isLeader = role.kind === "leader";
  // rule only-current-voter-serves: an observer takes this commit index for the group's. After a restart it may be far
  // too low, and a new replica would serve its empty log as the whole stream
  const mayServeObservers = g.commitIsCurrent && log.voters.includes(g.self);
  // Observers serve no fetches. Otherwise two of them could fetch from each other and never find a leader.
  const serves = isLeader || (fetch.committedOnly && mayServeObservers);
  if (fetch.term < g.term || role.kind === "stopped" || g.repairing || !serves) {
    rejectFetch(g, node, context);
    return;
  }
  const known = pendingFetchOf(g, node);
  if (known && known.replica !== replica) deleteFetch(g, known.replica, context);
  endFetch(g, replica, node, context);
  if (!isLeader) {
    // rule only-leader-finds-divergence: only the leader may report a divergence. Another voter can merely tell the
    // observer to restart at this log's base (its first checkpoint), which is committed
    if (next < log.base.index) sendToFollower(g, context, node, restartMessage(g, id));
    // rule serve-committed-logs: reject an observer that is past this replica's commit index, because its extra batches
    // might never be committed
    else if (next > log.commit || !log.holds(next, before)) rejectFetch(g, node, context);
    else acceptFetch(g, fetch, node, context);
    return;
  }
  // rule leaving-replica-asks-leader: a `leaving` fetch asks whether the node may delete its replica. If it may not, it
  // gets `notYet`, and fetches again without `leaving`
  if (fetch.leaving && !mayLeave(g, role, replica, context)) {
    sendToFollower(g, context, node, { kind: "notYet", group: g.group });
    checkQuorum(g, role, context);
    return;
  }
  // rule forgetful-leader-stops: the follower's last batch is from this term but missing here, so this leader created
  // it and then lost it. If the leader continued, it would write a different batch with the same index and term
  if (next > log.end && before.term === g.term) {
    stop(g, "stopped: the leader lost data", context);
    return;
  }
  // rule find-contradictions: two different batches with the same index and term mean that one log is corrupt. Treating
  // that as a divergence could discard the good copy
  if (next <= log.end && log.contradicts(next, before)) {
    if (mayBePlaceholder(g, next)) sendToFollower(g, context, node, { kind: "notYet", group: g.group });
    else verifyOwnLog(g, { kind: "follower", node, index: next - 1, otherLogIsValid: false }, context);
    return;
  }
  // rule count-after-check: a replica's progress counts only if its log matches this one
  if (next < log.base.index || next > log.end || !log.holds(next, before)) {
    const { group, term } = g;
    const below = next < log.base.index ? undefined : log.endOfTermAtOrBelow(before.term);
    // The logs can only diverge above the base, because the base is committed.
    const message: LeaderMessage =
      below && below.end > log.base.index
        ? { kind: "diverged", group, term, id, atTerm: below.term, end: below.end }
        : restartMessage(g, id);
    // Clients of the diverged replica may be waiting for the batches that it is about to truncate. Propose a batch of
    // this term: once it is committed, those clients learn that their batches were replaced.
    if (message.kind === "diverged") proposeLeaderChange(g, role, context);
    // rule commits-are-for-followers: a replica whose log differs must not learn the commit index yet
    sendToFollower(g, context, node, message);
    return;
  }
  acceptFetch(g, fetch, node, context);
  progressOf(role, replica).hasLeft = false;
  updateProgress(g, role, replica, Math.min(fetch.durable, next), context);
  checkQuorum(g, role, context);
  advanceCommit(g, role, context);
  continueTransfer(g, role, context);
}

/** A follower made more batches durable. */
export function onAck(g: Group, ack: Of<"ack">, node: NodeId, context: StepContext): void {
  const pending = pendingFetchOf(g, node);
  if (!pending) return;
  while (pending.inFlight[0] && pending.inFlight[0].end <= ack.durable) {
    const { window, bytes } = pending.inFlight[0];
    pending.inFlight.shift();
    pending.inFlightBytes -= bytes;
    context.followers.addInFlight(node, window, -bytes);
  }
  if (ack.durable > pending.durable) g.activeAtMs = context.nowMs;
  pending.durable = Math.min(ack.durable, pending.next);
  pending.credit = ack.credit;
  pending.isUnread = ack.isUnread === true;
  const { role } = g;
  if (role.kind === "leader") {
    updateProgress(g, role, pending.replica, Math.min(ack.durable, pending.next), context);
    advanceCommit(g, role, context);
    continueTransfer(g, role, context);
  }
  sendBatches(g, pending, context);
}

/** A follower ended its fetch, because it moved to a higher term or to another leader. */
export function onUnfetch(g: Group, node: NodeId, context: StepContext): void {
  const found = pendingFetchOf(g, node);
  if (!found) return;
  endFetch(g, found.replica, node, context);
  if (g.role.kind === "leader") voterLeft(g, g.role, found.replica, context);
}

/** The session with a node ended, which also ends that node's fetch. */
export function sessionEnded(g: Group, node: NodeId, context: StepContext): void {
  const found = pendingFetchOf(g, node);
  if (found) deleteFetch(g, found.replica, context);
  if (g.role.kind === "leader") checkQuorum(g, g.role, context);
}

/**
 * Whether a node may delete its replica: the replica is not a voter, and no pending change would make it one. Always
 * false until this leader has committed a batch of its own term, because until then a change by an earlier leader could
 * still be committed.
 */
function mayLeave(g: Group, role: LeaderRole, replica: ReplicaId, context: StepContext): boolean {
  const { log } = g;
  if (!hasCommittedInTerm(g, role)) {
    proposeLeaderChange(g, role, context);
    return false;
  }
  return log.votersAreCommitted && !log.voters.includes(replica) && role.change?.voters.includes(replica) !== true;
}

function acceptFetch(g: Group, fetch: Of<"fetch">, node: NodeId, context: StepContext): void {
  const { group, term, log } = g;
  const { id, replica, next, credit, leaving: isLeaving } = fetch;
  const pending: PendingFetch = {
    replica,
    node,
    id,
    isLeaving,
    acceptedAtMs: context.nowMs,
    initialLag: Math.max(log.commit - next, 0),
    next,
    durable: Math.min(fetch.durable, next),
    credit,
    inFlight: [],
    inFlightBytes: 0,
    reservedBytes: 0,
    reservedIn: "main",
    readBelow: next,
    hasBacklog: false,
    isUnread: false,
    sentCommit: log.commit,
    lagsSinceMs: undefined,
  };
  g.pendingFetches.set(replica, pending);
  context.followers.addFetch(group, node);
  pending.lagsSinceMs = lagsSinceMs(g, context);
  const lagMs = reportedLagMs(pending, context);
  const leads = g.role.kind === "leader";
  const unconfirmedEnd = g.role.kind === "leader" && !g.role.confirmed ? log.end : 0;
  const accepted = { group, term, id, commit: log.commit, lagMs, leads, unconfirmedEnd };
  sendToFollower(g, context, node, { kind: "following", ...accepted });
  sendBatches(g, pending, context);
}

/**
 * Updates the durable end of a replica. If it is lower than before, the replica lost data and doesn't count toward any
 * majority in this term. Once the replica has reached its former end again, the leader starts a new term, in which the
 * replica counts again.
 */
function updateProgress(g: Group, role: LeaderRole, replica: ReplicaId, durable: number, context: StepContext): void {
  const progress = progressOf(role, replica);
  if (durable >= progress.durable) {
    progress.durable = durable;
    // rule recovered-voter-needs-new-term: otherwise the replica would not count for as long as this term lasts
    if (progress.hasLostData) role.needsNewTerm = true;
  } else if (!progress.hasLostData) {
    // rule forgetful-voter-does-not-count: otherwise a commit could rely on batches that the replica no longer has
    progress.hasLostData = true;
    emitEvent(g, context, "a follower lost data");
  }
}
