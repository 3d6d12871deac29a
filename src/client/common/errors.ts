/**
 * The error of a failed request. Its `kind` says how the request failed, and `nothingWritten` says whether an append
 * certainly had no effect.
 * @module
 */

import { Code, ConnectError } from "@connectrpc/connect";
import { wasNotAccepted } from "../../base/http2-errors.ts";
import { retryAfterWaitMs } from "../../base/retry-after.ts";
import type { CloseReason } from "../../model/close-reason.ts";
import { toCloseReason } from "../../wire/close-reason.ts";
import { type ErrorDetail, ErrorDetailSchema, Fate, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import { toPosition } from "./position.ts";

/**
 * How a request failed.
 * - `refused`: the request was rejected. `detail` says why. Without `detail`, a proxy or another server answered, and
 *   the outcome is unknown.
 * - `unreachable`: the request never reached a node, so it had no effect.
 * - `lost`: no complete response arrived. An append may have been written.
 * - `aborted`: the caller's own signal ended the request.
 */
export type FailureKind = "refused" | "unreachable" | "lost" | "aborted";

/** The batch that a stream expects next from a producer. */
export interface ProducerPlace {
  readonly epoch: number;
  /** Number of the batch in its epoch, from 0. */
  readonly sequence: number;
}

/** A failed precondition of an append, with the stream's actual state. */
export type Conflict =
  /** Another append came first. */
  | { readonly kind: "offsetTaken"; readonly nextOffset: number }
  /** The stream has a different fence token. An empty `fence` means that it has none. */
  | { readonly kind: "fenced"; readonly fence: Uint8Array }
  /** The producer is in a higher epoch. */
  | { readonly kind: "staleEpoch"; readonly expected: ProducerPlace }
  /** Batches before this one are missing, or a new epoch didn't begin at 0. */
  | { readonly kind: "sequenceGap"; readonly expected: ProducerPlace }
  /** The stream doesn't know the producer, and the request is a very late retry of batch 0, or a later batch. */
  | { readonly kind: "unknownProducer"; readonly expected: ProducerPlace };

/** A request failed. The message is one sentence without a full stop. */
export class RequestError extends Error {
  override readonly name = "RequestError";
  readonly kind: FailureKind;
  readonly code: Code;
  /** The error details that the node sent. Absent if the error came from a proxy, another server or the connection. */
  readonly detail: ErrorDetail | undefined;
  /** Milliseconds that the node or a proxy asks the client to wait before retrying, or 0. */
  readonly retryAfterMs: number;

  constructor(kind: FailureKind, code: Code, message: string, detail?: ErrorDetail, cause?: unknown) {
    super(message, { cause });
    this.kind = kind;
    this.code = code;
    this.detail = detail;
    this.retryAfterMs = detail?.retryAfterMs ?? retryAfterMsOf(cause);
  }

  /**
   * Why the node rejected the request, as named in docs/reference/errors.md. Undefined without a detail, or if the
   * reason is from a newer version.
   */
  get reason(): keyof typeof Reason | undefined {
    return (Object.keys(Reason) as (keyof typeof Reason)[]).find((name) => Reason[name] === this.detail?.reason);
  }

  /** With the reason STREAM_CLOSED: why the stream was closed. */
  get closeReason(): CloseReason | undefined {
    return this.reason === "STREAM_CLOSED" ? toCloseReason(this.detail?.closeReason) : undefined;
  }

  /** A hint of one sentence on what to do. Empty if there is none. */
  get todo(): string {
    if (this.detail !== undefined) return this.detail.todo;
    const tls = tlsOf(this);
    if (tls) return tls.todo;
    if (isTokenFailure(this)) return "Make the token function return a token";
    if (isMismatch(this)) return "Check the URL's scheme, host and port, and the certificates";
    if (this.kind === "lost") return "Check the node, its address, the network, and whether this process is overloaded";
    const isDown = this.kind === "unreachable" && this.code === Code.Unavailable;
    return isDown ? "Start the node, or check its address" : "";
  }

  /** The append's failed precondition; absent for all other failures. */
  get conflict(): Conflict | undefined {
    return this.detail && conflictOf(this.detail);
  }

  /**
   * Whether the append certainly had no effect. If the request may have reached a node, only the node's `detail` can
   * confirm this: a response without `detail` may come from a proxy that lost the node's response. `false` means that
   * the outcome is unknown. This property is meaningful only for appends.
   */
  get nothingWritten(): boolean {
    if (this.kind === "unreachable") return true;
    return this.kind === "refused" && this.detail !== undefined && this.detail.fate !== Fate.UNKNOWN;
  }

  /**
   * Whether the failure is transient: the connection failed, the call timed out, or the node was not ready. A TLS mismatch
   * between client and node is not transient.
   */
  get isPassing(): boolean {
    if (marksOf(this).firstContact === "mismatch") return false;
    if (this.kind === "unreachable") return !tlsOf(this)?.isPermanent;
    // The client and the node both watch a deadline, and either may notice first.
    if (this.kind === "lost" || this.code === Code.DeadlineExceeded) return true;
    // NOT_LEADER is permanent, because this request forbids forwarding. The detail names the leader.
    return this.code === Code.Unavailable && this.detail?.reason !== Reason.NOT_LEADER;
  }

  /** Whether a temporary limit rejected the request. It had no effect, and `retryAfterMs` says when to retry. */
  get isThrottled(): boolean {
    const { reason, retryAfterMs, limit } = this.detail ?? {};
    if (!this.nothingWritten || reason !== Reason.LIMIT || retryAfterMs === undefined) return false;
    return !openCallLimits.has(limit?.name ?? "");
  }

  /** Whether to retry an append that has a producer: the retry may succeed, or reveal the outcome of this try. */
  get isWorthATry(): boolean {
    if (isTokenFailure(this)) return false;
    return this.isPassing || (this.detail?.fate === Fate.UNKNOWN && this.code !== Code.FailedPrecondition);
  }
}

/** Consumers outlast a full disk: only after their progress can an operator trim. */
export function isDiskFull({ detail }: RequestError): boolean {
  return detail?.reason === Reason.DISK_FULL;
}

/** Caps the wait that a proxy can ask for, so that a writer doesn't stall for hours. */
export const retryAfterMaxMs = 5 * 60_000;

/** The `Retry-After` header of a proxy, whose errors have no `ErrorDetail`, in milliseconds. 0 without the header. */
function retryAfterMsOf(error: unknown): number {
  if (!(error instanceof ConnectError)) return 0;
  return readRetryAfter(error.metadata.get("retry-after") ?? "", Date.now());
}

/** @param text Seconds or an HTTP date; anything else counts as 0. */
export function readRetryAfter(text: string, nowMs: number): number {
  return Math.min(retryAfterWaitMs(text, nowMs) ?? 0, retryAfterMaxMs);
}

/**
 * Limits that clear only when calls end. The open calls may be the caller's own, so waiting for the limit to clear
 * could deadlock.
 */
const openCallLimits = new Set(["client_connections_max", "client_calls_max", "client_tails_max", "user_calls_max"]);

/**
 * Whether the client has too many open calls or connections. A lost connection and its calls count toward the limits
 * until the node notices the loss.
 */
export function hasTooManyOpen({ nothingWritten, detail }: RequestError): boolean {
  return nothingWritten && openCallLimits.has(detail?.limit?.name ?? "");
}

function conflictOf({ reason, nextOffset, fence, producer }: ErrorDetail): Conflict | undefined {
  const { epoch = 0, sequence = 0n } = producer ?? {};
  const expected = { epoch, sequence: toPosition(sequence, "producer.sequence") };
  switch (reason) {
    case Reason.OFFSET_TAKEN:
      return { kind: "offsetTaken", nextOffset: toPosition(nextOffset ?? 0n, "next_offset") };
    case Reason.FENCED:
      return { kind: "fenced", fence: fence ?? new Uint8Array(0) };
    case Reason.STALE_EPOCH:
      return { kind: "staleEpoch", expected };
    case Reason.SEQUENCE_GAP:
      return { kind: "sequenceGap", expected };
    case Reason.UNKNOWN_PRODUCER:
      return { kind: "unknownProducer", expected };
    default:
      return undefined;
  }
}

/** @throws {RequestError} The client was closed before the call. Calls in progress end without an error. */
export function checkOpen(closed: { readonly aborted: boolean }, call: string): void {
  if (closed.aborted) throw new RequestError("unreachable", Code.Canceled, `Cannot ${call}: the client is closed`);
}

/**
 * A call has received no data for too long. A call that is aborted with this error counts as a failure of the node,
 * unlike a call that the caller aborts.
 */
export class SilenceError extends RequestError {
  constructor(silenceMaxMs: number) {
    super("lost", Code.DeadlineExceeded, `nothing arrived for ${silenceMaxMs / 1_000} s`);
  }
}

export class StaleError extends RequestError {
  constructor(message = "the node has lost contact with the leader, and may lack records") {
    super("refused", Code.Unavailable, message);
  }
}

/** Returns an error if a response, or a frame of a tail, says that its node is stale. */
export function stalenessOf(message: object): RequestError | undefined {
  const { stale, frame } = message as { stale?: boolean; frame?: { value?: { stale?: boolean } } };
  return (stale ?? frame?.value?.stale) ? new StaleError() : undefined;
}

/** Whether the node can't read its copy of the stream. Other nodes may have an intact copy. */
export function isCopyFailure({ kind, code, detail }: RequestError): boolean {
  const reason = detail?.reason;
  return kind === "refused" && (reason === Reason.DAMAGED || (code === Code.Internal && reason === Reason.UNSPECIFIED));
}

/**
 * Whether the token function has failed. That ends a call at once. Only readers and workers that are already running
 * keep retrying: the function of a page fails whenever the page is offline.
 */
export function isTokenFailure({ kind, code }: RequestError): boolean {
  return kind === "unreachable" && code === Code.Unauthenticated;
}

/** Whether a node has rejected a batch for its size or for one of its records, so that a part of it may be accepted. */
export function isAboutRecords({ kind, nothingWritten, code, detail }: RequestError): boolean {
  if (kind !== "refused" || !nothingWritten) return false;
  return code === Code.InvalidArgument || /(record|batch|request)_max/.test(detail?.limit?.name ?? "");
}

/**
 * Whether the stream has forgotten the producer after days of inactivity, or has lost its latest batches in a disk
 * failure.
 */
export function isForgotten(error: unknown): boolean {
  const conflict = error instanceof RequestError && error.nothingWritten ? error.conflict?.kind : undefined;
  return conflict === "unknownProducer" || conflict === "sequenceGap";
}

/** The same failure, with a message that begins with its context. */
export function inContext(context: string, { kind, code, message, detail, cause }: RequestError): RequestError {
  return new RequestError(kind, code, `${context}: ${message}`, detail, cause);
}

/** An error of `tailrace.services`. */
export type ServiceError = ConnectError & Pick<RequestError, "reason" | "todo">;

/** Turns a `ConnectError` into a `ServiceError`. */
export function withReason(error: unknown): unknown {
  if (!(error instanceof ConnectError)) return error;
  const { reason, todo } = toRequestError(error);
  return Object.assign(error, { reason, todo });
}

/** Whether the stream was deleted, and perhaps created again. */
export function isDeletion({ detail }: RequestError): boolean {
  return detail?.reason === Reason.STREAM_NOT_FOUND || detail?.reason === Reason.STREAM_REPLACED;
}

/** Whether the cluster has rejected a new stream because it is overloaded. */
export function isOverload({ detail }: RequestError): boolean {
  return detail?.limit?.name === "overload_delay_ms";
}

/** For a reader that has asked for an offset which the stream once had: whether a restore has lost records. */
export function hasLostRecords({ reason }: RequestError): boolean {
  return reason === "HISTORY_CHANGED" || reason === "PAST_END";
}

/** Why a client has never reached a node: all its addresses are mismatches, or some accept no connection. */
export type FirstContact = "mismatch" | "down";

/** Set on the errors of transports, so that they last through every conversion to a `RequestError`. */
interface Marks {
  /** The server is not a node's API, or its TLS doesn't match the client's. */
  isMismatch?: boolean;
  /** A 404 that is not from a node. Some proxies answer so until their node has started. */
  isUnrouted?: boolean;
  /** No response began, and the runtime hides whether it has connected. */
  isOpaque?: boolean;
  /** Only this call's connection has failed. */
  isNodeUp?: boolean;
  /** The node is down, and a retry would go to another one. */
  hasFallback?: boolean;
  /** The call may have taken effect, and must not be repeated. */
  isFinal?: boolean;
  /** An earlier try of the call, at another node, has got no response. */
  followsLostTry?: boolean;
  /** The stream that the call has named, perhaps only after it had asked for the id. */
  streamId?: bigint | undefined;
  firstContact?: FirstContact;
}

export function marksOf({ cause }: RequestError): Marks {
  return Object(cause);
}

export function marked(error: ConnectError, marks: Marks): ConnectError {
  return Object.assign(error, marks);
}

/** Whether a caller that waits for the nodes to start should retry. */
export function mayBeStarting(failure: RequestError): boolean {
  return marksOf(failure).isUnrouted || failure.isPassing;
}

export function isMismatch(error: RequestError): boolean {
  return marksOf(error).isMismatch ?? tlsOf(error)?.isMismatch ?? false;
}

function tlsOf(error: unknown): NotConnectedError["tls"] {
  if (error instanceof NotConnectedError) return error.tls;
  return error instanceof Error ? tlsOf(error.cause) : undefined;
}

/** Thrown by a transport that could not connect: no byte of the request was sent. */
export class NotConnectedError extends Error {
  override readonly name = "NotConnectedError";
  /** Set if the TLS handshake has failed. */
  declare tls?: { readonly isMismatch: boolean; readonly isPermanent: boolean; readonly todo: string };
}

/**
 * Codes that Connect and the runtimes give to a broken connection, a truncated response or a proxy's error page.
 * Without error details from a node, these codes don't show whether the request had an effect.
 */
const brokenCodes: readonly Code[] = [
  Code.Canceled,
  Code.Unknown,
  Code.Aborted,
  Code.Unavailable,
  Code.Internal,
  Code.DeadlineExceeded,
  Code.InvalidArgument,
  Code.OutOfRange,
  Code.DataLoss,
];

/**
 * Converts any error of a call to a `RequestError`.
 * @param signal The caller's own signal, to distinguish an abort from a lost connection.
 */
export function toRequestError(error: unknown, signal?: AbortSignal): RequestError {
  if (error instanceof RequestError) return error;
  const connectError = ConnectError.from(error);
  const { code, rawMessage } = connectError;
  if (signal?.reason instanceof SilenceError) return signal.reason;
  if (signal?.aborted) return new RequestError("aborted", Code.Canceled, rawMessage, undefined, error);
  const [detail] = connectError.findDetails(ErrorDetailSchema);
  // For the application, records that it has read are lost.
  if (detail?.reason === Reason.HISTORY_CHANGED)
    return new RequestError("refused", Code.DataLoss, rawMessage, detail, error);
  if (detail) return new RequestError("refused", code, rawMessage, detail, error);
  // Cloudflare's error has no code. No later request of this invocation can succeed.
  if (/too many subrequests/i.test(rawMessage)) {
    const hint = "raise the writer's batchIntervalMs, or the Worker's limit";
    return new RequestError("refused", Code.ResourceExhausted, `too many subrequests: ${hint}`, undefined, error);
  }
  if (connectError.cause instanceof NotConnectedError || wasNotAccepted(connectError.cause)) {
    return new RequestError("unreachable", code, rawMessage, undefined, error);
  }
  if ("digest" in connectError) {
    // Next.js must get its own error back: see `postByFetch`.
    return Object.assign(new RequestError("refused", code, rawMessage), { digest: connectError.digest });
  }
  const isBroken = brokenCodes.includes(code) || isWithoutMessage(connectError);
  // The runtimes' own words don't say what has failed.
  const message = rawMessage.replace(/^(http\/2 stream closed.*|aborted|terminated)$/, "the connection broke ($1)");
  return new RequestError(isBroken ? "lost" : "refused", code, message, undefined, error);
}

/**
 * Whether Connect received a response without a message. Connect reports that as Unimplemented. A real Unimplemented
 * error from a server can be told apart because it has headers.
 */
function isWithoutMessage({ code, metadata }: ConnectError): boolean {
  return code === Code.Unimplemented && metadata.entries().next().done === true;
}

/** Marks the outcome as unknown, for an append that an earlier try may have written. */
export function withUnknownOutcome(failure: RequestError): RequestError {
  const { kind, code, message, detail } = failure;
  if (!failure.nothingWritten) return failure;
  if (kind !== "refused") return new RequestError("lost", code, message, detail, failure);
  const unknown = detail && { ...detail, fate: Fate.UNKNOWN };
  return new RequestError(kind, code, message, unknown, failure);
}
