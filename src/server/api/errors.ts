/**
 * Errors for clients: a Connect code, a message, and always a `tailrace.v1.ErrorDetail`.
 * @module
 */
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import type { Logger } from "pino";
import { DiskError } from "../../base/disk-errors.ts";
import { type ErrorCode, type ErrorFacts, type Reason, TailraceError } from "../../base/errors.ts";
import { withoutTokenSecrets } from "../../base/token-secrets.ts";
import {
  type ErrorDetail,
  ErrorDetailSchema,
  Fate,
  Reason as WireReason,
} from "../../wire/gen/tailrace/v1/error_pb.ts";
import { fromPosition } from "../../wire/position.ts";
import { settingsMessage } from "../handlers/settings-message.ts";
import { bodyTimeoutName } from "../rpc/message-body.ts";

/** The call ended before its response: its deadline passed, or the client canceled it. */
export class CallEndedError extends Error {
  override readonly name = "CallEndedError";
  readonly kind: "deadline" | "canceled";

  constructor(kind: "deadline" | "canceled") {
    super(kind === "deadline" ? "The deadline of the call expired" : "The client canceled the call");
    this.kind = kind;
  }
}

/** Describes the failed request. */
export interface ErrorContext {
  readonly callId: string;
  readonly traceId?: string | undefined;
  readonly rpc: string;
  /** The outcome of the failed append. Absent for other requests. */
  readonly fate?: "nothing_written" | "unknown" | undefined;
  /**
   * True if the error ended the whole call. Such an error says nothing about the append, so the client is given the
   * outcome in this context's `fate` field.
   */
  readonly endsCall?: boolean;
  /** The invalid field of the request, if the error doesn't name it. */
  readonly field?: string;
  /** The number of the failed request in an AppendStream call. */
  readonly requestNumber?: number;
  /** The message limit of the RPC, if it differs from the default limit. */
  readonly requestMaxBytes?: number;
}

/**
 * Converts anything that a handler throws to the error for the client, with a detail. Internal errors are logged, once.
 */
export type ErrorMapper = (error: unknown, context: ErrorContext) => ConnectError;

