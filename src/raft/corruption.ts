/**
 * Handles batches with the same index and term, but different digests. Either a replica is corrupt, or the protocol was
 * violated. Both replicas verify their own logs (Alagappan et al., Protocol-Aware Recovery, FAST 2018):
 * - A corrupt replica fetches the corrupt range from another replica, and accepts only bytes that match its own chain
 *   of digests at both ends of the range. It loses no batch and no vote. A corrupt leader transfers leadership first.
 * - If both logs are valid, both replicas stop, and neither deletes anything.
 * @module
 */
import { electionTimeout } from "./election.ts";
import { endFetchOf, sendBatchesToAll } from "./fetches.ts";
import { type Group, type Mismatch, upstreamOf } from "./group.ts";
import type { GroupInput } from "./inputs.ts";
import { onTransfer } from "./leader.ts";
import { emitEvent, type StepContext, send } from "./step-context.ts";
import { rejectAllFetches, stepDown, stop } from "./step-down.ts";
import { adoptTerm, unfetch } from "./term.ts";
import { type FollowerMessage, type LeaderMessage, type NodeId, nodeOf } from "./types.ts";

/**
 * Handles batches from the upstream that don't continue this log. They aren't written, and this replica verifies its
 * own log before it reports the mismatch.
 */
export function foundBadBatch(g: Group, index: number, context: StepContext): void {
  const upstream = upstreamOf(g);
  if (!upstream) return;
  upstream.isAccepted = false;
  // If the mismatch isn't resolved in time, the replica looks for another upstream.
  if (g.role.kind === "follower") g.role.campaignAtMs = context.nowMs + electionTimeout(context);
  verifyOwnLog(g, { kind: "upstream", node: upstream.node, index, otherLogIsValid: false }, context);
}

/** A read found corrupt bytes in this log. */
export function foundCorruption(g: Group, context: StepContext): void {
  verifyOwnLog(g, { kind: "self", node: nodeOf(g.self), index: g.log.end, otherLogIsValid: false }, context);
}

/** A follower has a different batch at the same index and term. */
export function foundConflict(g: Group, node: NodeId, index: number, context: StepContext): void {
  verifyOwnLog(g, { kind: "follower", node, index, otherLogIsValid: false }, context);
}

/** A follower received batches that don't continue its log, and found its own log valid. */
export function onBadBatch(
  g: Group,
  bad: Extract<FollowerMessage, { kind: "badBatch" }>,
  node: NodeId,
  context: StepContext,
): void {
  adoptTerm(g, bad.term, context);
  if (g.role.kind === "stopped" || bad.term !== g.term) return;
  // The follower accepts no more batches of this fetch, so it must send a new fetch.
  endFetchOf(g, node, context);
  verifyOwnLog(g, { kind: "follower", node, index: bad.index, otherLogIsValid: true }, context);
}

/** The upstream verified its log after this replica's `badBatch`, and found it valid. */
export function onDisagree(
  g: Group,
  message: Extract<LeaderMessage, { kind: "disagree" }>,
  from: NodeId,
  context: StepContext,
): void {
  adoptTerm(g, message.term, context);
  const upstream = upstreamOf(g);
  if (upstream?.node !== from || message.term !== g.term) return;
  if (upstream.ownLogIsValid) stop(g, "stopped: two valid logs conflict", context);
  else verifyOwnLog(g, { kind: "leader", node: upstream.node, index: message.index, otherLogIsValid: true }, context);
}

/** The verification of this log has finished. `badAt` is the index of its first corrupt batch, if there is one. */
export function onLogVerified(g: Group, badAt: number | undefined, context: StepContext): void {
  const { mismatch, group, term } = g;
  g.mismatch = undefined;
  if (!mismatch || g.role.kind === "stopped") return;
  if (badAt !== undefined) {
    emitEvent(g, context, "found its log corrupt");
    if (g.role.kind === "leader") resign(g, context);
    else rejectAllFetches(g, context);
    unfetch(g, context);
    g.repairing = true;
    g.role = { kind: "follower", upstream: undefined, campaignAtMs: context.nowMs + electionTimeout(context) };
    context.effect({ kind: "repair", group, index: badAt });
    return;
  }
  const { node, index } = mismatch;
  switch (mismatch.kind) {
    case "self":
      // The read error was temporary. Send the batches that followers are waiting for.
      sendBatchesToAll(g, context);
      return;
    case "upstream":
    case "leader":
      ownLogVerified(g, node, context);
      send(g, context, { lane: "leader", node, message: { kind: "badBatch", group, term, index } });
      return;
    case "follower":
      send(g, context, { lane: "follower", node, message: { kind: "disagree", group, term, index } });
      if (mismatch.otherLogIsValid) stop(g, "stopped: two valid logs conflict", context);
      return;
  }
}

/**
 * This log is valid, so the upstream's log is presumably corrupt. An observer looks for another upstream after the
 * election timeout, because the upstream's repair may take a long time.
 */
function ownLogVerified({ role }: Group, node: NodeId, context: StepContext): void {
  if ((role.kind !== "follower" && role.kind !== "prospective") || role.upstream?.node !== node) return;
  role.upstream.ownLogIsValid = true;
  if (role.kind === "follower" && !role.upstream.requiresLeader)
    role.campaignAtMs = context.nowMs + electionTimeout(context);
}

/** The corrupt range was repaired, or is about to be trimmed. The replica looks for the leader again, or campaigns. */
export function onRepaired(g: Group, repaired: Extract<GroupInput, { kind: "repaired" }>, context: StepContext): void {
  const { isWhole, from, digests } = repaired;
  g.repairing = false;
  g.log.repaired(from, digests);
  emitEvent(g, context, isWhole ? "repaired" : "left corruption to a trim");
  if (g.role.kind === "follower") g.role.campaignAtMs = context.nowMs + electionTimeout(context);
}

function verifyOwnLog(g: Group, mismatch: Mismatch, context: StepContext): void {
  if (g.mismatch || g.repairing) return;
  emitEvent(g, context, "found a mismatch");
  g.mismatch = mismatch;
  context.effect({ kind: "verifyLog", group: g.group });
}

/** Transfers leadership if another voter has the whole log, and steps down in any case. */
function resign(g: Group, context: StepContext): void {
  if (g.role.kind === "leader" && !g.role.transfer) onTransfer(g, undefined, context);
  stepDown(g, "stepped down: corrupt log", context);
}
