/**
 * Linearizable reads without clocks (Raft paper, section 8). The leader sends a new heartbeat, and answers the read
 * when a majority of the voters has acknowledged that heartbeat. A follower's acknowledgement counts only while its
 * fetch of this term is pending. A majority of such acknowledgements proves that no later leader existed when the read
 * began. A follower that asks for the read index proves the same for itself, so with three voters it needs no heartbeat.
 * @module
 */

import {
  countsForQuorum,
  type Group,
  isMajority,
  isOnlyVoter,
  type LeaderRole,
  pendingFetchOf,
  progressOf,
} from "./group.ts";
import type { GroupInput } from "./inputs.ts";
import { emitEvent, type StepContext } from "./step-context.ts";
import type { NodeId, ReplicaId, Witness } from "./types.ts";

/** Starts a read that must see everything acknowledged before it. */
export function onLinearize(
  g: Group,
  { read, witness }: Extract<GroupInput, { kind: "linearize" }>,
  context: StepContext,
): void {
  const { role } = g;
  const { readsMax } = context.settings;
  if (role.kind !== "leader") {
    rejectRead(g, read, "this replica is not the leader", context);
    return;
  }
  if (witness && isMajorityWith(g, role, witness)) {
    answerRead(g, read, g.log.commit, context);
    return;
  }
  if (role.reads.length >= readsMax) {
    rejectRead(g, read, `too many linearizable reads are pending: the limit reads_max is ${readsMax}`, context);
    return;
  }
  // rule read-needs-later-heartbeat: an earlier heartbeat doesn't prove that this replica still led when the read began
  role.reads.push({ read, index: undefined, heartbeat: isOnlyVoter(g) ? 0 : context.followers.nextHeartbeat() });
  answerReads(g, role, context);
}

/** Whether this leader and the witness are a majority that had elected no later leader when the read began. */
function isMajorityWith(g: Group, role: LeaderRole, { replica, term }: Witness): boolean {
  // rule witness-of-this-term: a replica in a later term may have elected another leader
  if (term !== g.term) return false;
  // rule witness-awaits-commit: a new leader may not know yet what earlier leaders have committed
  if (!role.confirmed) return false;
  // Messages for an unread replica may be held back, and the heartbeat sends them.
  if (g.pendingFetches.get(replica)?.isUnread !== false || !countsForQuorum(g, role, replica)) return false;
  // rule witness-makes-majority: the other voters may have elected a leader by themselves
  return isMajority(g.log.voters, (voter) => voter === g.self || voter === replica);
}

/** A node acknowledged a heartbeat. This counts for the group if the node has a pending fetch. */
export function onHeartbeatResponse(g: Group, node: NodeId, n: number, context: StepContext): void {
  const { role } = g;
  // rule heartbeat-response-of-follower: a node without a pending fetch may already have voted for a newer leader
  const found = pendingFetchOf(g, node);
  if (role.kind !== "leader" || !found) return;
  const progress = progressOf(role, found.replica);
  progress.ackedHeartbeat = Math.max(progress.ackedHeartbeat, n);
  answerReads(g, role, context);
}

/** Answers the reads that a majority has confirmed. */
export function answerReads(g: Group, role: LeaderRole, context: StepContext): void {
  if (!role.confirmed) return;
  const { log, self } = g;
  for (const read of role.reads.splice(0)) {
    read.index ??= log.commit;
    const hasAcked = (voter: ReplicaId) =>
      countsForQuorum(g, role, voter) &&
      (role.progress.get(voter)?.ackedHeartbeat ?? Number.NEGATIVE_INFINITY) >= read.heartbeat;
    if (isMajority(log.voters, (voter) => voter === self || hasAcked(voter)))
      answerRead(g, read.read, read.index, context);
    else role.reads.push(read);
  }
}

function answerRead(g: Group, read: number, index: number, context: StepContext): void {
  emitEvent(g, context, "answered a read");
  context.effect({ kind: "answerRead", group: g.group, read, index });
}

export function rejectRead(g: Group, read: number, why: string, context: StepContext): void {
  emitEvent(g, context, "rejected a read");
  context.effect({ kind: "rejectRead", group: g.group, read, why });
}