/** @param requestMaxBytes The message limit of connect's handlers. */
export function errorMapper(logger: Logger, requestMaxBytes: number): ErrorMapper {
  return (error, context) => {
    if (error instanceof ConnectError) {
      const detail = detailOf(error);
      if (detail === undefined) return fromConnect(error, context, context.requestMaxBytes ?? requestMaxBytes);
      if (detail.requestId !== "" || error.code !== Code.InvalidArgument) return error;
      // The JSON decoder creates its errors without access to the call, so the id and outcome are added here.
      const fate = fates[context.fate ?? "none"];
      return withDetail(error.code, error.rawMessage, { ...detail, ...common(context), fate });
    }
    if (error instanceof TailraceError) return fromTailraceError(error, context);
    if (error instanceof CallEndedError) return fromCallEnded(error, context);
    if (error instanceof DiskError) return fromDiskError(context);
    const { callId, traceId, rpc } = context;
    logger.error({ err: error, requestId: callId, traceId, callId, rpc }, "Internal error in a call");
    const message = `Internal error in call ${context.callId}: see the log of the node`;
    const todo = "Give the id of the call to the operator of the node";
    return withDetail(Code.Internal, message, { ...common(context), todo, fate: fates[context.fate ?? "none"] });
  };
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
  stream_exists: WireReason.STREAM_EXISTS,
  below_log_start: WireReason.BELOW_LOG_START,
  past_end: WireReason.PAST_END,
  limit: WireReason.LIMIT,
  disk_full: WireReason.DISK_FULL,
  not_ready: WireReason.NOT_READY,
  damaged: WireReason.DAMAGED,
  not_built: WireReason.NOT_BUILT,
  settings_changed: WireReason.SETTINGS_CHANGED,
  offset_taken: WireReason.OFFSET_TAKEN,
  fenced: WireReason.FENCED,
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

const fates = { none: Fate.UNSPECIFIED, nothing_written: Fate.NOTHING_WRITTEN, unknown: Fate.UNKNOWN };

/** Connect's handlers reject some requests without a detail, and report messages that they can't parse as INTERNAL. */
function fromConnect({ code, rawMessage }: ConnectError, context: ErrorContext, requestMaxBytes: number): ConnectError {
  const detail = { ...common(context), fate: fates[context.fate ?? "none"] };
  if (code === Code.ResourceExhausted) {
    return withDetail(code, `Cannot accept the request: the limit request_max_bytes is ${requestMaxBytes}`, {
      ...detail,
      reason: WireReason.LIMIT,
      todo: "Split the request into smaller ones",
      limit: { name: "request_max_bytes", value: BigInt(requestMaxBytes) },
    });
  }
  const isUnparsed = code === Code.Internal && rawMessage.startsWith("parse binary");
  const isInvalid = isUnparsed || code === Code.InvalidArgument;
  return withDetail(isInvalid ? Code.InvalidArgument : code, rawMessage, {
    ...detail,
    reason: isInvalid ? WireReason.INVALID_FIELD : WireReason.UNSPECIFIED,
    todo: "Check the request against tailrace/v1/*.proto, or let a protobuf or Connect library write it",
  });
}

/**
 * Converts an error without the context of a call, for example to send it to a peer that rethrows it as its own error.
 */
export function rejectionOf(error: TailraceError): ConnectError {
  return fromTailraceError(error, { callId: "", rpc: "", fate: "unknown" });
}

function fromTailraceError(error: TailraceError, context: ErrorContext): ConnectError {
  const { facts } = error;
  // If a rejection doesn't state an outcome, the request had no effect. This overrides an unknown outcome in the
  // context.
  const rejected = facts.fate ?? "nothing_written";
  const fate = context.fate === undefined ? "none" : context.endsCall === true ? context.fate : rejected;
  // A client that sends too slowly should get DEADLINE_EXCEEDED, because RESOURCE_EXHAUSTED would blame the node.
  const isTimeout = facts.limit?.name === bodyTimeoutName;
  return withDetail(isTimeout ? Code.DeadlineExceeded : codes[error.code], error.message, {
    ...common(context),
    ...fromFacts(facts),
    reason: reasons[error.reason],
    todo: error.todo,
    fate: fates[fate],
  });
}

function fromCallEnded(error: CallEndedError, context: ErrorContext): ConnectError {
  const code = error.kind === "deadline" ? Code.DeadlineExceeded : Code.Canceled;
  const todo =
    context.fate === "unknown"
      ? "Read the stream to see whether it has the records before you send them again"
      : "Try again with a longer deadline";
  return withDetail(code, error.message, { ...common(context), todo, fate: fates[context.fate ?? "none"] });
}

/** Not logged here: the node logs a disk failure once, and stops. */
function fromDiskError(context: ErrorContext): ConnectError {
  const isAppend = context.fate === "unknown";
  const message = isAppend
    ? "The disk of the node failed, and the append may or may not be stored"
    : "The disk of the node failed";
  const todo = isAppend
    ? "When the node is back, read the stream to see whether it has the records before you send them again"
    : "Try again when the node is back";
  return withDetail(Code.Internal, message, { ...common(context), todo, fate: fates[context.fate ?? "none"] });
}

function common({ callId, field, requestNumber }: ErrorContext) {
  return {
    requestId: callId,
    ...(field === undefined ? {} : { field }),
    ...(requestNumber === undefined ? {} : { requestNumber: BigInt(requestNumber) }),
  };
}

function fromFacts(facts: ErrorFacts) {
  const { stream, streamId, logStart, nextOffset, field, limit, settings, producer, fence, retryAfterMs, leader } =
    facts;
  return {
    ...(stream === undefined ? {} : { stream: withoutTokenSecrets(stream) }),
    ...(streamId === undefined ? {} : { streamId: fromPosition(streamId) }),
    ...(logStart === undefined ? {} : { logStart: fromPosition(logStart) }),
    ...(nextOffset === undefined ? {} : { nextOffset: fromPosition(nextOffset) }),
    ...(field === undefined ? {} : { field: withoutTokenSecrets(field) }),
    ...(retryAfterMs === undefined ? {} : { retryAfterMs }),
    ...(leader === undefined ? {} : { leader }),
    ...(producer === undefined ? {} : { producer: { ...producer, sequence: fromPosition(producer.sequence) } }),
    ...(fence === undefined ? {} : { fence }),
    ...(settings === undefined
      ? {}
      : { settings: settingsMessage(settings), settingsVersion: fromPosition(settings.version) }),
    ...(limit === undefined
      ? {}
      : {
          limit: {
            name: limit.name,
            value: BigInt(limit.value),
            ...(limit.actual === undefined ? {} : { actual: BigInt(limit.actual) }),
          },
        }),
  };
}
