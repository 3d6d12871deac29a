/**
 * Errors of requests that need the leader of a stream, or another node with a copy.
 * @module
 */

import { type ErrorFacts, type NodeAddress, type Reason, TailraceError } from "../model/errors.ts";
import { type Limits, limitName } from "../model/limits.ts";
import { repairStep } from "../model/repair-advice.ts";
import { type StreamOffsets, streamNotFound, withUnknownOutcome } from "../stream/stream-errors.ts";

/** Describes a request in errors. */
export interface RequestLabel {
  /** Such as `Cannot append to stream "a"`. */
  readonly what: string;
  readonly stream: string;
  /** The client can always retry the request, because it is a read or idempotent. */
  readonly isRead?: boolean;
  /** The request looks up the stream by name, so it needs the cluster's leader instead of the stream's leader. */
  readonly isLookup?: boolean;
}

/** How long a client should wait before it retries: about as long as an election takes once it has begun. */
const retryAfterMs = 200;

/** The error for a request that must not be forwarded, if this node is not the leader. */
export function notLeader({ what, stream }: RequestLabel, leader: NodeAddress | undefined): TailraceError {
  const why = leader
    ? `this node is not the leader. The leader is ${leader.nodeId}`
    : "this node is not the leader, and doesn't know the current leader";
  const target = leader?.url ? `${leader.nodeId} at ${leader.url}` : "another node";
  const todo = `Send the request to ${target}, or allow this node to forward it`;
  const facts = { stream, fate: "nothing_written", ...(leader ? { leader } : { retryAfterMs }) } as const;
  return new TailraceError("not_leader", { what, why, todo }, facts);
}

/** No leader was found in time. @param hint What to do, if this node knows the cause. */
export function noLeader(label: RequestLabel, limits: Limits, hint?: string): TailraceError {
  const led = label.isLookup ? "cluster" : "stream";
  const todo = `Try again. If that doesn't help, run "tailrace cluster status", and check that this node can reach a majority of the ${led}'s voters`;
  return notReady(label, `the ${led} had no leader for ${leaderWait(limits)}`, hint ?? todo);
}

/** No node with a copy responded. */
export function noHolder(label: RequestLabel): TailraceError {
  const why = "this node has no replica of the stream, and no node with a replica is responding";
  return notReady(label, why, "Try again. If that doesn't help, check that the stream's nodes are running");
}

export function noCurrentCopy(label: RequestLabel): TailraceError {
  const why = "this node's replica lacks these records, and no node that has them is responding";
  return notReady(label, why, "Try again. If that doesn't help, check that the stream's nodes are running");
}

/** The copies that could be read are corrupt, but a node that didn't respond may have an intact one. */
export function noIntactCopy(label: RequestLabel, corruption: TailraceError): TailraceError {
  const why = `a replica is corrupt (${corruption.why}), and no node with an intact replica is responding`;
  const todo = `Try again. If that doesn't help, start the nodes that are down. If none is down, "tailrace cluster recover" says which folder to repair`;
  return notReady(label, why, todo);
}

/** The local copy is corrupt, and retrying won't help. */
export function corruptCopy(
  { what }: RequestLabel,
  why: string,
  facts: ErrorFacts,
  onlyCopy?: Parameters<typeof repairStep>[0],
): TailraceError {
  const step = onlyCopy
    ? repairStep(onlyCopy)
    : 'run "tailrace repair" on the folder that "tailrace cluster recover" names';
  const todo = `No other voter could serve these records. Unless a node that is down has a copy, ${step}. If an observer has the records, the cluster then copies them back`;
  return new TailraceError("damaged", { what, why, todo }, facts);
}

/** The stream was created, but this node didn't learn of it in time. */
export function notKnownYet(label: RequestLabel, limits: Limits): TailraceError {
  const why = `the stream was created, but this node did not learn of it within ${leaderWait(limits)}`;
  return notReady(label, why, "Try again: a retry doesn't create the stream twice");
}

