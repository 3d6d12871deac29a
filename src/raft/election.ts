/**
 * Elections: pre-votes, votes, and the conditions for a campaign. See section 5.2 of the Raft paper (Ongaro and
 * Ousterhout 2014), and sections 4.2.3 and 9.6 of Ongaro's thesis.
 * @module
 */

import { metaGroup } from "../model/stream-name.ts";
import { isOnDemand, needLeader, unpark } from "./dormancy.ts";
import type { RaftEvent } from "./effects.ts";
import { findLeader, onHint } from "./follower.ts";
import { type Group, isCampaigning, isLeaderOn, isMajority, upstreamOf } from "./group.ts";
import { becomeLeader } from "./leader.ts";
import { rankHash } from "./rank-hash.ts";
import { between, electionTimeout, emitEvent, type StepContext, save, sendCall } from "./step-context.ts";
import { adoptTerm, raiseTerm, unfetch } from "./step-down.ts";
import { endsBefore, type LogEnd, nodeOf, type RaftCall, type ReplicaId } from "./types.ts";

type VoteRequest = Extract<RaftCall, { kind: "vote" }>;
type VoteResponse = Extract<RaftCall, { kind: "voted" }>;

/**
 * Number of heartbeat intervals after which a pending pre-vote stops counting toward `campaigningMaxGroups`, and so
 * stops blocking other groups' campaigns. Responses that arrive later are still valid.
 */
const responseHeartbeats = 5;
/** The share of `campaigningMaxGroups` for idle groups. The rest is for those whose leader a request waits for. */
const idleShare = 3 / 4;
/** The same after a late response, for this many of the longest election timeouts. */
const congestedIdleShare = 1 / 8;
const congestedTimeouts = 10;

/**
 * Whether a replica may campaign: it is in the latest or the last committed set of voters, and its log reaches the
 * floor (see `LogFloor`) and isn't being repaired.
 */
export function mayCampaign(g: Group): boolean {
  const { log, self, repairing } = g;
  // rule only-voters-campaign: otherwise an observer or a removed replica could disrupt the group with elections
  return !repairing && (log.voters.includes(self) || log.committedVoters.includes(self)) && isAtFloor(g, log.last);
}

/** Requests pre-votes. The term is raised only after a majority has granted them. */
export function campaign(g: Group, context: StepContext): void {
  // rule new-leader-new-term: every campaign must win a new term, even if this replica led before a restart
  const countsUntilMs = context.nowMs + responseHeartbeats * context.settings.heartbeatMs;
  const retryAtMs = context.nowMs + electionTimeout(context);
  const granted = new Set([g.self]);
  g.role = { kind: "prospective", upstream: upstreamOf(g), granted, votes: votesOf(g), countsUntilMs, retryAtMs };
  emitEvent(g, context, "requested pre-votes");
  // rule ask-before-new-term: without pre-votes, a replica that can't win would raise the term and depose the leader
  if (isMajority(g.log.voters, (voter) => voter === g.self)) startElection(g, context);
  else requestVotes(g, true, context);
}

/**
 * Campaigns, or waits if too many groups of this node are campaigning. The limit also applies to retries of a
 * failed campaign. Otherwise groups without a majority could block the others.
 */
export function tryCampaign(g: Group, context: StepContext): void {
  const { nowMs } = context;
  const { electionMinMs, campaigningMaxGroups, campaignSlotMs } = context.settings;
  // rule needed-groups-campaign-first: otherwise a request would wait for the elections of thousands of idle streams
  const isNeeded = nowMs < g.neededUntilMs;
  // rule late-votes-slow-campaigns: otherwise a slow node's queue would grow until every election times out
  const share = nowMs < context.congestedUntilMs ? congestedIdleShare : idleShare;
  // rule catalogue-campaigns-at-once: otherwise no stream could be created until the idle ones have their leaders
  if (g.group === metaGroup || context.campaignCount < (isNeeded ? 1 : share) * campaigningMaxGroups) {
    campaign(g, context);
    return;
  }
  const soonMs = nowMs + between(context, electionMinMs / 4, electionMinMs / 2);
  // rule idle-groups-are-staggered: otherwise their timers alone could keep a slow node too busy to finish any election
  if (!isNeeded) context.lastSlotAtMs = Math.max(context.lastSlotAtMs, nowMs) + campaignSlotMs;
  const slotAtMs = isNeeded ? nowMs : context.lastSlotAtMs;
  g.role = { kind: "follower", upstream: upstreamOf(g), campaignAtMs: Math.max(soonMs, slotAtMs), slotAtMs };
}

/** Gives up the campaign because this replica is no longer eligible, and looks for a leader instead. */
export function abandonCampaign(g: Group, context: StepContext): void {
  g.role = { kind: "follower", upstream: upstreamOf(g), campaignAtMs: context.nowMs };
  findLeader(g, context);
}

