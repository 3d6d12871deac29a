/**
 * Follows another replica, the *upstream*: sends fetches, and applies the responses to this replica's log.
 * - Responses to older fetches are ignored.
 * - Only the leader of the term can make a follower truncate its log.
 * @module
 */

import { assert, present } from "../base/assert.ts";
import { BatchKind } from "../model/batch.ts";
import { commitTo } from "./commit.ts";
import { foundBadBatch, mayBePlaceholder } from "./corruption.ts";
import { isOnDemand, unpark } from "./dormancy.ts";
import { type Group, isLeaderOn, isUnanswered, type Upstream, upstreamOf } from "./group.ts";
import { startLag, updateLag, upstreamLags } from "./lag.ts";
import { rankHash } from "./rank-hash.ts";
import {
  earlyElectionDelay,
  electionTimeout,
  emitEvent,
  type StepContext,
  save,
  sendCall,
  sendToLeader,
} from "./step-context.ts";
import { adoptTerm, rejectAllFetches, stop, unfetch } from "./step-down.ts";
import {
  type Batch,
  type BatchInfo,
  type LeaderMessage,
  type NodeId,
  nodeOf,
  type PreviousBatch,
  type RaftCall,
  type ReplicaId,
} from "./types.ts";

type Of<K extends LeaderMessage["kind"]> = Extract<LeaderMessage, { kind: K }>;

/** Starts to follow another replica. */
export function fetchFrom(g: Group, from: ReplicaId, context: StepContext, { carriesVote = false } = {}): void {
  const { role } = g;
  const node = nodeOf(from);
  if ((role.kind !== "follower" && role.kind !== "prospective") || node === nodeOf(g.self)) return;
  if (role.upstream?.node === node || g.repairing) return;
  // The session may never open.
  if (isOnDemand(g, context)) unpark(g, context.nowMs + electionTimeout(context));
  unfetch(g, context);
  role.upstream = {
    node,
    replica: from,
    id: 0,
    requiresLeader: false,
    isAccepted: false,
    isLeaving: false,
    carriesVote,
    matched: 0,
    reportedCommit: 0,
    initialCommit: 0,
    behind: undefined,
    leads: false,
    lagsSinceMs: undefined,
    reportsLag: false,
    restartAt: undefined,
    ownLogIsValid: false,
    fetchedAtMs: 0,
    fetchedDurable: 0,
    retryAtMs: 0,
    waitsForInstall: false,
  };
  if (context.upstreams.follow(g.group, node)) sendFetch(g, role.upstream, context);
}

/** A new leader announces itself. */
export function onLead(g: Group, call: Extract<RaftCall, { kind: "lead" }>, context: StepContext): void {
  // The leader doesn't know the name of a new replica, and a dormant one doesn't look for the leader.
  const isMeant = isOnDemand(g, context) ? nodeOf(call.to) === nodeOf(g.self) : call.to === g.self;
  if (!isMeant || g.role.kind === "stopped") return;
  if (call.term < g.term) {
    sendCall(g, context, { kind: "outdated", group: g.group, term: g.term, from: g.self, to: call.from });
    return;
  }
  adoptTerm(g, call.term, context);
  if (g.role.kind === "leader") {
    if (call.from !== g.self) stop(g, "stopped: two leaders of a term", context);
    return;
  }
  g.leaderHint = call.from;
  if (g.role.kind === "candidate") {
    g.role = { kind: "follower", upstream: undefined, campaignAtMs: context.nowMs + electionTimeout(context) };
  }
  const upstream = upstreamOf(g);
  // A leader repeats `lead` only until it receives the fetch. So if `lead` arrives long after the fetch was sent, the
  // fetch was lost.
  if (upstream?.node !== nodeOf(call.from)) fetchFrom(g, call.from, context);
  else if (context.nowMs >= upstream.fetchedAtMs + context.settings.electionMinMs && !awaitsFarNode(g, context)) {
    retryFetch(g, context);
  }
}

/**
 * Handles a hint about which replica to follow. Ignored by a replica that has a useful upstream. A voter uses the hint
 * only while it requests pre-votes. It may need the hint then, because the voters in its log may have been replaced.
 */
export function onHint(g: Group, from: ReplicaId, context: StepContext): void {
  const upstream = upstreamOf(g);
  if (upstream && isUseful(g, upstream, context)) return;
  if (g.log.voters.includes(g.self) && g.role.kind !== "prospective") return;
  fetchFrom(g, from, context);
}

