/**
 * Linearizable reads without clocks (Raft paper, section 8). The leader sends a new heartbeat, and answers the read
 * when a majority of the voters has acknowledged that heartbeat. A follower's acknowledgement counts only while its
 * fetch of this term is pending. This proves that no later leader existed when the read began.
 * @module
 */

import { pendingFetchOf, progressOf } from "./fetches.ts";
import { countsForQuorum, type Group, isMajority, type LeaderRole } from "./group.ts";
import { emitEvent, type StepContext } from "./step-context.ts";
import type { NodeId, ReplicaId } from "./types.ts";

/** Starts a read that must see everything acknowledged before it. */
export function onLinearize(g: Group, read: number, context: StepContext): void {
  const { group, role } = g;
  const why =
    role.kind !== "leader"
      ? "this replica does not lead"
      : role.reads.length >= context.settings.readsMax
        ? `too many reads wait: the limit reads_max is ${context.settings.readsMax}`
        : undefined;
  if (role.kind !== "leader" || why !== undefined) {
    emitEvent(g, context, "rejected a read");
    context.effect({ kind: "rejectRead", group, read, why: why ?? "" });
    return;
  }
  const isOnlyVoter = g.log.voters.every((voter) => voter === g.self);
  // rule read-needs-later-beat
  role.reads.push({ read, index: undefined, heartbeat: isOnlyVoter ? 0 : context.nextHeartbeat() });
  answerReads(g, role, context);
}

/** A node acknowledged a heartbeat. This counts for the group if the node has a pending fetch. */
export function onHeartbeatResponse(g: Group, node: NodeId, n: number, context: StepContext): void {
  const { role } = g;
  // rule echo-of-follower
  const found = pendingFetchOf(g, node);
  if (role.kind !== "leader" || !found) return;
  const progress = progressOf(role, found.replica);
  progress.ackedHeartbeat = Math.max(progress.ackedHeartbeat, n);
  answerReads(g, role, context);
}

/** Answers the reads that a majority has confirmed. */
export function answerReads(g: Group, role: LeaderRole, context: StepContext): void {
  if (!role.confirmed) return;
  const { group, log, self } = g;
  // A read uses the commit index at the time it arrived, or else the first later commit index that covers the earlier
  // terms.
  for (const read of role.reads) read.index ??= log.commit;
  const waiting = role.reads.splice(0);
  for (const read of waiting) {
    const { heartbeat, index } = read;
    const echoed = (voter: ReplicaId) =>
      countsForQuorum(g, role, voter) &&
      (role.progress.get(voter)?.ackedHeartbeat ?? Number.NEGATIVE_INFINITY) >= heartbeat;
    if (index === undefined || !isMajority(log.voters, (voter) => voter === self || echoed(voter))) {
      role.reads.push(read);
      continue;
    }
    emitEvent(g, context, "answered a read");
    context.effect({ kind: "answerRead", group, read: read.read, index });
  }
}