/** Raises the term, and requests votes. */
export function startElection(g: Group, context: StepContext): void {
  raiseTerm(g, g.term + 1, g.self, context);
  g.role = { kind: "candidate", granted: new Set([g.self]), retryAtMs: context.nowMs + electionTimeout(context) };
  emitEvent(g, context, "started an election");
  if (!countVotes(g, context)) requestVotes(g, false, context);
}

/** Answers a request for a vote or a pre-vote. */
export function onVoteRequest(g: Group, request: VoteRequest, context: StepContext): void {
  // rule vote-is-for-one-replica: the addressed replica lost its disk or its log. This replica doesn't know the votes
  // of its predecessor, so it must not vote in its place
  if (request.to !== g.self) {
    emitEvent(g, context, "rejected a vote: addressed to another replica");
    // Still answer a pre-vote with a leader hint: if all other voters were rebuilt, the candidate has no other way to
    // find the leader.
    if (request.pre && leaderHintOf(g) !== null) respond(g, request, false, context);
    return;
  }
  // rule learn-term-from-candidate: a vote belongs to the candidate's term, and the old leader must lose this follower
  adoptTerm(g, request.term, context);
  const rejection = request.pre ? preVoteRejection(g, request, context) : voteRejection(g, request);
  // rule vote-once: save the vote and never overwrite it, or this replica could vote twice in one term
  if (!rejection && !request.pre && g.votedFor === null) grantVote(g, request.from, context);
  if (!rejection && !request.pre) awaitWinner(g, context);
  if (!rejection && request.pre) yieldTo(g, request.from, context);
  // rule shorter-log-is-a-need: otherwise only the replica that lacks batches would campaign, and none would win
  if (!isUpToDate(g, request.last)) needLeader(g, context);
  emitEvent(g, context, rejection ?? (request.pre ? "granted a pre-vote" : "granted a vote"));
  respond(g, request, !rejection, context);
}

function respond(g: Group, request: VoteRequest, granted: boolean, context: StepContext): void {
  const { group, term, self } = g;
  const { pre, from } = request;
  // rule voter-names-itself: otherwise the candidate could count a rebuilt replica's vote as its predecessor's
  const header = { group, term, from: self, to: from };
  sendCall(g, context, { kind: "voted", ...header, pre, asked: request.term, granted, leader: leaderHintOf(g) });
}

/**
 * Returns the leader hint for a vote response. An observer doesn't know the leader, so it names its upstream instead. A
 * candidate may need this hint, because all the voters in the candidate's log may have been replaced.
 */
function leaderHintOf(g: Group): ReplicaId | null {
  const upstream = upstreamOf(g);
  return g.leaderHint ?? (upstream?.isAccepted === true ? upstream.replica : null);
}

/** Handles the response to a request for a vote or a pre-vote. */
export function onVoteResponse(g: Group, response: VoteResponse, context: StepContext): void {
  if (response.to !== g.self) return;
  // rule learn-term-from-answers: otherwise a candidate with the best log but an old term might never win
  adoptTerm(g, response.term, context);
  const { role } = g;
  if (response.asked !== g.term) return;
  if (role.kind === "prospective" && !isCampaigning(g)) {
    context.congestedUntilMs = context.nowMs + congestedTimeouts * context.settings.electionMaxMs;
  }
  if (response.granted) {
    if (response.pre && role.kind === "prospective" && mayCampaign(g)) {
      role.granted.add(response.from);
      // rule majority-of-pre-votes: an election that a majority of the voters doesn't back would only disrupt the group
      if (isMajority(g.log.voters, (voter) => role.granted.has(voter))) startElection(g, context);
    } else if (!response.pre) {
      votesOf(g)?.add(response.from);
      countVotes(g, context);
    }
    return;
  }
  const { leader } = response;
  if (leader === null || nodeOf(leader) === nodeOf(g.self)) return;
  if (role.kind === "prospective") {
    // rule hint-resets-no-timer: the hint may be wrong, so keep campaigning until a leader accepts the fetch
    onHint(g, leader, context);
  }
}

/** The leader is transferring leadership to this replica, which campaigns at once, without pre-votes. */
export function onStepUp(g: Group, call: Extract<RaftCall, { kind: "stepUp" }>, context: StepContext): void {
  if (call.to !== g.self || call.term !== g.term) return;
  if ((g.role.kind !== "follower" && g.role.kind !== "prospective") || !mayCampaign(g)) return;
  emitEvent(g, context, "stepped up");
  startElection(g, context);
}

/**
 * Grants and saves a vote. A fetch that is already under way in the current term continues, because it goes to a leader
 * that has already won this term.
 */
function grantVote(g: Group, to: ReplicaId, context: StepContext): void {
  g.votedFor = to;
  save(g, context);
}

