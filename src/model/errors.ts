/**
 * Errors for users. Every rejection says what failed, why, and what to do. The server turns a rejection into a Connect
 * code with a `tailrace.v1.ErrorDetail`, and the command line prints it as one line.
 * @module
 */

import type { ProducerPosition } from "./batch.ts";
import type { Branch } from "./branch.ts";
import type { CloseReason } from "./close-reason.ts";
import type { VersionedSettings } from "./stream-settings.ts";
import { withoutTokenSecrets } from "./token-secrets.ts";

/** Why a request failed; each is a `tailrace.v1.Reason` of the same name. */
export type Reason =
  | "invalid_field"
  | "stream_not_found"
  | "stream_replaced"
  | "group_not_found"
  | "subscription_not_found"
  | "snapshot_not_found"
  | "stream_exists"
  | "below_log_start"
  | "past_end"
  | "history_changed"
  | "limit"
  | "disk_full"
  | "not_ready"
  | "damaged"
  | "not_built"
  | "settings_changed"
  | "offset_taken"
  | "fenced"
  | "stream_closed"
  | "stale_writer_sequence"
  | "stale_snapshot"
  | "stale_stamp"
  | "trim_past_snapshot"
  | "stale_epoch"
  | "sequence_gap"
  | "unknown_producer"
  | "not_leader"
  | "fate_unknown"
  | "cluster_refused"
  | "policy_changed"
  | "unauthenticated"
  | "denied";

/** The Connect code of a reason. */
export type ErrorCode =
  | "invalid_argument"
  | "not_found"
  | "already_exists"
  | "out_of_range"
  | "failed_precondition"
  | "resource_exhausted"
  | "unavailable"
  | "data_loss"
  | "unimplemented"
  | "unauthenticated"
  | "permission_denied";

const codes: Record<Reason, ErrorCode> = {
  invalid_field: "invalid_argument",
  stream_not_found: "not_found",
  stream_replaced: "not_found",
  group_not_found: "not_found",
  subscription_not_found: "not_found",
  snapshot_not_found: "not_found",
  stream_exists: "already_exists",
  below_log_start: "out_of_range",
  past_end: "out_of_range",
  history_changed: "failed_precondition",
  limit: "resource_exhausted",
  disk_full: "resource_exhausted",
  not_ready: "unavailable",
  damaged: "data_loss",
  not_built: "unimplemented",
  settings_changed: "failed_precondition",
  offset_taken: "failed_precondition",
  fenced: "failed_precondition",
  stream_closed: "failed_precondition",
  stale_writer_sequence: "failed_precondition",
  stale_snapshot: "failed_precondition",
  stale_stamp: "failed_precondition",
  trim_past_snapshot: "failed_precondition",
  stale_epoch: "failed_precondition",
  sequence_gap: "failed_precondition",
  unknown_producer: "failed_precondition",
  not_leader: "unavailable",
  fate_unknown: "unavailable",
  cluster_refused: "failed_precondition",
  policy_changed: "failed_precondition",
  unauthenticated: "unauthenticated",
  denied: "permission_denied",
};

/** An exceeded limit. The name ends with the unit, as in `batch_max_bytes`. */
export interface LimitFacts {
  readonly name: string;
  readonly value: number;
  readonly actual?: number;
}

export interface NodeAddress {
  readonly nodeId: string;
  /** URL of the node's API port. Empty if unknown. */
  readonly url: string;
}

/** The machine-readable part of a rejection. End positions are exclusive, and times are milliseconds. */
export interface ErrorFacts {
  readonly stream?: string;
  readonly streamId?: number;
  readonly logStart?: number;
  readonly nextOffset?: number;
  /** Path of the request's field, in proto names. */
  readonly field?: string;
  readonly limit?: LimitFacts;
  /** The stream's current settings. */
  readonly settings?: VersionedSettings;
  /**
   * Set if `why` quotes a stream's settings: the cause for a caller who may not view the stream. It is never sent, so the
   * node that creates the error must choose.
   */
  readonly whyWithoutView?: string;
  /** The epoch and sequence that would be accepted from the producer. */
  readonly producer?: ProducerPosition;
  /** The current fence token. Empty if there is none. */
  readonly fence?: Uint8Array;
  /** The last writer sequence of the stream. */
  readonly writerSequence?: Uint8Array;
  readonly closeReason?: CloseReason;
  readonly branches?: readonly Branch[];
  /** The stamp that the leader would accept now. */
  readonly stamp?: string;
  readonly retryAfterMs?: number;
  /** The archive has not delivered the requested records. */
  readonly needsArchive?: true;
  /** The node that leads the stream. */
  readonly leader?: NodeAddress;
  /**
   * The outcome of an append. If absent, either the error is not about an append, or the append certainly wrote
   * nothing.
   */
  readonly fate?: "nothing_written" | "unknown";
  /**
   * The serialized `ErrorDetail`, if another node has rejected the request. The client gets all of it, also what this
   * node has not decoded or doesn't know. The other facts replace its fields.
   */
  readonly forwardedDetail?: Uint8Array;
}

/** The text of a rejection. `what` and `why` form the message, and `todo` is the hint. */
export interface ErrorWords {
  readonly what: string;
  readonly why: string;
  readonly todo: string;
}

/** A rejected request. It is never a bug, so it is never logged with a stack trace. */
export class TailraceError extends Error {
  override readonly name = "TailraceError";
  readonly code: ErrorCode;
  readonly reason: Reason;
  /** The part of the message that gives the cause. */
  readonly why: string;
  readonly todo: string;
  readonly facts: ErrorFacts;

  constructor(reason: Reason, words: ErrorWords, facts: ErrorFacts = {}) {
    const why = withoutTokenSecrets(words.why);
    super(`${withoutTokenSecrets(words.what)}: ${why}`);
    this.code = codes[reason];
    this.reason = reason;
    this.why = why;
    this.todo = withoutTokenSecrets(words.todo);
    this.facts = facts;
  }

  /** The part of the message that says what failed. */
  get what(): string {
    return this.message.slice(0, -this.why.length - ": ".length);
  }

  /** A copy with further facts, which replace those of the same name. */
  withFacts(facts: ErrorFacts): TailraceError {
    return new TailraceError(this.reason, this, { ...this.facts, ...facts });
  }
}

/** The call ended before its response: its deadline passed, or the client canceled it. */
export class CallEndedError extends Error {
  override readonly name = "CallEndedError";
  readonly kind: "deadline" | "canceled";

  constructor(kind: "deadline" | "canceled") {
    super(kind === "deadline" ? "The deadline of the call expired" : "The client canceled the call");
    this.kind = kind;
  }
}

/** Names the field of the request that an error is about, unless the error names one already. */
export function atField(error: unknown, field: string): unknown {
  return error instanceof TailraceError && error.facts.field === undefined ? error.withFacts({ field }) : error;
}

/** A field of a request is invalid. `field` is its path in proto names, and `why` completes "Invalid FIELD: ...". */
export function invalidField(field: string, why: string, todo: string): TailraceError {
  return new TailraceError("invalid_field", { what: `Invalid ${field}`, why, todo }, { field });
}

/** A limit was exceeded. Every such error must name the limit and its value. */
export function limitExceeded(what: string, limit: LimitFacts, todo: string, facts: ErrorFacts = {}): TailraceError {
  const { name, value, actual } = limit;
  const why =
    actual === undefined ? `the limit ${name} is ${value}` : `${actual} is over the limit ${name} of ${value}`;
  return new TailraceError("limit", { what, why, todo }, { ...facts, limit });
}
