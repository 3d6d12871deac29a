/**
 * Errors of requests that need the leader of a stream, or another node with a copy.
 * @module
 */
import { type ErrorFacts, type NodeAddress, TailraceError } from "../../base/errors.ts";
import { type Limits, limitName } from "../../base/limits.ts";
import { withUnknownOutcome } from "../../stream/stream-errors.ts";

/** Describes a request in errors. */
export interface RequestLabel {
  /** Such as `Cannot append to stream "a"`. */
  readonly what: string;
  readonly stream: string;
  /** The client can always retry the request, because it is a read or idempotent. */
  readonly isRead?: boolean;
  /** The request looks the stream up in the catalogue, so it needs the cluster's leader. */
  readonly isLookup?: boolean;
}

/** Elections are short. */
const retryAfterMs = 200;

/** Another node leads, and the request must not be forwarded. */
export function notLeader({ what, stream }: RequestLabel, leader: NodeAddress | undefined): TailraceError {
  const who = leader === undefined ? "and doesn't know which node is" : `${leader.nodeId} is`;
  const at = leader === undefined || leader.url === "" ? "Ask another node" : `Ask ${leader.nodeId} at ${leader.url}`;
  const words = {
    what,
    why: `this node is not the leader, ${who}`,
    todo: `${at}, or allow this node to forward the request`,
  };
  const facts = { stream, fate: "nothing_written", ...(leader ? { leader } : { retryAfterMs }) } as const;
  return new TailraceError("not_leader", words, facts);
}

/** No leader was found in time. */
export function noLeader({ what, stream, isLookup = false }: RequestLabel, limits: Limits): TailraceError {
  const led = isLookup ? "cluster" : "stream";
  const why = `the ${led} had no leader for ${limits.leaderMaxWaitMs} ms, the limit ${limitName("leaderMaxWaitMs")}`;
  const todo = `Try again. If that doesn't help, check that a majority of the ${led}'s voters is running`;
  return new TailraceError("not_ready", { what, why, todo }, { stream, retryAfterMs, fate: "nothing_written" });
}

/** No node with a copy responded. */
export function noHolder({ what, stream }: RequestLabel): TailraceError {
  const why = "this node has no copy of the stream, and no node that has one answers";
  const todo = "Try again. If that doesn't help, check that the stream's nodes are running";
  return new TailraceError("not_ready", { what, why, todo }, { stream, retryAfterMs, fate: "nothing_written" });
}

/** The stream was created, but this node didn't learn of it in time. */
export function notKnownYet({ what, stream }: RequestLabel, limits: Limits): TailraceError {
  const why = `it was created, but this node did not learn of it within ${limits.leaderMaxWaitMs} ms, the limit ${limitName("leaderMaxWaitMs")}`;
  const todo = "Try again: the stream is not created twice";
  return new TailraceError("not_ready", { what, why, todo }, { stream, retryAfterMs, fate: "nothing_written" });
}

/** The node that was asked doesn't know the stream yet. */
export function behindCatalogue(stream: string): TailraceError {
  const why = "the node that holds it has not learned of its creation yet";
  const words = { what: `Cannot describe stream "${stream}"`, why, todo: "Try again" };
  return new TailraceError("not_ready", words, { stream, retryAfterMs, fate: "nothing_written" });
}

/** The request may have been served, or may still be. */
export function outcomeUnknown({ what, stream, isRead = false }: RequestLabel): TailraceError {
  if (isRead) {
    const words = { what, why: "the stream's leader did not answer", todo: "Try again" };
    return new TailraceError("not_ready", words, { stream, retryAfterMs, fate: "nothing_written" });
  }
  const words = {
    what,
    why: "the node that received the request did not respond, so the outcome is unknown",
    todo: "An append with a producer is safe to retry. Otherwise read the stream first to see whether it was stored",
  };
  return new TailraceError("fate_unknown", words, { stream, fate: "unknown" });
}

/** The error for a request that failed after an earlier attempt with an unknown outcome. */
export function afterUnknownOutcome(label: RequestLabel, error: unknown): TailraceError {
  const isLeaderless =
    error instanceof TailraceError && (error.reason === "not_leader" || error.reason === "not_ready");
  return error instanceof TailraceError && !isLeaderless ? withUnknownOutcome(error) : outcomeUnknown(label);
}

/** This node lags, and doesn't have what is requested yet. */
export function notHereYet({ what, stream }: RequestLabel, wanted: string, facts: ErrorFacts): TailraceError {
  const why = `this node has the stream up to offset ${facts.nextOffset ?? 0}, and not yet ${wanted}`;
  const todo = "Try again, wait longer, or ask the stream's leader";
  return new TailraceError("not_ready", { what, why, todo }, { stream, retryAfterMs, ...facts });
}