/** Any other error would suggest that the stream stays. */
export function deletionPending({ what, stream }: RequestLabel): TailraceError {
  const words = {
    what: `${what} yet`,
    why: "the deletion is recorded, and will complete by itself once the cluster's leader reaches the stream's leader",
    todo: "To wait for that, repeat the request. If it takes long, see tailrace cluster status",
  };
  return new TailraceError("not_ready", words, { stream, retryAfterMs });
}

export function nameNotFreeYet(label: RequestLabel): TailraceError {
  const todo = "Try again when the deletion is complete. If it takes long, see tailrace cluster status";
  return notReady(label, "a stream of this name is still being deleted", todo);
}

export function beingDeleted(stream: string): TailraceError {
  return streamNotFound(stream, "it is being deleted", { fate: "nothing_written" });
}

/** A creation has succeeded, but its response needs a description, which has failed with `error`. */
export function createdButUndescribed(stream: string, error: unknown): unknown {
  if (!(error instanceof TailraceError) || error.code !== "unavailable") return error;
  const label = { what: `Stream "${stream}" was created, but can't be described yet`, stream };
  return notReady(label, error.why, "Try again: a retry doesn't create the stream twice");
}

/** The node that was asked doesn't know the stream yet. */
export function behindCatalogue(stream: string): TailraceError {
  const why = "the stream is new, and the node with its replica doesn't know it yet";
  return notReady({ what: `Cannot describe stream "${stream}"`, stream }, why, "Try again");
}

/** The request may have taken effect, or may take effect later. */
export function outcomeUnknown(label: RequestLabel): TailraceError {
  if (label.isRead) return notReady(label, "the stream's leader did not respond", "Try again");
  const words = {
    what: label.what,
    why: "the leader did not confirm the request, so the outcome is unknown",
    todo: "An append with a producer is safe to retry. Before you retry another request, check whether it took effect",
  };
  return new TailraceError("fate_unknown", words, { stream: label.stream, fate: "unknown" });
}

/** The error for a request that failed after an earlier attempt with an unknown outcome. */
export function afterUnknownOutcome(label: RequestLabel, error: unknown): TailraceError {
  const isLeaderless = hasReason(error, "not_leader", "not_ready");
  return error instanceof TailraceError && !isLeaderless ? withUnknownOutcome(error) : outcomeUnknown(label);
}

/** This node lags, and hasn't committed the batch at `index` yet. */
export function notHereYet({ what, stream }: RequestLabel, index: number, nextOffset: number): TailraceError {
  const why = `this node has the stream only up to offset ${nextOffset}, and doesn't have batch ${index} yet`;
  const todo = "Try again, or send the request to the stream's leader";
  return new TailraceError("not_ready", { what, why, todo }, { stream, retryAfterMs, nextOffset });
}

/** Whether `error` is a rejection for one of these reasons. */
export function hasReason(error: unknown, ...reasons: Reason[]): boolean {
  return error instanceof TailraceError && reasons.includes(error.reason);
}

/** Whether the archive, and not a replica, is the cause of a rejection. Unlike its class, this survives forwarding. */
export function isArchiveFailure(error: unknown): boolean {
  return error instanceof TailraceError && error.facts.needsArchive === true;
}

function notReady({ what, stream }: RequestLabel, why: string, todo: string): TailraceError {
  return new TailraceError("not_ready", { what, why, todo }, { stream, retryAfterMs, fate: "nothing_written" });
}

function leaderWait({ leaderMaxWaitMs }: Limits): string {
  return `${leaderMaxWaitMs} ms (the limit ${limitName("leaderMaxWaitMs")})`;
}

/** How long a client should wait before it retries, if this node lags. */
const lagRetryAfterMs = 200;

export function nodeLags(name: string, atLeast: number, facts: StreamOffsets): TailraceError {
  const words = {
    what: `Cannot read stream "${name}" as of offset ${atLeast}`,
    why: `this node has only the records below offset ${facts.nextOffset}`,
    todo: "Try again, use a higher wait_ms, or ask the leader of the stream",
  };
  return new TailraceError("not_ready", words, { stream: name, ...facts, retryAfterMs: lagRetryAfterMs });
}
