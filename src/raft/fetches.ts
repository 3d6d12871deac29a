/**
 * Serves the fetches of other replicas: compares their logs, sends batches, and tracks their progress.
 * - A leader sends all batches to the voters, and committed ones to observers.
 * - A voter that isn't the leader serves only observers, and only up to its own commit index. Such a voter can't tell
 *   whether the observer's log has diverged.
 * @module
 */
import { advanceCommit } from "./commit.ts";
import { verifyOwnLog } from "./corruption.ts";
import {
  type Group,
  hasCommittedInTerm,
  type LeaderRole,
  type PendingFetch,
  type Progress,
  type WindowName,
} from "./group.ts";
import type { GroupInput } from "./inputs.ts";
import { commitMessage, lagsSinceMs, reportedLagMs } from "./lag.ts";
import { checkQuorum, continueTransfer, proposeLeaderChange, voterLeft } from "./leader.ts";
import { emitEvent, type StepContext, sendToFollower } from "./step-context.ts";
import { rejectFetch, releaseInFlight, stop } from "./step-down.ts";
import type { FollowerMessage, LeaderMessage, NodeId, ReplicaId } from "./types.ts";

type Of<K extends FollowerMessage["kind"]> = Extract<FollowerMessage, { kind: K }>;

/** Answers a fetch. */
export function onFetch(g: Group, fetch: Of<"fetch">, node: NodeId, context: StepContext): void {
  const { role, log } = g;
  const { id, next, before, replica } = fetch;
  const isLeader = role.kind === "leader";
  // Observers serve no fetches. Otherwise two of them could fetch from each other and never find a leader.
  const serves = isLeader || (fetch.committedOnly && log.voters.includes(g.self));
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
    verifyOwnLog(g, { kind: "follower", node, index: next - 1, otherLogIsValid: false }, context);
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
  pending.durable = Math.min(ack.durable, pending.next);
  pending.credit = ack.credit;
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
 * Sends the batches that the driver read for a follower. The read returns no batches if they were truncated or trimmed
 * in the meantime.
 */
export function onRead(g: Group, read: Extract<GroupInput, { kind: "read" }>, context: StepContext): void {
  const { to, id, generation, batches } = read;
  const pending = g.pendingFetches.get(to);
  if (!pending || pending.id !== id) return;
  const window = pending.reservedIn;
  context.followers.addInFlight(pending.node, window, -pending.reservedBytes);
  pending.reservedBytes = 0;
  if (pending.next < g.log.base.index) {
    sendToFollower(g, context, pending.node, restartMessage(g, id));
    return;
  }
  if (generation !== g.log.generation) {
    // The log was truncated after the read began, so the batches that were read may be outdated. Read again.
    sendBatches(g, pending, context);
    return;
  }
  const [first] = batches;
  const last = batches.at(-1);
  if (!first || !last || first.index !== pending.next || last.index >= sendLimitOf(g, to)) return;
  const bytes = batches.reduce((sum, batch) => sum + batch.bytes.length, 0);
  pending.hasBacklog = last.index + 1 < pending.readBelow || bytes > context.settings.messageMaxBytes;
  if (pending.hasBacklog && window === "reserve") {
    sendBatches(g, pending, context);
    return;
  }
  pending.next = last.index + 1;
  if (g.role.kind === "leader") g.role.sentEnd = Math.max(g.role.sentEnd, pending.next);
  pending.inFlight.push({ end: pending.next, bytes, window });
  pending.inFlightBytes += bytes;
  context.followers.addInFlight(pending.node, window, bytes);
  pending.sentCommit = g.log.commit;
  const { group, term, log } = g;
  sendToFollower(g, context, pending.node, { kind: "batches", group, term, id, commit: log.commit, batches });
  sendBatches(g, pending, context);
}

/** The log was trimmed. Followers that still need the trimmed batches restart from the new base. */
export function baseMoved(g: Group, context: StepContext): void {
  for (const { node, id, next, reservedBytes } of g.pendingFetches.values()) {
    if (next >= g.log.base.index || reservedBytes > 0) continue;
    sendToFollower(g, context, node, restartMessage(g, id));
  }
}

/** Resumes sending for a group that was waiting for space in the node's flow-control window. */
export function resumeSending(g: Group, node: NodeId, window: WindowName, context: StepContext): void {
  const found = pendingFetchOf(g, node);
  if (found && canSend(g, found) && (window === "main" || !found.hasBacklog)) readBatches(g, found, window, context);
}

/** Sends new batches to all followers. */
export function sendBatchesToAll(g: Group, context: StepContext): void {
  for (const pending of g.pendingFetches.values()) sendBatches(g, pending, context);
}

/** Sends a new commit index to all followers. */
export function sendCommitToAll(g: Group, context: StepContext): void {
  const { log } = g;
  for (const pending of g.pendingFetches.values()) {
    // Batches carry the commit index, too. It is also sent separately, because large batches take longer to arrive.
    if (pending.sentCommit < log.commit) {
      pending.sentCommit = log.commit;
      sendToFollower(g, context, pending.node, commitMessage(g, pending, context));
    }
    sendBatches(g, pending, context);
  }
}

/** Returns the leader's view of a replica. Creates it if necessary. */
export function progressOf(role: LeaderRole, replica: ReplicaId): Progress {
  const known = role.progress.get(replica);
  if (known) return known;
  const progress = { durable: 0, ackedHeartbeat: 0, hasLostData: false, hasLeft: false };
  role.progress.set(replica, progress);
  return progress;
}

/** Returns the pending fetch of a node. A node has at most one replica of a group. */
export function pendingFetchOf(g: Group, node: NodeId): PendingFetch | undefined {
  for (const pending of g.pendingFetches.values()) if (pending.node === node) return pending;
  return undefined;
}

/** Ends a node's fetch without notifying that node. */
export function endFetchOf(g: Group, node: NodeId, context: StepContext): void {
  const found = pendingFetchOf(g, node);
  if (!found) return;
  endFetch(g, found.replica, node, context);
  if (g.role.kind === "leader") checkQuorum(g, g.role, context);
}

function restartMessage({ group, term, log: { base } }: Group, id: number): LeaderMessage {
  return { kind: "restart", group, term, id, base: base.index, before: base.before };
}

function endFetch(g: Group, replica: ReplicaId, node: NodeId, context: StepContext): void {
  deleteFetch(g, replica, context);
  context.followers.removeFetch(g.group, node);
}

/**
 * Deletes a pending fetch. A leader also drops an observer's progress, because there may be any number of observers.
 */
function deleteFetch(g: Group, replica: ReplicaId, context: StepContext): void {
  const pending = g.pendingFetches.get(replica);
  if (pending) releaseInFlight(pending, context);
  g.pendingFetches.delete(replica);
  if (g.role.kind === "leader" && !g.log.voters.includes(replica)) g.role.progress.delete(replica);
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
    next,
    durable: Math.min(fetch.durable, next),
    credit,
    inFlight: [],
    inFlightBytes: 0,
    reservedBytes: 0,
    reservedIn: "main",
    readBelow: next,
    hasBacklog: false,
    sentCommit: log.commit,
    lagsSinceMs: undefined,
  };
  g.pendingFetches.set(replica, pending);
  context.followers.addFetch(group, node);
  pending.lagsSinceMs = lagsSinceMs(g, context);
  const lagMs = reportedLagMs(pending, context);
  const leads = g.role.kind === "leader";
  sendToFollower(g, context, node, { kind: "following", group, term, id, commit: log.commit, lagMs, leads });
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

/** Returns the index below which batches may be sent to a replica. */
function sendLimitOf(g: Group, replica: ReplicaId): number {
  // rule new-voter-gets-all: a new voter's acknowledgement may be needed to commit the very batch that adds it
  const getsAll = g.role.kind === "leader" && g.log.voters.includes(replica);
  return getsAll ? g.log.end : g.log.commit;
}

/** Reads the next batches for a follower, if the flow-control windows of the group and the node allow it. */
function sendBatches(g: Group, pending: PendingFetch, context: StepContext): void {
  if (!canSend(g, pending)) return;
  const { followers } = context;
  const { node, inFlight, hasBacklog } = pending;
  const isBusy = inFlight.length > 0;
  if (followers.mayRead(g.group, node, "main", isBusy)) readBatches(g, pending, "main", context);
  // On a slow link, large batches can fill the main window for minutes.
  else if (!hasBacklog && followers.mayRead(g.group, node, "reserve", isBusy))
    readBatches(g, pending, "reserve", context);
}

function canSend(g: Group, { replica, reservedBytes, next, credit, inFlight, inFlightBytes }: PendingFetch): boolean {
  if (reservedBytes > 0 || next >= sendLimitOf(g, replica) || next < g.log.base.index) return false;
  // rule one-batch-without-credit: one batch may always be in flight, because a batch may be larger than the window
  return inFlight.length === 0 || inFlightBytes < credit;
}

function readBatches(g: Group, pending: PendingFetch, window: WindowName, context: StepContext): void {
  const { group, log } = g;
  const { replica: to, id, node, next: from, credit, inFlightBytes } = pending;
  const { creditBytes, messageMaxBytes } = context.settings;
  const maxBytes = Math.max(1, Math.min(credit - inFlightBytes, messageMaxBytes));
  // A single batch may exceed `maxBytes`. Reserving the group's whole window limits how many oversized reads can run at
  // once.
  pending.reservedBytes = Math.max(maxBytes, creditBytes);
  pending.reservedIn = window;
  context.followers.addInFlight(node, window, pending.reservedBytes);
  const below = sendLimitOf(g, to);
  pending.readBelow = below;
  context.effect({ kind: "read", group, to, id, generation: log.generation, from, below, maxBytes });
}
