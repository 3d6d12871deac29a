/**
 * Groups that have a leader only on demand. Their idle replicas are *dormant*: they have no state in the core. To Raft,
 * sleeping and waking are a stop and a restart of one replica, so elections and commits keep their rules.
 * - A replica looks for a leader only while it *needs* one. Otherwise it is *parked*: a follower without a timer.
 * - The driver decides when a replica sleeps, because only it knows whether the log is at rest (`replica/dormancy.ts`).
 * @module
 */
import { type Group, isUnanswered, type LeaderRole, upstreamOf } from "./group.ts";
import { emitEvent, type StepContext } from "./step-context.ts";
import { unfetch } from "./step-down.ts";

/** A need lasts this many of the longest election timeouts. A request that still waits then asks again. */
const needTimeouts = 2;

export function isOnDemand(g: Group, context: Pick<StepContext, "hasDormancy">): boolean {
  return g.mayBeDormant && context.hasDormancy;
}

/** Whether a replica without a leader should campaign, or look for one. */
export function needsLeader(g: Group, context: StepContext): boolean {
  if (!isOnDemand(g, context)) return true;
  // rule uncommitted-is-a-need: a dead leader may have acknowledged these batches, and readers here would never get them
  if (g.log.end > g.log.commit) return true;
  // rule await-the-response: otherwise the replica would give up, and fetch again at the leader's next announcement
  if (awaitsResponse(g, context)) return true;
  return context.nowMs < g.neededUntilMs;
}

/**
 * Whether a fetch to a live node is unanswered. On a slow link the response may wait behind batches, and a new fetch
 * would only queue those batches again.
 */
export function awaitsResponse(g: Group, context: StepContext): boolean {
  const upstream = upstreamOf(g);
  if (!upstream || !isOnDemand(g, context)) return false;
  return isUnanswered(upstream) && context.upstreams.heardAtMs(upstream.node) !== undefined;
}

/** Notes that something waits for a leader. A replica that is parked, or waits for its slot, campaigns in this step. */
export function needLeader(g: Group, context: StepContext): void {
  const { nowMs, settings } = context;
  const { role } = g;
  g.neededUntilMs = nowMs + needTimeouts * settings.electionMaxMs;
  // rule request-ends-the-wait: otherwise a request would wait for the campaigns of thousands of idle streams
  if (role.kind === "follower" && role.campaignAtMs === role.slotAtMs) role.campaignAtMs = nowMs;
  if (!isOnDemand(g, context)) return;
  g.activeAtMs = nowMs;
  unpark(g, nowMs);
}

/** Ends the search for a leader. A leader that is alive will announce itself again. */
export function park(g: Group, context: StepContext): void {
  unfetch(g, context);
  g.leaderHint = null;
  g.role = { kind: "follower", upstream: undefined, campaignAtMs: Number.POSITIVE_INFINITY };
  emitEvent(g, context, "needs no leader");
}

/** Gives a parked replica a timer. */
export function unpark({ role }: Group, campaignAtMs: number): void {
  const isParked = role.kind === "follower" && !role.upstream && role.campaignAtMs === Number.POSITIVE_INFINITY;
  if (isParked) role.campaignAtMs = campaignAtMs;
}

/** Whether it is safe to drop the replica's state, and to load it from the disk later. */
export function maySleep(g: Group, context: StepContext): boolean {
  const { log, role } = g;
  if (!isOnDemand(g, context)) return false;
  // rule sleep-when-saved: the replica would wake without its vote, or with batches that the core doesn't know
  if (g.pendingSaves > 0 || log.durable < log.end) return false;
  // rule faulty-replica-stays-awake: it would wake as if nothing had happened, and hide the conflict or the corruption
  if (role.kind === "stopped" || g.repairing || g.mismatch) return false;
  // rule forgetful-follower-keeps-leader-awake: that follower could elect a replica that lacks acknowledged batches
  if (role.kind === "leader" && [...role.progress.values()].some(({ hasLostData }) => hasLostData)) return false;
  return true;
}

/**
 * Whether a replica has had nothing to do for `quietMs`.
 * @param lingerMs A leader also waits this long after its last append of records.
 */
export function isIdle(g: Group, context: StepContext, lingerMs: number): boolean {
  const { nowMs, settings } = context;
  const { role } = g;
  if (nowMs < g.activeAtMs + settings.quietMs || needsLeader(g, context)) return false;
  if (role.kind === "leader") return nowMs >= role.appendedAtMs + lingerMs && !hasWork(g, role, context);
  return role.kind === "follower" && upstreamOf(g)?.isAccepted !== true;
}

function hasWork(g: Group, role: LeaderRole, { followers, nowMs, settings }: StepContext): boolean {
  if (role.reads.length > 0 || role.transfer || role.change) return true;
  // rule sleep-although-voter-is-down: otherwise an outage would keep every group awake that was written during it
  const fetches = [...g.pendingFetches.values()].filter(({ node }) => followers.isAlive(node));
  // One batch may take minutes on a slow link. A follower with a full disk doesn't count: it keeps sending new fetches.
  return fetches.some(
    ({ durable, acceptedAtMs }) => durable < g.log.end && nowMs >= acceptedAtMs + settings.electionMinMs,
  );
}