/** Whether a replica should stay with its upstream. A change costs a round trip, and the batches that are under way. */
function isUseful(g: Group, upstream: Upstream, { nowMs, settings }: StepContext): boolean {
  if (upstream.restartAt !== undefined || isUnanswered(upstream)) return true;
  if (!upstream.isAccepted) return false;
  const isCatchingUp = upstream.behind !== undefined && nowMs > upstream.behind.currentAtMs + settings.electionMinMs;
  return isCatchingUp || upstream.leads || isLeaderOn(g, upstream.node);
}

/** Whether the replica's fetch may still be on its way to or from a far node. If not, the session will time out. */
export function awaitsFarNode(g: Group, context: StepContext): boolean {
  const upstream = upstreamOf(g);
  // A first voter that is still starting seems far, and holds one fetch after another without a timeout of the session.
  if (upstream === undefined || upstream.carriesVote) return false;
  return isUnanswered(upstream) && (context.upstreams.slackMs(upstream.node) ?? 0) > 0;
}

/**
 * Asks the leader whether this node may delete the replica, or withdraws the request. Any later fetch also withdraws
 * the request.
 */
export function onLeave(g: Group, isLeaving: boolean, context: StepContext): void {
  const upstream = upstreamOf(g);
  if (!upstream || upstream.isLeaving === isLeaving) return;
  if (!isLeaving) retryFetch(g, context);
  else if (upstream.isAccepted && upstream.restartAt === undefined) sendFetch(g, upstream, context, { isLeaving });
}

/** The session to a node is open: sends the fetch that waited for it. */
export function sessionOpened(g: Group, node: NodeId, context: StepContext): void {
  const upstream = upstreamOf(g);
  if (upstream?.node === node) sendFetch(g, upstream, context);
}

/**
 * The session to a node broke. It is reopened at once, so that a leader that is still running is reached again before
 * the election timeout.
 */
export function sessionClosed(g: Group, node: NodeId): void {
  const upstream = upstreamOf(g);
  if (upstream?.node !== node) return;
  upstream.id = 0;
  upstream.isAccepted = false;
  upstream.restartAt = undefined;
}

/**
 * The upstream is silent, or no longer leads. Campaigns after `delayMs`, plus a delay that differs between the voters
 * (see `rank`), so that votes are seldom split.
 */
export function upstreamLost(g: Group, delayMs: number, context: StepContext): void {
  const { role } = g;
  if (role.kind !== "follower" && role.kind !== "prospective") return;
  if (!role.upstream) return;
  const lost = g.leaderHint;
  // The voters that were near the leader go first.
  const farMs = Math.min(context.upstreams.slackMs(role.upstream.node) ?? 0, context.settings.electionMinMs);
  unfetch(g, context);
  g.leaderHint = null;
  emitEvent(g, context, "lost its leader");
  if (role.kind === "follower")
    role.campaignAtMs = context.nowMs + delayMs + farMs + rank(g, lost) * context.settings.rankMs;
}

/**
 * No leader was found in time. This replica isn't allowed to campaign, so it fetches from the hinted leader, or else
 * from the next voter, which may know the leader. The voters are asked in round-robin order, because several of them
 * may name the same unreachable leader.
 */
export function findLeader(g: Group, context: StepContext): void {
  if (g.role.kind !== "follower") return;
  g.role.campaignAtMs = context.nowMs + electionTimeout(context);
  const isHintTried = g.leaderHint === null || isLeaderOn(g, upstreamOf(g)?.node);
  const next = isHintTried ? nextVoter(g, context) : g.leaderHint;
  unfetch(g, context);
  g.leaderHint = null;
  if (next) fetchFrom(g, next, context);
}

function nextVoter(g: Group, context: StepContext): ReplicaId | undefined {
  const others = g.log.voters.filter((voter) => nodeOf(voter) !== nodeOf(g.self));
  const at = others.indexOf(g.askedVoter ?? "");
  g.askedVoter = others[(at < 0 ? Math.floor(context.random() * others.length) : at + 1) % others.length];
  return g.askedVoter;
}

/** Sends the fetch again. */
export function retryFetch(g: Group, context: StepContext): void {
  const upstream = upstreamOf(g);
  if (!upstream) return;
  upstream.retryAtMs = 0;
  upstream.waitsForInstall = false;
  // If the session isn't open yet, the fetch is sent when it opens.
  if (context.upstreams.follow(g.group, upstream.node)) sendFetch(g, upstream, context);
}

