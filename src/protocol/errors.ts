/**
 * Errors for clients: a Connect code, a message, and always a `tailrace.v1.ErrorDetail`.
 * @module
 */

import { create, fromBinary, type MessageInitShape } from "@bufbuild/protobuf";
import { reflect } from "@bufbuild/protobuf/reflect";
import { Code, ConnectError } from "@connectrpc/connect";
import type { Logger } from "pino";
import { DiskError } from "../model/disk-errors.ts";
import { CallEndedError, type ErrorCode, type ErrorFacts, type Reason, TailraceError } from "../model/errors.ts";
import { withoutTokenSecrets } from "../model/token-secrets.ts";
import { branchMessage } from "../wire/branch.ts";
import { fromCloseReason } from "../wire/close-reason.ts";
import { type ErrorDetail, ErrorDetailSchema, Fate, Reason as WireReason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { fromPosition } from "../wire/position.ts";
import { settingsMessage } from "../wire/settings.ts";
import { bodyTimeoutName, tooLarge } from "./message-body.ts";

/** Describes the failed request. */
export interface ErrorContext {
  readonly callId: string;
  readonly traceId?: string | undefined;
  readonly rpc: string;
  /** The outcome of the failed append. Absent for other requests. */
  readonly fate?: "nothing_written" | "unknown" | undefined;
  /**
   * True if the error ended the whole call, like a shutdown. Such an error says nothing about the outcome of the
   * append, so the client gets the `fate` of this context instead of the error's own.
   */
  readonly endsCall?: boolean;
  /** The number of the failed request in an AppendStream call. */
  readonly requestNumber?: number;
  /** The RPC's limit on the size of a request, if it differs from the default limit. */
  readonly requestMaxBytes?: number;
}

/** Converts anything that a handler throws to an error for the client. Logs each internal error once. */
export type ErrorMapper = (error: unknown, context: ErrorContext) => ConnectError;

/** @param requestMaxBytes The largest request that the connect-es handlers accept. */
export function errorMapper(logger: Logger, requestMaxBytes: number): ErrorMapper {
  return (error, context) => {
    if (error instanceof ConnectError) {
      const detail = detailOf(error);
      if (detail === undefined) return fromConnect(error, context, context.requestMaxBytes ?? requestMaxBytes);
      const isOfFront = error.code === Code.InvalidArgument || error.code === Code.PermissionDenied;
      if (detail.requestId !== "" || !isOfFront) return error;
      // The JSON decoder and the check of origins create their errors without a call, so its id and outcome are added.
      return withDetail(error.code, error.rawMessage, { ...detail, ...common(context) });
    }
    if (error instanceof TailraceError) return fromTailraceError(error, context);
    if (error instanceof CallEndedError) return fromCallEnded(error, context);
    if (error instanceof DiskError) return fromDiskError(context);
    const { callId, traceId, rpc } = context;
    logger.error({ err: error, requestId: callId, traceId, callId, rpc }, "Internal error in a call");
    return internalError(context);
  };
}

/** The error for a bug. Its cause is only in the node's log, under the id of the call. */
function internalError(context: ErrorContext): ConnectError {
  const message = `Internal error in call ${context.callId}: see the node's log`;
  return withDetail(Code.Internal, message, { ...common(context), todo: "Report the call id to the node's operator" });
}

/** The detail of an error. Absent only if this server didn't create the error. */
export function detailOf(error: ConnectError): ErrorDetail | undefined {
  return error.findDetails(ErrorDetailSchema)[0];
}

/** Creates an error with a detail, for failures that are not a `TailraceError`. */
export function withDetail(
  code: Code,
  message: string,
  detail: MessageInitShape<typeof ErrorDetailSchema>,
): ConnectError {
  return new ConnectError(message, code, undefined, [
    { desc: ErrorDetailSchema, value: create(ErrorDetailSchema, detail) },
  ]);
}

/** Maps each error code to its Connect code. */
export const codes: Record<ErrorCode, Code> = {
  invalid_argument: Code.InvalidArgument,
  not_found: Code.NotFound,
  already_exists: Code.AlreadyExists,
  out_of_range: Code.OutOfRange,
  failed_precondition: Code.FailedPrecondition,
  resource_exhausted: Code.ResourceExhausted,
  unavailable: Code.Unavailable,
  data_loss: Code.DataLoss,
  unimplemented: Code.Unimplemented,
  unauthenticated: Code.Unauthenticated,
  permission_denied: Code.PermissionDenied,
};

/** Maps each reason to its protobuf enum value. */
export const reasons: Record<Reason, WireReason> = {
  invalid_field: WireReason.INVALID_FIELD,
  stream_not_found: WireReason.STREAM_NOT_FOUND,
  stream_replaced: WireReason.STREAM_REPLACED,
  group_not_found: WireReason.GROUP_NOT_FOUND,
  subscription_not_found: WireReason.SUBSCRIPTION_NOT_FOUND,
  snapshot_not_found: WireReason.SNAPSHOT_NOT_FOUND,
  stream_exists: WireReason.STREAM_EXISTS,
  below_log_start: WireReason.BELOW_LOG_START,
  past_end: WireReason.PAST_END,
  limit: WireReason.LIMIT,
  disk_full: WireReason.DISK_FULL,
  not_ready: WireReason.NOT_READY,
  damaged: WireReason.DAMAGED,
  not_built: WireReason.NOT_BUILT,
  history_changed: WireReason.HISTORY_CHANGED,
  settings_changed: WireReason.SETTINGS_CHANGED,
  offset_taken: WireReason.OFFSET_TAKEN,
  fenced: WireReason.FENCED,
  stream_closed: WireReason.STREAM_CLOSED,
  stale_writer_sequence: WireReason.STALE_WRITER_SEQUENCE,
  stale_snapshot: WireReason.STALE_SNAPSHOT,
  stale_stamp: WireReason.STALE_STAMP,
  trim_past_snapshot: WireReason.TRIM_PAST_SNAPSHOT,
  stale_epoch: WireReason.STALE_EPOCH,
  sequence_gap: WireReason.SEQUENCE_GAP,
  unknown_producer: WireReason.UNKNOWN_PRODUCER,
  not_leader: WireReason.NOT_LEADER,
  fate_unknown: WireReason.FATE_UNKNOWN,
  cluster_refused: WireReason.CLUSTER_REFUSED,
  policy_changed: WireReason.POLICY_CHANGED,
  unauthenticated: WireReason.UNAUTHENTICATED,
  denied: WireReason.DENIED,
};

const reasonsByNumber = new Map(
  (Object.entries(reasons) as [Reason, WireReason][]).map(([name, number]) => [number, name]),
);

/** The reason in an error's detail. Undefined if it has none. */
export function reasonOf({ reason }: Pick<ErrorDetail, "reason">): Reason | undefined {
  return reasonsByNumber.get(reason);
}

const fates = { nothing_written: Fate.NOTHING_WRITTEN, unknown: Fate.UNKNOWN };

/**
 * Adds a detail to an error from the connect-es handlers. Those handlers report an unparsable or truncated message as
 * INTERNAL, so that code is changed to INVALID_ARGUMENT.
 */
function fromConnect({ code, rawMessage }: ConnectError, context: ErrorContext, requestMaxBytes: number): ConnectError {
  if (code === Code.ResourceExhausted) {
    return fromTailraceError(tooLarge(requestMaxBytes), { ...context, endsCall: true });
  }
  const isUnparsed = code === Code.Internal && /^(parse binary|protocol error: incomplete envelope)/.test(rawMessage);
  const isInvalid = isUnparsed || code === Code.InvalidArgument;
  return withDetail(isInvalid ? Code.InvalidArgument : code, rawMessage, {
    ...common(context),
    reason: isInvalid ? WireReason.INVALID_FIELD : WireReason.UNSPECIFIED,
    todo: "Check the request against tailrace/v1/*.proto, or build it with a protobuf or Connect library",
  });
}

/** Converts an error where no `Call` is available, for example to send it to a peer that passes it on to a client. */
export function rejectionOf(error: TailraceError): ConnectError {
  return fromTailraceError(error, { callId: "", rpc: "", fate: "unknown" });
}

function fromTailraceError(error: TailraceError, context: ErrorContext): ConnectError {
  const { facts } = error;
  // If the error has no `fate` of its own, the append was rejected and nothing was written, even if the context's
  // `fate` is `unknown`. For the exception, see `endsCall`.
  const fate = context.fate && (context.endsCall ? context.fate : (facts.fate ?? "nothing_written"));
  // A client that sends too slowly should get DEADLINE_EXCEEDED, because RESOURCE_EXHAUSTED would blame the node.
  const isTimeout = facts.limit?.name === bodyTimeoutName;
  const own = create(ErrorDetailSchema, {
    ...common({ ...context, fate }),
    ...fromFacts(facts),
    reason: reasons[error.reason],
    todo: error.todo,
  });
  const detail = facts.forwardedDetail ? mergedInto(facts.forwardedDetail, own) : own;
  return withDetail(isTimeout ? Code.DeadlineExceeded : codes[error.code], error.message, detail);
}

/** Another node's detail, with each field that `own` sets, and without the fields that describe that node's call. */
function mergedInto(forwarded: Uint8Array, own: ErrorDetail): ErrorDetail {
  const detail = fromBinary(ErrorDetailSchema, forwarded);
  const [from, to] = [reflect(ErrorDetailSchema, own), reflect(ErrorDetailSchema, detail)];
  const { requestId, requestNumber, fate } = ErrorDetailSchema.field;
  for (const field of [requestId, requestNumber, fate]) to.clear(field);
  for (const field of from.fields) if (from.isSet(field)) to.set(field, from.get(field));
  return detail;
}

function fromCallEnded(error: CallEndedError, context: ErrorContext): ConnectError {
  const code = error.kind === "deadline" ? Code.DeadlineExceeded : Code.Canceled;
  const todo =
    context.fate === "unknown"
      ? "Read the stream to see whether it has the records before you send them again"
      : "Try again with a longer deadline";
  return withDetail(code, error.message, { ...common(context), todo });
}

/** Not logged here: the node logs a disk failure once, and stops. */
function fromDiskError(context: ErrorContext): ConnectError {
  const isAppend = context.fate === "unknown";
  const message = isAppend
    ? "The disk of the node failed, and the append may or may not be stored"
    : "The disk of the node failed";
  const todo = isAppend
    ? "When the node has restarted, read the stream to see whether it has the records before you send them again"
    : "Try again when the node has restarted";
  return withDetail(Code.Internal, message, { ...common(context), todo });
}

/** The fields of a detail that describe the call. */
function common({ callId, fate, requestNumber }: ErrorContext) {
  return {
    requestId: callId,
    fate: fate === undefined ? Fate.UNSPECIFIED : fates[fate],
    ...(requestNumber === undefined ? {} : { requestNumber: BigInt(requestNumber) }),
  };
}

function fromFacts(facts: ErrorFacts) {
  const { stream, field, limit, settings, producer } = facts;
  return {
    ...(stream === undefined ? {} : { stream: withoutTokenSecrets(stream) }),
    ...(field === undefined ? {} : { field: withoutTokenSecrets(field) }),
    streamId: uint64(facts.streamId),
    logStart: uint64(facts.logStart),
    nextOffset: uint64(facts.nextOffset),
    retryAfterMs: facts.retryAfterMs,
    leader: facts.leader,
    fence: facts.fence,
    writerSequence: facts.writerSequence,
    closeReason: fromCloseReason(facts.closeReason),
    ...(facts.branches && { branches: facts.branches.map(branchMessage) }),
    stamp: facts.stamp,
    needsArchive: facts.needsArchive ?? false,
    producer: producer && { ...producer, sequence: fromPosition(producer.sequence) },
    settings: settings && settingsMessage(settings),
    settingsVersion: uint64(settings?.version),
    limit: limit && { name: limit.name, value: BigInt(limit.value), actual: uint64(limit.actual) },
  };
}

function uint64(value: number | undefined): bigint | undefined {
  return value === undefined ? undefined : BigInt(value);
}
