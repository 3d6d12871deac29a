/**
 * Advances the commit index. It moves to the highest log end that is durable on a majority of the latest set of voters,
 * provided that the last batch below that end belongs to the leader's term (Raft paper, section 5.4.2).
 * @module
 */

import { type Group, isMajority, type LeaderRole, majorityValue } from "./group.ts";
import { durableEndOf } from "./quorum.ts";
import { answerReads } from "./reads.ts";
import { sendCommitToAll } from "./send-batches.ts";
import { emitEvent, type StepContext } from "./step-context.ts";
import { changeAfterCommit } from "./voters.ts";

/** Commits the batches that are durable on a majority. */
export function advanceCommit(g: Group, role: LeaderRole, context: StepContext): void {
  const { log } = g;
  const end = Math.min(
    // rule majority-of-newest-voters: a majority of an older set of voters may not overlap the next leader's majority
    majorityValue(log.voters, (voter) => durableEndOf(g, role, voter)),
    // rule commit-only-synced: followers may sync first, but the commit index must not pass this log's durable end
    log.durable,
  );
  const isDiskBehind = log.durable < log.end && isMajority(log.voters, (v) => durableEndOf(g, role, v) > log.durable);
  if (isDiskBehind) role.diskBehindSinceMs ??= context.nowMs;
  // rule commit-own-term: a later leader may still replace entries of earlier terms
  if (end <= log.commit || log.termAt(end - 1) !== g.term) return;
  commitTo(g, end, context);
  confirmCommit(g, role);
  if (role.change) changeAfterCommit(g, role, context);
  if (role.reads.length > 0) answerReads(g, role, context);
}

/** Raises the commit index of a leader or a follower, and tells the driver and all replicas that fetch from this one. */
export function commitTo(g: Group, index: number, context: StepContext): void {
  g.log.commitTo(index);
  emitEvent(g, context, "committed");
  context.effect({ kind: "commit", group: g.group, index });
  sendCommitToAll(g, context);
}

/** Records that the commit index covers everything that earlier leaders committed. */
export function confirmCommit(g: Group, role: LeaderRole): void {
  role.confirmed = true;
  g.commitIsCurrent = true;
}
