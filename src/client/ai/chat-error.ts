import { Code } from "@connectrpc/connect";
import { isQuotaLimit } from "../../model/quota-limits.ts";
import { isDeletion, RequestError } from "../common/errors.ts";

export type ChatErrorReason = "failed" | "abandoned" | "gone" | "denied" | "quota" | "unavailable";

const messages: Record<ChatErrorReason, string> = {
  failed: "The answer has failed. Try again.",
  abandoned: "The answer was abandoned: the server stopped writing it. Try again.",
  gone: "This chat has expired, or belongs to another user.",
  denied: "You don't have access to this chat.",
  quota: "Your storage quota is used up. Try again when older chats have expired.",
  unavailable: "The chat is unavailable. Try again later.",
};

/** An error of `useChat`. The message is meant for the user, and `cause` has the details. */
export class ChatError extends Error {
  override readonly name = "ChatError";
  readonly reason: ChatErrorReason;

  constructor(reason: ChatErrorReason, options: ErrorOptions & { readonly message?: string } = {}) {
    super(options.message || messages[reason], options);
    this.reason = reason;
  }
}

export function isChatErrorReason(value: unknown): value is ChatErrorReason {
  return typeof value === "string" && Object.hasOwn(messages, value);
}

export function toChatError(cause: unknown): ChatError {
  return cause instanceof ChatError ? cause : new ChatError(reasonOf(cause), { cause });
}

/** For a failed read of an answer, whose chat may still exist. */
export function toAnswerError(cause: unknown): ChatError {
  const isGone = cause instanceof RequestError && (isDeletion(cause) || cause.reason === "BELOW_LOG_START");
  return isGone
    ? new ChatError("gone", { cause, message: "This answer has expired, or was deleted." })
    : toChatError(cause);
}

function reasonOf(error: unknown): ChatErrorReason {
  if (!(error instanceof RequestError)) return "failed";
  if (isDeletion(error)) return "gone";
  if (error.code === Code.PermissionDenied || error.code === Code.Unauthenticated) return "denied";
  if (isQuotaLimit(error.detail?.limit?.name)) return "quota";
  return error.isPassing || error.isThrottled ? "unavailable" : "failed";
}