/** The fetch is accepted: all of this log matches the upstream's log. */
export function onFollowing(g: Group, upstream: Upstream, message: Of<"following">, context: StepContext): void {
  // rule follow-newest-fetch: a response to an earlier fetch doesn't prove that this log matches now
  if (upstream.id !== message.id) return;
  upstream.isAccepted = true;
  if (upstream.requiresLeader) g.leaderHint = upstream.replica;
  upstream.leads = message.leads ?? false;
  upstream.ownLogIsValid = false;
  upstream.matched = upstream.restartAt ?? g.log.end;
  upstream.reportedCommit = 0;
  upstream.initialCommit = Math.max(message.commit, message.unconfirmedEnd ?? 0);
  g.role = { kind: "follower", upstream, campaignAtMs: Number.POSITIVE_INFINITY };
  emitEvent(g, context, isLeaderOn(g, upstream.node) ? "follows" : "follows a replica that does not lead");
  upstreamLags(upstream, message.lagMs, context);
  startLag(upstream, message.commit, context);
  updateCommit(g, upstream, message.commit, context);
  // Acknowledge any batches that were synced after the fetch was sent: the leader may need that acknowledgement to
  // commit them.
  if (g.log.durable > upstream.fetchedDurable) acknowledge(g, upstream, context);
}

/** Appends the upstream's batches. */
export function onBatches(g: Group, upstream: Upstream, message: Of<"batches">, context: StepContext): void {
  // rule batches-of-newest-fetch: batches that were sent for an earlier fetch may not continue this log
  if (!upstream.isAccepted || upstream.id !== message.id) return;
  const { batches } = message;
  const [first] = batches;
  if (first && upstream.restartAt !== undefined) {
    installCheckpoint(g, first, upstream, context);
    return;
  }
  if (first && first.index !== g.log.end) {
    // The batches don't continue this log, so the peer made a mistake. Fetch again.
    restartFetchLater(g, upstream, context);
    return;
  }
  for (const batch of batches) g.log.append(batch);
  // A replica that becomes a voter keeps its fetch, so the leader never announces itself to it.
  if (g.leaderHint === null && upstream.leads && g.log.voters.includes(g.self)) g.leaderHint = upstream.replica;
  g.activeAtMs = context.nowMs;
  if (first) context.effect({ kind: "write", group: g.group, generation: g.log.generation, batches });
  upstream.matched = g.log.end;
  updateCommit(g, upstream, message.commit, context);
  if (message.bad === undefined) return;
  if (mayBePlaceholder(g, g.log.end)) restartFetchLater(g, upstream, context);
  else foundBadBatch(g, upstream, message.bad, context);
}

/** The upstream reported its commit index. */
export function onCommit(g: Group, upstream: Upstream, { commit, lagMs }: Of<"commit">, context: StepContext): void {
  // rule commit-after-answer: until the fetch is accepted, this log may have batches that the leader doesn't have
  if (upstream.isAccepted) updateCommit(g, upstream, commit, context);
  // Last, because an upstream that is up to date again doesn't make this replica so before it has the new batches.
  upstreamLags(upstream, lagMs, context);
}

/**
 * This log differs from the leader's. Truncates this log to the smaller of two indexes: the end that the leader
 * reports, and the end of this log's last term at or below `atTerm`. Committed batches are never truncated. (KIP-595
 * does the same in `truncateToEndOffset`.)
 */
export function onDiverged(g: Group, upstream: Upstream, message: Of<"diverged">, context: StepContext): void {
  if (upstream.id !== message.id) return;
  emitEvent(g, context, "diverged");
  const ownTerm = g.log.endOfTermAtOrBelow(message.atTerm);
  // rule truncate-to-common-end: truncating more could drop committed batches, and truncating less would keep batches
  // that the leader lacks
  const end = Math.min(message.end, ownTerm?.end ?? g.log.base.index);
  // rule keep-committed: committed batches must never be lost, and truncating nothing would repeat this fetch forever
  if (end < Math.max(g.log.commit, g.recordedCommit) || end >= g.log.end) {
    stop(g, "stopped: asked to truncate committed batches", context);
    return;
  }
  // The votes were for the longer log.
  if (g.role.kind === "prospective") g.role.votes = undefined;
  g.log.truncate(end);
  emitEvent(g, context, "truncated its log");
  truncateStoredLog(g, context);
  sendFetch(g, upstream, context);
}