/** Gives the candidate time to win, also if the vote was saved before its request. */
function awaitWinner(g: Group, context: StepContext): void {
  if (g.role.kind === "follower" && g.role.upstream === undefined) {
    g.role.campaignAtMs = context.nowMs + electionTimeout(context);
  }
}

/**
 * Delays this replica's campaign in favor of a candidate that requests a pre-vote, because two campaigns would split
 * the votes. If this replica has already requested pre-votes as well, the replica with the lower rank hash continues.
 * Such simultaneous campaigns happen with thousands of groups, when a message takes longer than `rankMs`, the delay
 * between the campaigns of consecutive ranks.
 */
function yieldTo(g: Group, first: ReplicaId, context: StepContext): void {
  const { role } = g;
  const laterMs = context.nowMs + context.settings.electionMinMs / 2;
  if (isOnDemand(g, context)) unpark(g, laterMs);
  if (role.kind === "follower" && role.upstream === undefined) {
    role.campaignAtMs = Math.max(role.campaignAtMs, laterMs);
  } else if (role.kind === "prospective" && rankHash(g.group, first) < rankHash(g.group, g.self)) {
    g.role = { kind: "follower", upstream: role.upstream, campaignAtMs: laterMs };
  }
}

/** Makes a candidate the leader if a majority has voted for it. Returns whether it has won. */
export function countVotes(g: Group, context: StepContext): boolean {
  const votes = votesOf(g);
  // rule majority-of-voters: count only voters, because `votes` may contain observers
  const isWon = votes !== undefined && isMajority(g.log.voters, (voter) => votes.has(voter));
  if (!isWon) return false;
  unfetch(g, context);
  becomeLeader(g, context);
  return true;
}

/** The votes for this replica in the current term, as long as it may win that term. */
function votesOf(g: Group): Set<ReplicaId> | undefined {
  const { role } = g;
  if (role.kind === "candidate") return role.granted;
  // If saving the votes takes longer than the timeout, each further election would time out as well.
  return role.kind === "prospective" && mayCampaign(g) ? role.votes : undefined;
}

export function requestVotes(g: Group, pre: boolean, context: StepContext): void {
  const { group, term, self, log } = g;
  for (const to of log.voters) {
    if (to !== self) sendCall(g, context, { kind: "vote", group, term, from: self, to, pre, last: log.last });
  }
}

function preVoteRejection(g: Group, { term, last }: VoteRequest, context: StepContext): RaftEvent | undefined {
  if (g.role.kind === "stopped" || term < g.term) return "rejected a pre-vote: the term is old";
  // rule pre-vote-for-complete-log: otherwise a candidate that lacks batches would raise the term and then lose
  if (!isUpToDate(g, last) || !isAtFloor(g, last)) return "rejected a pre-vote: the log is behind";
  // rule live-leader-stays: otherwise a replica that was cut off could depose a working leader when it returns
  return knowsLiveLeader(g, context) ? "rejected a pre-vote: a leader is alive" : undefined;
}

function voteRejection(g: Group, { term, last, from }: VoteRequest): RaftEvent | undefined {
  if (g.role.kind === "stopped" || term < g.term) return "rejected a vote: the term is old";
  // rule one-vote-a-term: a second vote could give one term two leaders
  if (g.votedFor !== null && g.votedFor !== from) return "rejected a vote: given to another candidate";
  // rule vote-for-complete-log: otherwise a candidate that lacks committed batches could win, and they would be lost
  if (!isUpToDate(g, last)) return "rejected a vote: the log is behind";
  return isAtFloor(g, last) ? undefined : "rejected a vote: below the floor";
}

/**
 * Whether this replica leads, or follows a leader that accepted its fetch in a live session. Hints from other nodes
 * don't count.
 */
function knowsLiveLeader(g: Group, context: StepContext): boolean {
  if (g.role.kind === "leader") return true;
  const upstream = upstreamOf(g);
  // A fetch for committed batches can also be accepted by replicas that don't lead.
  if (upstream?.isAccepted !== true || !upstream.requiresLeader) return false;
  return isLeaderOn(g, upstream.node) && !context.upstreams.isSilent(upstream.node);
}

/** Whether a log that ends at `last` is at least as up to date as this replica's log. */
function isUpToDate({ log }: Group, last: LogEnd): boolean {
  return !endsBefore(last, log.last);
}

/**
 * Whether a log that ends at `last` is at least as up to date as the log that this replica discarded when it
 * installed a checkpoint (see `LogFloor`).
 */
function isAtFloor({ floor }: Group, last: LogEnd): boolean {
  // rule discarded-batches-bound-votes: this replica may have acknowledged the discarded batches, so it must not help
  // elect a leader that lacks them
  return last.term > floor.term || (last.term === floor.term && last.end > floor.index);
}
