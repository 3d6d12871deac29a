/**
 * A replica's *lag*: the time since it last had everything that was committed, according to a leader that was in
 * contact with a majority. A heartbeat proves only that the upstream's node is running. So a replica that lags tells
 * the replicas that fetch from it, and they count from the same time.
 * @module
 */
import {
  countsForQuorum,
  type Group,
  isMajority,
  isOnlyVoter,
  type PendingFetch,
  type Upstream,
  upstreamOf,
} from "./group.ts";
import { quorumContactAtMs } from "./quorum.ts";
import { type StepContext, sendToFollower } from "./step-context.ts";
import type { LeaderMessage, RaftSettings } from "./types.ts";

const never = Number.NEGATIVE_INFINITY;

/** A replica doesn't report a lag, or a change of its lag, below this. */
export function lagToleranceMs({ heartbeatMs }: RaftSettings): number {
  return 3 * heartbeatMs;
}

/** Returns when the replica last had everything that was committed. -Infinity if it doesn't know of such a time. */
export function currentAtMs(g: Group, nowMs: number, context: StepContext): number {
  if (g.role.kind === "leader") {
    return quorumContactAtMs(g, g.role, nowMs, (node) => context.followers.contactAtMs(node));
  }
  const upstream = upstreamOf(g);
  if (!upstream?.isAccepted) return never;
  return upstream.behind?.currentAtMs ?? confirmedAtMs(upstream, context);
}

/** Updates `leaderlessSinceMs`. A sole voter needs no leader, and an upstream that reports no lag is trusted. */
export function trackLeader(g: Group, context: StepContext): void {
  const { nowMs } = context;
  const upstream = upstreamOf(g);
  const isLed = upstream?.isAccepted
    ? !upstream.reportsLag || currentAtMs(g, nowMs, context) !== never
    : g.role.kind === "leader" || isOnlyVoter(g);
  g.leaderlessSinceMs = isLed ? undefined : (g.leaderlessSinceMs ?? nowMs);
  g.wasLed ||= isLed;
}

/** Returns the latest time at which `reportedCommit` is known to have been the group's commit index. */
function confirmedAtMs({ node, lagsSinceMs }: Upstream, context: StepContext): number {
  return Math.min(context.upstreams.heardAtMs(node) ?? never, lagsSinceMs ?? Number.POSITIVE_INFINITY);
}

/** The upstream accepted a fetch. Nothing is known about this replica's lag until it has the batches below `commit`. */
export function startLag(upstream: Upstream, commit: number, context: StepContext): void {
  const sinceMs = upstream.behind?.sinceMs ?? context.nowMs;
  upstream.behind = { sinceMs, currentAtMs: never, commit, commitAtMs: confirmedAtMs(upstream, context) };
}

/** Updates the lag of a follower that has the batches below `commit`. */
export function updateLag(upstream: Upstream, commit: number, context: StepContext): void {
  const { behind, reportedCommit } = upstream;
  if (commit >= reportedCommit) upstream.behind = undefined;
  else if (!behind || commit >= behind.commit) {
    const commitAtMs = confirmedAtMs(upstream, context);
    const currentAtMs = behind?.commitAtMs ?? commitAtMs;
    upstream.behind = { sinceMs: context.nowMs, currentAtMs, commit: reportedCommit, commitAtMs };
  }
}

/** The upstream reported its own lag. */
export function upstreamLags(upstream: Upstream, reportedMs: number | undefined, context: StepContext): void {
  upstream.reportsLag = reportedMs !== undefined;
  // An older version reports none. Unless it leads, it may be cut off from the leader.
  const lagMs = reportedMs ?? (upstream.requiresLeader ? 0 : Number.POSITIVE_INFINITY);
  if (lagMs === 0) upstream.lagsSinceMs = undefined;
  else {
    const sinceMs = (context.upstreams.heardAtMs(upstream.node) ?? never) - lagMs;
    // An upstream that has lost track of its lag hasn't lost any batches.
    upstream.lagsSinceMs = Math.max(sinceMs, upstream.lagsSinceMs ?? never);
  }
}

/** Returns the time from which the replica's lag counts, or undefined if the lag is too small to report. */
export function lagsSinceMs(g: Group, context: StepContext): number | undefined {
  const atMs = currentAtMs(g, context.nowMs, context);
  return context.nowMs - atMs > lagToleranceMs(context.settings) ? atMs : undefined;
}

/** Tells the replicas that fetch from this one if its lag has changed. Returns whether it lags. */
export function reportLag(g: Group, context: StepContext): boolean {
  const sinceMs = lagsSinceMs(g, context);
  for (const pending of g.pendingFetches.values()) {
    const sentMs = pending.lagsSinceMs;
    if (sinceMs === sentMs) continue;
    if (!needsReports(g, pending)) continue;
    const isClose =
      sinceMs !== undefined && sentMs !== undefined && sinceMs < sentMs + lagToleranceMs(context.settings);
    if (isClose) continue;
    pending.lagsSinceMs = sinceMs;
    sendToFollower(g, context, pending.node, commitMessage(g, pending, context));
  }
  return sinceMs !== undefined;
}

/** Whether a change of the replica's lag must be reported to anyone. Only a step of the group can make this true. */
export function hasLagListeners(g: Group): boolean {
  for (const pending of g.pendingFetches.values()) if (needsReports(g, pending)) return true;
  return false;
}

function needsReports(g: Group, pending: PendingFetch): boolean {
  // rule majority-needs-no-lag-report: otherwise a short stall would cost messages for each idle group, and cause the next
  if (pending.lagsSinceMs === undefined && completesMajority(g, pending)) return false;
  return true;
}

/** No other leader can be elected without such a follower, so its own contact with this leader tells it its lag. */
function completesMajority(g: Group, { replica }: PendingFetch): boolean {
  const { role, log, self } = g;
  if (role.kind !== "leader" || !log.votersAreCommitted) return false;
  // rule minority-gets-lag-reports: among five voters, three others could elect a leader while this follower looks current
  return isMajority(log.voters, (voter) => voter === self || (voter === replica && countsForQuorum(g, role, voter)));
}

export function commitMessage({ group, term, log }: Group, pending: PendingFetch, context: StepContext): LeaderMessage {
  return { kind: "commit", group, term, commit: log.commit, lagMs: reportedLagMs(pending, context) };
}

export function reportedLagMs({ lagsSinceMs }: PendingFetch, { nowMs }: StepContext): number {
  return lagsSinceMs === undefined ? 0 : nowMs - lagsSinceMs;
}
