/**
 * Dispatches a group's inputs, messages and timers to their handlers.
 * @module
 */

import { proposeLeaderChange } from "./announce.ts";
import { onBadBatch, onDisagree, onLogVerified, onRepaired, verifyOwnLog } from "./corruption.ts";
import { awaitsResponse, needLeader, needsLeader, park } from "./dormancy.ts";
import {
  abandonCampaign,
  campaign,
  mayCampaign,
  onStepUp,
  onVoteRequest,
  onVoteResponse,
  tryCampaign,
} from "./election.ts";
import { onAck, onFetch, onUnfetch } from "./fetches.ts";
import { askFirstVotes } from "./first-election.ts";
import {
  appendedAfterLeading,
  awaitsFarNode,
  findLeader,
  followerSynced,
  onBatches,
  onCommit,
  onDiverged,
  onFollowing,
  onHint,
  onLead,
  onLeave,
  onNotLeader,
  onNotYet,
  onRestart,
  retryFetch,
  writeRejected,
} from "./follower.ts";
import { type Group, isOnlyVoter, upstreamOf } from "./group.ts";
import type { GroupInput } from "./inputs.ts";
import { appended, leaderDeadline, leaderSynced, onLeaderTime, rolledBack } from "./leader.ts";
import { onLinearize } from "./reads.ts";
import { baseMoved, onRead } from "./send-batches.ts";
import { electionTimeout, type StepContext, saved } from "./step-context.ts";
import { adoptTerm, stepDown } from "./step-down.ts";
import { onTransfer } from "./transfer.ts";
import type { FollowerMessage, LeaderMessage, NodeId, RaftCall } from "./types.ts";
import { onChange } from "./voters.ts";

/** Handles an input from the driver. */
export function stepInput(g: Group, input: GroupInput, context: StepContext): void {
  const { role } = g;
  switch (input.kind) {
    case "saved":
      saved(g, context);
      return;
    case "appended":
      if (role.kind === "leader" && input.batches[0]?.term === g.term) appended(g, role, input.batches, context);
      else appendedAfterLeading(g, input.batches, context);
      return;
    case "synced":
      if (!g.log.synced(input.generation, input.end)) return;
      if (role.kind === "leader") leaderSynced(g, role, context);
      else followerSynced(g, context);
      return;
    case "rolledBack":
      if (role.kind === "leader") rolledBack(g, role, input.end, context);
      else writeRejected(g, context);
      return;
    case "writeRejected":
      if (input.generation === g.log.generation) writeRejected(g, context);
      return;
    case "read":
      onRead(g, input, context);
      return;
    case "leaderNeeded":
      needLeader(g, context);
      campaignIfOnlyVoter(g, context);
      if (g.role.kind === "leader") proposeLeaderChange(g, g.role, context);
      return;
    case "linearize":
      needLeader(g, context);
      campaignIfOnlyVoter(g, context);
      onLinearize(g, input, context);
      return;
    case "change":
      needLeader(g, context);
      campaignIfOnlyVoter(g, context);
      onChange(g, input.voters, input.force, context);
      return;
    case "transfer":
      onTransfer(g, input.to, context);
      return;
    case "hint":
      onHint(g, input.from, context);
      return;
    case "leave":
    case "stay":
      onLeave(g, input.kind === "leave", context);
      return;
    case "cannotWrite":
      // rule full-disk-ends-leadership: a leader that can't write blocks the group, and another voter may have space
      stepDown(g, "stepped down: cannot write", context);
      return;
    case "baseMoved":
      g.log.moveBase(input.index, input.before);
      baseMoved(g, context);
      return;
    case "corruptionFound":
      verifyOwnLog(g, { kind: "self" }, context);
      return;
    case "logVerified":
      onLogVerified(g, input.badAt, context);
      return;
    case "repaired":
      onRepaired(g, input, context);
      return;
  }
}

/** Handles a message from a follower. */
export function stepFollowerMessage(
  g: Group,
  message: Exclude<FollowerMessage, { kind: "heartbeatResponse" }>,
  node: NodeId,
  context: StepContext,
): void {
  if (message.kind === "fetch") campaignIfOnlyVoter(g, context);
  if (message.term > g.term) adoptTerm(g, message.term, context);
  // A fetch of an older term gets a response, from which its sender learns the current term.
  if (message.term !== g.term && message.kind !== "fetch") return;
  switch (message.kind) {
    case "fetch":
      onFetch(g, message, node, context);
      return;
    case "ack":
      onAck(g, message, node, context);
      return;
    case "unfetch":
      onUnfetch(g, node, context);
      return;
    case "badBatch":
      onBadBatch(g, message.index, node, context);
      return;
  }
}

