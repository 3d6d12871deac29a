import { Code } from "@connectrpc/connect";
import { isQuotaLimit } from "../../model/quota-limits.ts";
import { isDeletion, isOverload, RequestError } from "../common/errors.ts";

export type ChatErrorReason =
  "failed" | "abandoned" | "gone" | "denied" | "quota" | "unavailable" | "stale" | "tooLarge";

const reasons: Record<ChatErrorReason, readonly [status: number, message: string]> = {
  failed: [500, "The answer has failed. Try again."],
  abandoned: [500, "The answer was abandoned: the server stopped writing it. Try again."],
  gone: [410, "This chat has expired, was deleted, or belongs to another user."],
  denied: [403, "You don't have access to this chat."],
  quota: [413, "Your storage quota is used up. Delete a chat, or wait until one has expired."],
  unavailable: [503, "The chat is unavailable. Try again later."],
  stale: [409, "This chat has changed elsewhere. Read its new messages, then send yours again."],
  tooLarge: [413, "This message is too large. Send a smaller one, or start a new chat."],
};

/** An error of `useChat`. The message is meant for the user, and `cause` has the details. */
export class ChatError extends Error {
  override readonly name = "ChatError";
  readonly reason: ChatErrorReason;
  /** Set if an overloaded cluster has rejected the question. The time after which to ask again. */
  readonly retryAfterMs: number | undefined;

  constructor(
    reason: ChatErrorReason,
    options: ErrorOptions & { readonly message?: string; readonly retryAfterMs?: number | undefined } = {},
  ) {
    super(options.message || reasons[reason][1], options);
    this.reason = reason;
    this.retryAfterMs = options.retryAfterMs;
  }

  /** The HTTP status for a route that fails with this error. */
  get status(): number {
    return reasons[this.reason][0];
  }
}

/** A fault of the caller, which no retry cures. */
export class InvalidRequest extends ChatError {
  constructor(message: string) {
    super("failed", { message });
  }

  override get status(): number {
    return 400;
  }
}

/** A recovery, a repair or a restore has left the chat's stream without any record. */
export class LostHistory extends ChatError {
  constructor() {
    const hint = "Start a new chat, or ask the operator to copy this one from a backup.";
    super("gone", { message: `This chat's history was lost in a server failure. ${hint}` });
  }
}

export function tooLarge(chatMaxBytes: number, { isFull = false } = {}): ChatError {
  const limit = `${Number((chatMaxBytes / 2 ** 20).toPrecision(3))} MiB`;
  const message = isFull
    ? `This chat is too large: it holds ${limit}. Start a new one.`
    : `This message is too large: a chat holds ${limit}. Send a smaller one, or start a new chat.`;
  return new ChatError("tooLarge", { message });
}

export function overloaded(retryAfterMs: number, cause?: unknown): ChatError {
  return new ChatError("unavailable", { cause, message: "The service is busy. Try again in a moment.", retryAfterMs });
}

export function isChatErrorReason(value: unknown): value is ChatErrorReason {
  return typeof value === "string" && Object.hasOwn(reasons, value);
}

export function toChatError(cause: unknown): ChatError {
  if (cause instanceof ChatError) return cause;
  if (!(cause instanceof RequestError)) return new ChatError("failed", { cause });
  if (isOverload(cause)) return overloaded(cause.retryAfterMs, cause);
  const limit = cause.detail?.limit;
  if (limit?.name !== "streams_max" && limit?.name !== "catalogue_max_bytes") {
    return new ChatError(reasonOf(cause), { cause });
  }
  const message = `The service is full: its limit ${limit.name} is ${limit.value}. Delete a chat, or tell the operator.`;
  return new ChatError("quota", { cause, message });
}

/** A move into a store leaves no trace in the cluster, so a backend without one can't tell it from a deletion. */
export function toBackendError(cause: unknown, store: object | undefined): ChatError {
  const error = toChatError(cause);
  if (error.reason !== "gone" || store || error instanceof LostHistory) return error;
  const message = `${error.message} If it has moved to a store, give this backend the option store.`;
  return new ChatError("gone", { message, cause });
}

function reasonOf(error: RequestError): ChatErrorReason {
  const limit = error.detail?.limit?.name ?? "";
  if (isDeletion(error)) return "gone";
  if (error.code === Code.PermissionDenied || error.code === Code.Unauthenticated) return "denied";
  if (isQuotaLimit(limit)) return "quota";
  if (/^(record|batch|request)_max_bytes$/.test(limit)) return "tooLarge";
  return error.isPassing || error.isThrottled ? "unavailable" : "failed";
}