/**
 * The leader's log starts after the last batch that the two logs have in common, so this log is replaced by the
 * leader's first checkpoint.
 */
export function onRestart(g: Group, upstream: Upstream, message: Of<"restart">, context: StepContext): void {
  if (upstream.id !== message.id) return;
  emitEvent(g, context, "must restart at a checkpoint");
  // rule restart-keeps-committed: replacing the log would discard the batches committed after that checkpoint
  if (message.base + 1 < Math.max(g.log.commit, g.recordedCommit)) {
    stop(g, "stopped: asked to truncate committed batches", context);
    return;
  }
  // Requests only the checkpoint: the window of 1 byte allows a single batch. The next fetch is sent once the
  // checkpoint is installed.
  sendFetch(g, upstream, context, { restart: { next: message.base, before: message.before, credit: 1 } });
}

/** The upstream is no longer the leader. */
export function onNotLeader(g: Group, message: Of<"notLeader">, from: NodeId, context: StepContext): void {
  // Adopting a higher term ends the fetch, so identify the sender first.
  const isUpstream = upstreamOf(g)?.node === from;
  adoptTerm(g, message.term, context);
  if (!isUpstream || message.term < g.term) return;
  // The leader itself said that it stepped down, so there is no need to wait for the election timeout.
  upstreamLost(g, earlyElectionDelay(context), context);
  if (message.leader !== null) fetchFrom(g, message.leader, context);
}

/** The other node can't serve the fetch now, for example because it hasn't opened the group. Fetches again later. */
export function onNotYet(g: Group, from: NodeId, context: StepContext): void {
  const upstream = upstreamOf(g);
  if (upstream?.node === from) scheduleRetry(upstream, context);
}

/**
 * Called when the log has appended batches that this replica proposed before it stepped down. Fetches again, because
 * the latest fetch reported a shorter log.
 */
export function appendedAfterLeading(g: Group, batches: readonly BatchInfo[], context: StepContext): void {
  for (const batch of batches) g.log.append(batch);
  const upstream = upstreamOf(g);
  if (upstream && upstream.id > 0) sendFetch(g, upstream, context);
}

/** More batches are durable: reports them to the upstream. */
export function followerSynced(g: Group, context: StepContext): void {
  const upstream = upstreamOf(g);
  if (upstream?.waitsForInstall) retryFetch(g, context);
  if (!upstream?.isAccepted) return;
  updateCommit(g, upstream, 0, context);
  acknowledge(g, upstream, context);
}

function acknowledge(g: Group, upstream: Upstream, context: StepContext): void {
  sendToLeader(g, context, upstream.node, {
    kind: "ack",
    group: g.group,
    term: g.term,
    // rule acknowledge-only-synced: otherwise the leader could commit batches that a power failure would erase here
    durable: g.log.durable,
    credit: context.upstreams.creditBytes(upstream.node),
  });
}

/**
 * The log rejected a write, usually because the disk is full. Discards the batches that aren't durable, and fetches
 * them again later.
 */
export function writeRejected(g: Group, context: StepContext): void {
  const { log } = g;
  g.rejectedAt = log.durable;
  if (log.durable > log.base.index) {
    log.truncate(log.durable);
    // Some of the discarded batches may have been written, so truncate the stored log too.
    truncateStoredLog(g, context);
  }
  const upstream = upstreamOf(g);
  if (upstream && upstream.id > 0) restartFetchLater(g, upstream, context);
}

/**
 * Fetches again later. Further responses to the current fetch are ignored, because their batches no longer continue
 * this log.
 */
function restartFetchLater(g: Group, upstream: Upstream, context: StepContext): void {
  g.lastFetchId += 1;
  upstream.id = g.lastFetchId;
  upstream.isAccepted = false;
  scheduleRetry(upstream, context);
}

function scheduleRetry(upstream: Upstream, context: StepContext): void {
  upstream.retryAtMs = context.nowMs + context.settings.heartbeatMs;
}

interface FetchOptions {
  /** Fetches the checkpoint that will replace this log. `credit` is the flow-control window. */
  readonly restart?: { readonly next: number; readonly before: PreviousBatch; readonly credit: number };
  readonly isLeaving?: boolean;
}

