/**
 * Handles a mismatch: two replicas have batches with the same index and term, but different digests. Either a replica
 * is corrupt, or the protocol was violated. Both replicas verify their own logs (Alagappan et al., Protocol-Aware
 * Recovery, FAST 2018):
 * - A corrupt replica fetches the corrupt range from another replica, and accepts only bytes that match its own chain
 *   of digests at both ends of the range. It loses no batch and no vote. A corrupt leader transfers leadership first.
 * - If both logs are valid, both replicas stop, and neither deletes anything.
 * @module
 */

import { type Group, type Mismatch, pendingFetchOf, type Upstream, upstreamOf } from "./group.ts";
import type { GroupInput } from "./inputs.ts";
import { checkQuorum } from "./quorum.ts";
import { sendBatchesToAll } from "./send-batches.ts";
import { electionTimeout, emitEvent, type StepContext, sendToFollower, sendToLeader } from "./step-context.ts";
import { endFetch, rejectAllFetches, stepDown, stop, unfetch } from "./step-down.ts";
import { onTransfer } from "./transfer.ts";
import type { NodeId } from "./types.ts";

const catalogueGroup = 0;

/**
 * Whether a log that ends at `end` may consist of a placeholder. A node that joins through a node whose `_meta` is
 * trimmed gets a made-up batch 0. That differs from the batch 0 of a node that hasn't applied the trim yet, but is no
 * sign of corruption. Once that node has, it answers the next fetch with `restart`.
 */
export function mayBePlaceholder({ group }: Group, end: number): boolean {
  // rule placeholder-is-no-conflict: otherwise a joining node and the leader of `_meta` would both stop
  return group === catalogueGroup && end === 1;
}

/** Starts to verify this log, unless it is already being verified or repaired. `onLogVerified()` gets the result. */
export function verifyOwnLog(g: Group, mismatch: Mismatch, context: StepContext): void {
  if (g.mismatch || g.repairing) return;
  emitEvent(g, context, "found a mismatch");
  g.mismatch = mismatch;
  context.effect({ kind: "verifyLog", group: g.group });
}

/**
 * Handles batches from the upstream that don't continue this log. They aren't written, and this replica verifies its
 * own log before it reports the mismatch.
 */
export function foundBadBatch(g: Group, upstream: Upstream, index: number, context: StepContext): void {
  upstream.isAccepted = false;
  // If the mismatch isn't resolved in time, the replica looks for another upstream.
  if (g.role.kind === "follower") g.role.campaignAtMs = context.nowMs + electionTimeout(context);
  verifyOwnLog(g, { kind: "upstream", node: upstream.node, index }, context);
}

/** A follower received batches that don't continue its log, and found its own log valid. */
export function onBadBatch(g: Group, index: number, node: NodeId, context: StepContext): void {
  if (g.role.kind === "stopped") return;
  // The follower accepts no more batches of this fetch, so it must send a new fetch.
  endFetchOf(g, node, context);
  verifyOwnLog(g, { kind: "follower", node, index, otherLogIsValid: true }, context);
}

/** The upstream found a conflict with this log, verified its own log, and found it valid. */
export function onDisagree(g: Group, upstream: Upstream, index: number, context: StepContext): void {
  if (upstream.ownLogIsValid) stop(g, "stopped: two valid logs conflict", context);
  else verifyOwnLog(g, { kind: "upstream", node: upstream.node, index }, context);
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
  switch (mismatch.kind) {
    case "self":
      // The read error was temporary. Send the batches that followers are waiting for.
      sendBatchesToAll(g, context);
      return;
    case "upstream":
      ownLogVerified(g, mismatch.node, context);
      sendToLeader(g, context, mismatch.node, { kind: "badBatch", group, term, index: mismatch.index });
      return;
    case "follower":
      sendToFollower(g, context, mismatch.node, { kind: "disagree", group, term, index: mismatch.index });
      if (mismatch.otherLogIsValid) stop(g, "stopped: two valid logs conflict", context);
      return;
  }
}

/**
 * This log is valid, so the upstream's log is presumably corrupt. An observer looks for another upstream after the
 * election timeout, because the upstream's repair may take a long time.
 */
function ownLogVerified(g: Group, node: NodeId, context: StepContext): void {
  const upstream = upstreamOf(g);
  if (upstream?.node !== node) return;
  upstream.ownLogIsValid = true;
  if (g.role.kind !== "follower" || upstream.requiresLeader) return;
  g.role.campaignAtMs = context.nowMs + electionTimeout(context);
}

/** The corrupt range was repaired, or is about to be trimmed. The replica looks for the leader again, or campaigns. */
export function onRepaired(g: Group, repaired: Extract<GroupInput, { kind: "repaired" }>, context: StepContext): void {
  const { isWhole, from, digests } = repaired;
  g.repairing = false;
  g.log.repaired(from, digests);
  emitEvent(g, context, isWhole ? "repaired" : "skipped corruption in trimmed batches");
  if (g.role.kind === "follower") g.role.campaignAtMs = context.nowMs + electionTimeout(context);
}

/** Transfers leadership if another voter has the whole log, and steps down in any case. */
function resign(g: Group, context: StepContext): void {
  if (g.role.kind === "leader" && !g.role.transfer) onTransfer(g, undefined, context);
  stepDown(g, "stepped down: corrupt log", context);
}

/** Ends a node's fetch without notifying that node. */
function endFetchOf(g: Group, node: NodeId, context: StepContext): void {
  const found = pendingFetchOf(g, node);
  if (!found) return;
  endFetch(g, found.replica, node, context);
  if (g.role.kind === "leader") checkQuorum(g, g.role, context);
}