/** Handles a message from the upstream: the node from which this replica fetches, usually the leader. */
export function stepLeaderMessage(
  g: Group,
  message: Exclude<LeaderMessage, { kind: "heartbeat" }>,
  node: NodeId,
  context: StepContext,
): void {
  if (message.kind === "notYet" || message.kind === "gone") {
    onNotYet(g, node, context);
    return;
  }
  if (message.kind === "notLeader") {
    onNotLeader(g, message, node, context);
    return;
  }
  if (message.term > g.term) adoptTerm(g, message.term, context);
  const upstream = upstreamOf(g);
  if (!upstream || message.term !== g.term) return;
  // rule first-vote-is-spent: otherwise a first voter that was restored from before the creation would win term 1 again
  upstream.carriesVote = false;
  switch (message.kind) {
    case "following":
      onFollowing(g, upstream, message, context);
      return;
    case "batches":
      onBatches(g, upstream, message, context);
      return;
    case "commit":
      onCommit(g, upstream, message, context);
      return;
    case "diverged":
      onDiverged(g, upstream, message, context);
      return;
    case "restart":
      onRestart(g, upstream, message, context);
      return;
    case "disagree":
      if (upstream.node === node) onDisagree(g, upstream, message.index, context);
      return;
  }
}

/** Handles a call: a message, such as a vote request, that is sent outside replication sessions. */
export function stepCall(g: Group, call: RaftCall, context: StepContext): void {
  g.activeAtMs = context.nowMs;
  switch (call.kind) {
    case "vote":
      campaignIfOnlyVoter(g, context);
      onVoteRequest(g, call, context);
      return;
    case "voted":
      onVoteResponse(g, call, context);
      return;
    case "lead":
      onLead(g, call, context);
      return;
    case "stepUp":
      onStepUp(g, call, context);
      return;
    case "outdated":
      if (call.to === g.self) adoptTerm(g, call.term, context);
      return;
  }
}

/** Runs the timers that are due. */
export function stepTime(g: Group, context: StepContext): void {
  const { role } = g;
  const { nowMs } = context;
  const upstream = upstreamOf(g);
  if (upstream && upstream.retryAtMs > 0 && nowMs >= upstream.retryAtMs) retryFetch(g, context);
  switch (role.kind) {
    case "follower":
      if (nowMs < role.campaignAtMs) return;
      if (awaitsFarNode(g, context)) role.campaignAtMs = nowMs + electionTimeout(context);
      else if (!needsLeader(g, context)) park(g, context);
      else if (mayCampaign(g)) tryCampaign(g, context);
      else if (awaitsResponse(g, context)) role.campaignAtMs = nowMs + electionTimeout(context);
      else findLeader(g, context);
      return;
    case "prospective":
    case "candidate":
      if (role.kind === "prospective" && nowMs >= role.countsUntilMs) role.countsUntilMs = Number.POSITIVE_INFINITY;
      if (role.kind === "candidate" && role.first) askFirstVotes(g, role.first, context);
      if (nowMs < role.retryAtMs) return;
      if (!needsLeader(g, context)) park(g, context);
      else if (mayCampaign(g)) tryCampaign(g, context);
      else abandonCampaign(g, context);
      return;
    case "leader":
      onLeaderTime(g, role, context);
      return;
    case "stopped":
      return;
  }
}

/** Returns when `stepTime()` is due next. */
export function deadlineOf(g: Group, electionMaxMs: number): number {
  const { role } = g;
  const refetchAtMs = upstreamOf(g)?.retryAtMs || Number.POSITIVE_INFINITY;
  switch (role.kind) {
    case "follower":
      return Math.min(role.campaignAtMs, refetchAtMs);
    case "prospective":
      return Math.min(role.countsUntilMs, role.retryAtMs, refetchAtMs);
    case "candidate":
      return Math.min(role.retryAtMs, role.first?.askAtMs ?? Number.POSITIVE_INFINITY);
    case "leader":
      return leaderDeadline(role, electionMaxMs);
    case "stopped":
      return Number.POSITIVE_INFINITY;
  }
}

/**
 * A sole voter campaigns only when a leader is needed, so a node with thousands of idle groups writes nothing at
 * startup.
 */
function campaignIfOnlyVoter(g: Group, context: StepContext): void {
  if (g.role.kind === "follower" && isOnlyVoter(g) && mayCampaign(g)) campaign(g, context);
}
