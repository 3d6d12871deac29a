/**
 * Computes how far other nodes lag in the groups that this node leads, or that they fetch from this node.
 * @module
 */
import type { Clock } from "../../host/clock.ts";
import type { GroupLog } from "../../log/state/types.ts";
import type { Group } from "../../raft/group.ts";
import { type NodeId, nodeOf } from "../../raft/types.ts";
import type { ServerLag } from "../../routing/cluster-view.ts";
import { behind, type FollowerStatus, followersOf, isLed, isNew, observersOf } from "../common/group-status.ts";

/** A local group that other nodes fetch, or should fetch, from this node. */
export interface LedGroup {
  readonly name: string;
  readonly group: Group;
  readonly log: GroupLog;
  /** The nodes that should hold a replica of the group. */
  readonly placement: readonly NodeId[];
}

/** The group in which a node lags most. */
interface Worst {
  readonly led: LedGroup;
  /** Undefined if the node is in the stream's placement but is not yet a voter and has never fetched. */
  readonly follower: FollowerStatus | undefined;
  readonly batches: number | undefined;
  streams: number;
}

type Now = Pick<Clock, "nowMicros" | "monotonicMs">;

/** A younger fetch has had no time to show whether the follower gains on the appends. */
const slowAfterMs = 5_000;

/** Returns the lag of each node that is behind. */
export async function lagsOf(groups: Iterable<LedGroup>, clock: Now): Promise<ReadonlyMap<NodeId, ServerLag>> {
  const worst = new Map<NodeId, Worst>();
  for (const led of groups) recordLags(led, worst, clock.monotonicMs());
  const lags = [...worst].map(async ([node, found]) => [node, await lagOf(found, clock)] as const);
  return new Map(await Promise.all(lags));
}

function recordLags(led: LedGroup, worst: Map<NodeId, Worst>, nowMs: number): void {
  const { group, placement } = led;
  const byNode = new Map<NodeId, FollowerStatus | undefined>();
  const leads = group.role.kind === "leader";
  if (leads) for (const node of placement) byNode.set(node, undefined);
  for (const follower of leads ? followersOf(group) : observersOf(group)) {
    // The old replica of a wiped node may still be a voter. Prefer the replica that is following.
    if (byNode.get(follower.node)?.fetch === undefined) byNode.set(follower.node, follower);
  }
  byNode.delete(nodeOf(group.self));
  for (const [node, follower] of byNode) {
    const { commit } = group.log;
    const batches = follower && (behind(follower, commit) ?? (isNew(group, nowMs) ? commit : undefined));
    if (batches === 0) continue;
    const known = worst.get(node);
    const streams = (known?.streams ?? 0) + 1;
    const isWorse = known === undefined || rankOf(follower, batches) > rankOf(known.follower, known.batches);
    worst.set(node, isWorse ? { led, follower, batches, streams } : { ...known, streams });
  }
}

/**
 * Ranks a node's lag in one group. Only the highest-ranked lag is reported. A replica that doesn't exist yet ranks
 * lowest, so that it never masks a voter that has stopped fetching.
 */
function rankOf(follower: FollowerStatus | undefined, batches: number | undefined): number {
  return follower === undefined ? -1 : (batches ?? 0);
}

function reasonOf({ led, follower, batches = 0 }: Worst, nowMs: number): ServerLag["reason"] {
  if (follower === undefined || isNew(led.group, nowMs)) return "catching_up";
  if (follower.fetch === undefined) return "not_following";
  const { inFlight, inFlightBytes, credit, acceptedAtMs, initialLag } = follower.fetch;
  // A full window alone proves nothing: any follower that copies a backlog fills it, however fast that follower is.
  const isFull = inFlight.length > 0 && inFlightBytes >= credit;
  return isFull && batches > initialLag && nowMs >= acceptedAtMs + slowAfterMs ? "slow" : "catching_up";
}

async function lagOf(worst: Worst, clock: Now): Promise<ServerLag> {
  const { led, follower, batches, streams } = worst;
  const nowMicros = clock.nowMicros();
  const { group, log } = led;
  const durableEnd = follower?.durableEnd;
  const end = group.log.commit;
  const reason = reasonOf(worst, clock.monotonicMs());
  const appendedMicros = durableEnd === undefined ? undefined : await appendTimeAt(log, durableEnd, end);
  const bytes = durableEnd === undefined ? undefined : await bytesBetween(log, durableEnd, end);
  return {
    stream: led.name,
    reason,
    streams,
    ...(batches === undefined ? {} : { batches }),
    ...(bytes === undefined ? {} : { bytes }),
    ...(appendedMicros === undefined ? {} : { ms: Math.max(nowMicros - appendedMicros, 0) / 1000 }),
  };
}

/** The append time of the first batch at or above `index`. Undefined if it can't be read. */
async function appendTimeAt(log: GroupLog, index: number, end: number): Promise<number | undefined> {
  const from = Math.max(index, log.base.index);
  try {
    const [batch] = await log.read({ from: { index: from }, belowIndex: Math.min(from + 1, end), maxBytes: 1 });
    return batch?.appendTimeMicros;
  } catch {
    // The files may be corrupt or being removed. The log reports that itself.
    return undefined;
  }
}

/** The size of the batches from `from` to `end`. Undefined if it can't be read. */
async function bytesBetween(log: GroupLog, from: number, end: number): Promise<number | undefined> {
  try {
    const [belowFrom, belowEnd] = await Promise.all([log.bytesBelow(from), log.bytesBelow(end)]);
    return Math.max(belowEnd - belowFrom, 0);
  } catch {
    // The files may be corrupt or being removed. The log reports that itself.
    return undefined;
  }
}

/**
 * Returns an observer's lag in the streams that it hasn't begun to copy. Only the observer can report these: it may
 * fetch from any replica, so no other node expects its fetch.
 */
export function unstartedLag(
  streams: readonly { readonly name: string; readonly group: Group | undefined }[],
): ServerLag | undefined {
  // A new log has one batch, its first checkpoint.
  const unstarted = streams.filter(({ group }) => group === undefined || (!isLed(group) && group.log.end <= 1));
  const [first] = unstarted;
  return first && { stream: first.name, reason: "catching_up", streams: unstarted.length };
}
