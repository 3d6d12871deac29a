/**
 * The election of term 1 in a new group. Each voter saves a vote for the group's first voter together with batch 0, and
 * sends that vote in its first fetch. These are ordinary votes, given before the request: no log can be behind batch 0.
 * `follower-sessions.ts` holds the fetches that arrive before the first voter has won.
 * @module
 */
import { unpark } from "./dormancy.ts";
import { countVotes, requestVotes } from "./election.ts";
import { fetchFrom } from "./follower.ts";
import { type FirstElection, type FirstVotes, type Group, upstreamOf } from "./group.ts";
import { electionTimeout, emitEvent, type StepContext } from "./step-context.ts";
import { type Fetch, type NodeId, nodeOf, type ReplicaId } from "./types.ts";

/** The heartbeat intervals for which a voter expects the first message of another: above a near round trip. */
const quietHeartbeats = 3;

/** Begins the election for a log that this process has just created, in term 1. */
export function beginFirstElection(g: Group, votes: FirstVotes, context: StepContext): void {
  g.createdAtMs = context.nowMs;
  const [first] = g.log.voters;
  if (first === undefined) return;
  // rule first-voter-by-full-name: a new replica on the first voter's node could win term 1 again, with an empty log
  if (first === g.self) standFirst(g, votes, context);
  else if (votes === "unasked") followFirst(g, first, context);
  // A campaign for a request would depose a first voter that is about to ask.
  else unpark(g, context.nowMs + quietHeartbeats * context.settings.heartbeatMs);
}

function standFirst(g: Group, votes: FirstVotes, context: StepContext): void {
  const { nowMs, settings, upstreams } = context;
  const slacks = g.log.voters.flatMap((voter) => upstreams.slackMs(nodeOf(voter)) ?? []);
  // A leader that is far from the others would only delay them.
  if (slacks.length > 0 && !slacks.includes(0)) return;
  // rule ask-older-voters: they vote only on request, so each creation would wait for the retry
  const quietMs = votes === "asked" ? 0 : quietHeartbeats * settings.heartbeatMs;
  const first = { sinceMs: nowMs, quietUntilMs: nowMs + quietMs, askAtMs: nowMs + quietMs };
  g.role = { kind: "candidate", granted: new Set([g.self]), retryAtMs: nowMs + electionTimeout(context), first };
  if (!countVotes(g, context)) emitEvent(g, context, "started an election");
}

function followFirst(g: Group, first: ReplicaId, context: StepContext): void {
  const carriesVote = g.votedFor === first;
  // A voter doesn't campaign while it waits for a far node.
  if (carriesVote && (context.upstreams.slackMs(nodeOf(first)) ?? 0) > 0) return;
  fetchFrom(g, first, context, { carriesVote });
  if (carriesVote) emitEvent(g, context, "voted unasked");
}

/** Requests the votes that no fetch has brought. Repeats at growing intervals: some nodes drop early requests. */
export function askFirstVotes(g: Group, first: FirstElection, context: StepContext): void {
  const { nowMs, settings } = context;
  if (nowMs < first.askAtMs) return;
  first.askAtMs = nowMs + Math.max(nowMs - first.sinceMs, settings.heartbeatMs / 2);
  // rule ask-for-missing-votes: a voter that has restarted, or didn't know the stream as new, sends no vote by itself
  requestVotes(g, false, context);
}

/** Whether a fetch may be from a replica that has just been created, and doesn't know whether anyone has won. */
export function isFirstFetch({ term, next, voted, committedOnly }: Fetch): boolean {
  return term === 1 && next === 1 && (voted === true || committedOnly);
}

export function isFirstCandidate({ role }: Group): boolean {
  return role.kind === "candidate" && role.first !== undefined;
}

export function countFirstVote(g: Group, fetch: Fetch, context: StepContext): void {
  const { role } = g;
  if (role.kind !== "candidate" || !role.first) return;
  // rule only-flags-are-votes: a replica may fetch because of a hint, after it has voted for another candidate
  if (!fetch.voted) return;
  role.granted.add(fetch.replica);
  countVotes(g, context);
}

/** The node to which this replica sends its vote, until that node responds. */
export function expectedLeader(g: Group): NodeId | undefined {
  const upstream = upstreamOf(g);
  return g.role.kind === "follower" && upstream?.carriesVote ? upstream.node : undefined;
}