function sendFetch(
  g: Group,
  upstream: Upstream,
  context: StepContext,
  { restart, isLeaving = false }: FetchOptions = {},
): void {
  const { group, term, self, log, role } = g;
  if (log.durable <= log.base.index) {
    // The checkpoint that replaces this log isn't durable yet, so there is no end to report.
    upstream.waitsForInstall = true;
    scheduleRetry(upstream, context);
    return;
  }
  const { next, before, credit } = restart ?? {
    next: log.end,
    before: log.before,
    // After a full disk rejected a batch, request a single batch to find out whether there is space again.
    credit: log.durable > g.rejectedAt ? context.settings.creditBytes : 1,
  };
  g.lastFetchId += 1;
  upstream.id = g.lastFetchId;
  upstream.isAccepted = false;
  upstream.restartAt = restart?.next;
  upstream.fetchedAtMs = context.nowMs;
  upstream.fetchedDurable = log.durable;
  upstream.retryAtMs = 0;
  upstream.requiresLeader = log.voters.includes(self) || isLeaving;
  upstream.isLeaving = isLeaving;
  const committedOnly = !upstream.requiresLeader;
  if (committedOnly) rejectAllFetches(g, context);
  sendToLeader(g, context, upstream.node, {
    kind: "fetch",
    group,
    term,
    id: upstream.id,
    replica: self,
    next,
    before,
    durable: log.durable,
    credit,
    committedOnly,
    leaving: isLeaving,
    voted: upstream.carriesVote,
  });
  // If the fetch isn't accepted in time, the replica looks for another leader.
  if (role.kind === "follower")
    role.campaignAtMs = Math.min(role.campaignAtMs, context.nowMs + electionTimeout(context));
}

/** Truncates the stored log to the end of the log in memory. This may restore an earlier set of voters. */
function truncateStoredLog({ group, log }: Group, context: StepContext): void {
  context.effect({ kind: "truncate", group, index: log.end, voters: log.storedVoters });
}

/** Replaces the log with the requested checkpoint. `g.floor` records where the discarded log ended. */
function installCheckpoint(g: Group, checkpoint: Batch, upstream: Upstream, context: StepContext): void {
  const { log } = g;
  assert(
    checkpoint.index === upstream.restartAt && checkpoint.kind === BatchKind.checkpoint,
    "a log begins with the requested checkpoint",
  );
  present(checkpoint.voters, "a checkpoint has voters");
  upstream.restartAt = undefined;
  const { term, end } = log.last;
  if (term > g.floor.term || (term === g.floor.term && end - 1 > g.floor.index)) g.floor = { term, index: end - 1 };
  save(g, context);
  // The discarded batches can't be sent any more, so the replicas that fetch from this one need another upstream.
  rejectAllFetches(g, context);
  log.restart(checkpoint);
  emitEvent(g, context, "restarted at a checkpoint");
  context.effect({ kind: "install", group: g.group, generation: log.generation, checkpoint });
  restartFetchLater(g, upstream, context);
  upstream.waitsForInstall = true;
}

/**
 * Raises the commit index to the smallest of three values: the commit index that the upstream reported, the end of the
 * batches known to match the upstream's, and this log's durable end.
 */
function updateCommit(g: Group, upstream: Upstream, reported: number, context: StepContext): void {
  // Remember the reported commit index, because it may arrive before the batches that it covers.
  upstream.reportedCommit = Math.max(upstream.reportedCommit, reported);
  // rule commit-only-matched: batches beyond `matched` may differ from the ones that the leader committed
  const commit = Math.min(upstream.reportedCommit, upstream.matched, g.log.durable);
  updateLag(upstream, Math.max(commit, g.log.commit), context);
  if (upstream.restartAt !== undefined) return;
  if (Math.max(commit, g.log.commit) >= Math.max(upstream.initialCommit, g.log.reportedEnd)) g.commitIsCurrent = true;
  if (commit > g.log.commit) commitTo(g, commit, context);
}

/**
 * Returns this replica's rank among the voters that remain after the leader is lost. Rank 0 campaigns first: the higher
 * the number, the longer a replica waits before it campaigns, so that votes are seldom split. Ranks depend on a hash of
 * group and replica, so the groups of a dead node get leaders on different nodes.
 */
export function rank(g: Group, lost: ReplicaId | null): number {
  const own = rankHash(g.group, g.self);
  const others = g.log.voters.filter((voter) => voter !== lost && voter !== g.self);
  return others.filter((voter) => rankHash(g.group, voter) < own).length;
}
