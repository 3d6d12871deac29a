/**
 * The requests of a chat's route, and their responses. docs/reference/chat-protocol.md has the protocol.
 * @module
 */
import type { UIMessage } from "ai";
import type { ChatRecord } from "./chat-log.ts";
import { limits } from "./limits.ts";
import type { ListQuery } from "./list.ts";
import { isObject } from "./values.ts";

/** The change that a tab requests, independent of the body's messages. */
export interface Intent {
  /** The `answerId` of the last turn that the tab has shown. Null in a new chat, and absent if the tab can't tell. */
  readonly seen?: string | null | undefined;
  /** The id of the message that a question follows. Null means the start, and absent the end. */
  readonly after?: string | null | undefined;
  readonly continues?: string | undefined;
  /** Only this tab runs the answer's browser tools. */
  readonly tab?: string | undefined;
  /** The number of the tab's messages. */
  readonly count?: number | undefined;
  /** Whether this chat is in a store, as far as the tab knows, which a backend without one must then not take for deleted. */
  readonly store?: boolean | undefined;
  /** Whether `message` has only the last step, so that the requests of an agent don't grow with its steps. */
  readonly isLastStep?: boolean | undefined;
  /** Whether the page asks again after `retryAfterMs`, so that the backend needn't wait for an overloaded cluster. */
  readonly retries?: boolean | undefined;
}

export interface Body extends Record<string, unknown> {
  readonly id: string;
  readonly message?: unknown;
  readonly messages?: readonly UIMessage[] | null;
  readonly trigger?: unknown;
  readonly messageId?: unknown;
  readonly chatIntent?: Intent;
  /** The id of the answer to stop. */
  readonly stopAnswer?: string;
  readonly readChat?: { readonly after?: string | undefined };
  readonly listChats?: ListQuery;
}

/** The first event of a turn's response. */
export interface Accepted {
  readonly answerId: string;
  /** The tab that has asked first. */
  readonly tab?: string | undefined;
  /** Whether the backend has a store. */
  readonly store?: boolean | undefined;
}

export interface RecordPage {
  readonly records: (ChatRecord | "restart")[];
  readonly more: boolean;
}

const tabMaxLength = 64;

export function intentOf(
  messages: readonly UIMessage[],
  { trigger, messageId }: Pick<Body, "trigger" | "messageId">,
): Intent {
  const last = messages.at(-1);
  if (last?.role !== "assistant") return { after: messages.at(-2)?.id ?? null };
  if (trigger === "regenerate-message") return { after: last.id };
  return { continues: (messages.find(({ id, role }) => id === messageId && role === "assistant") ?? last).id };
}

export function lastStepOf(message: UIMessage): UIMessage {
  const { parts } = message;
  return { ...message, parts: parts.slice(parts.findLastIndex(({ type }) => type === "step-start") + 1) };
}

/** The messages of a body that has no problem. */
export function messagesIn({ message, messages }: Body): readonly UIMessage[] {
  return messages ?? [message as UIMessage];
}

/** The error message for a malformed body. */
export function problemOf(body: unknown): string | undefined {
  const { id, message, messages, chatIntent = {}, stopAnswer, readChat, listChats } = Object(body);
  const idLimit = `at most ${limits.idMaxLength} characters`;
  if (!isId(id)) return `The body must be JSON with the chat's id, of ${idLimit}`;
  if (stopAnswer !== undefined)
    return isId(stopAnswer) ? undefined : `stopAnswer must be an answer's id, of ${idLimit}`;
  if (readChat !== undefined || listChats !== undefined) return undefined;
  if (!isIntent(chatIntent)) return `chatIntent is malformed. Its ids have ${idLimit}, and its tab ${tabMaxLength}`;
  if (messages?.length === 0 && isObject(message))
    return "The body's messages lack its message. Send only one of the two";
  const sent = messages ?? [message];
  if (Array.isArray(sent) && sent.length > limits.messagesMax) {
    return `The body has more messages than the limit of ${limits.messagesMax}. Send only the last one, as message`;
  }
  if (Array.isArray(sent) && sent.every(isMessage)) return undefined;
  return `The body needs message or messages, with parts, and ids of ${idLimit}`;
}

function isId(value: unknown, maxLength: number = limits.idMaxLength): boolean {
  return typeof value === "string" && value.length <= maxLength;
}

function isIntent(intent: unknown): boolean {
  if (!isObject(intent) || Array.isArray(intent)) return false;
  const { seen, after, continues, tab, count } = intent;
  const hasIds = [seen, after, continues].every((id) => isId(id ?? ""));
  return hasIds && isId(tab ?? "", tabMaxLength) && Number.isInteger(count ?? 0);
}

export function isText(value: unknown): boolean {
  return value === undefined || typeof value === "string";
}

function isMessage(message: unknown): boolean {
  const { id = "", parts } = Object(message);
  return isId(id) && Array.isArray(parts) && parts.every((part) => typeof part?.type === "string");
}
