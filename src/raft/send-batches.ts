/**
 * Sends batches and the commit index to the replicas whose fetches were accepted, within their flow-control windows.
 * @module
 */

import { type Group, type PendingFetch, pendingFetchOf, type WindowName } from "./group.ts";
import type { GroupInput } from "./inputs.ts";
import { commitMessage } from "./lag.ts";
import { type StepContext, sendToFollower } from "./step-context.ts";
import type { LeaderMessage, NodeId, ReplicaId } from "./types.ts";

/**
 * Sends the batches that the driver read for a follower. The read returns no batches if they were truncated or trimmed
 * in the meantime.
 */
export function onRead(g: Group, read: Extract<GroupInput, { kind: "read" }>, context: StepContext): void {
  const { to, id, generation, batches } = read;
  const pending = g.pendingFetches.get(to);
  if (!pending || pending.id !== id) return;
  const window = pending.reservedIn;
  context.followers.addInFlight(pending.node, window, -pending.reservedBytes);
  pending.reservedBytes = 0;
  if (pending.next < g.log.base.index) {
    sendToFollower(g, context, pending.node, restartMessage(g, id));
    return;
  }
  if (generation !== g.log.generation) {
    // The log was truncated after the read began, so the batches that were read may be outdated. Read again.
    sendBatches(g, pending, context);
    return;
  }
  const [first] = batches;
  const last = batches.at(-1);
  if (!first || !last || first.index !== pending.next || last.index >= sendLimitOf(g, to)) return;
  const bytes = batches.reduce((sum, batch) => sum + batch.bytes.length, 0);
  pending.hasBacklog = last.index + 1 < pending.readBelow || bytes > context.settings.messageMaxBytes;
  if (pending.hasBacklog && window === "reserve") {
    sendBatches(g, pending, context);
    return;
  }
  pending.next = last.index + 1;
  if (g.role.kind === "leader") g.role.sentEnd = Math.max(g.role.sentEnd, pending.next);
  pending.inFlight.push({ end: pending.next, bytes, window });
  pending.inFlightBytes += bytes;
  context.followers.addInFlight(pending.node, window, bytes);
  pending.sentCommit = g.log.commit;
  const { group, term, log } = g;
  sendToFollower(g, context, pending.node, { kind: "batches", group, term, id, commit: log.commit, batches });
  sendBatches(g, pending, context);
}

/** The log was trimmed. Followers that still need the trimmed batches restart from the new base. */
export function baseMoved(g: Group, context: StepContext): void {
  for (const { node, id, next, reservedBytes } of g.pendingFetches.values()) {
    if (next >= g.log.base.index || reservedBytes > 0) continue;
    sendToFollower(g, context, node, restartMessage(g, id));
  }
}

/** Resumes sending for a group that was waiting for space in the node's flow-control window. */
export function resumeSending(g: Group, node: NodeId, window: WindowName, context: StepContext): void {
  const found = pendingFetchOf(g, node);
  if (found && canSend(g, found) && (window === "main" || !found.hasBacklog)) readBatches(g, found, window, context);
}

/** Sends new batches to all followers. */
export function sendBatchesToAll(g: Group, context: StepContext): void {
  for (const pending of g.pendingFetches.values()) sendBatches(g, pending, context);
}

/** Sends a new commit index to all followers. */
export function sendCommitToAll(g: Group, context: StepContext): void {
  const { log } = g;
  for (const pending of g.pendingFetches.values()) {
    // Batches carry the commit index, too. It is also sent separately, because large batches take longer to arrive.
    if (pending.sentCommit < log.commit) {
      pending.sentCommit = log.commit;
      sendToFollower(g, context, pending.node, commitMessage(g, pending, context));
    }
    sendBatches(g, pending, context);
  }
}

export function restartMessage({ group, term, log: { base } }: Group, id: number): LeaderMessage {
  return { kind: "restart", group, term, id, base: base.index, before: base.before };
}

/** Returns the index below which batches may be sent to a replica. */
function sendLimitOf(g: Group, replica: ReplicaId): number {
  // rule new-voter-gets-all: a new voter's acknowledgement may be needed to commit the very batch that adds it
  const getsAll = g.role.kind === "leader" && g.log.voters.includes(replica);
  return getsAll ? g.log.end : g.log.commit;
}

/** Reads the next batches for a follower, if the flow-control windows of the group and the node allow it. */
export function sendBatches(g: Group, pending: PendingFetch, context: StepContext): void {
  if (!canSend(g, pending)) return;
  const { followers } = context;
  const { node, inFlight, hasBacklog } = pending;
  const isBusy = inFlight.length > 0;
  if (followers.mayRead(g.group, node, "main", isBusy)) readBatches(g, pending, "main", context);
  // On a slow link, large batches can fill the main window for minutes.
  else if (!hasBacklog && followers.mayRead(g.group, node, "reserve", isBusy))
    readBatches(g, pending, "reserve", context);
}

function canSend(g: Group, { replica, reservedBytes, next, credit, inFlight, inFlightBytes }: PendingFetch): boolean {
  if (reservedBytes > 0 || next >= sendLimitOf(g, replica) || next < g.log.base.index) return false;
  // rule one-batch-without-credit: one batch may always be in flight, because a batch may be larger than the window
  return inFlight.length === 0 || inFlightBytes < credit;
}

function readBatches(g: Group, pending: PendingFetch, window: WindowName, context: StepContext): void {
  const { group, log } = g;
  const { replica: to, id, node, next: from, credit, inFlightBytes } = pending;
  const { creditBytes, messageMaxBytes } = context.settings;
  const maxBytes = Math.max(1, Math.min(credit - inFlightBytes, messageMaxBytes));
  // A single batch may exceed `maxBytes`. Reserving the group's whole window limits how many oversized reads can run at
  // once.
  pending.reservedBytes = Math.max(maxBytes, creditBytes);
  pending.reservedIn = window;
  context.followers.addInFlight(node, window, pending.reservedBytes);
  const below = sendLimitOf(g, to);
  pending.readBelow = below;
  context.effect({ kind: "read", group, to, id, generation: log.generation, from, below, maxBytes });
}
