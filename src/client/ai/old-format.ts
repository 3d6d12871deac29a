/**
 * The chats of version 0.3, in which the page's messages are the history, and each answer keeps its stream. A chat
 * keeps this format while only old pages use it, and with `history: false`.
 * @module
 */
import { generateId, type UIMessage } from "ai";
import { ChatError } from "./chat-error.ts";
import type { Header } from "./entries.ts";
import { approvalsIn, withCallsClosed } from "./tool-calls.ts";
import { isEqual } from "./values.ts";

export interface OldTurn extends Header {
  readonly type?: undefined;
  /** The number of earlier messages that remain. An edit or a regeneration drops the rest. */
  readonly kept: number;
  readonly added: readonly UIMessage[];
  /** The assistant's message that the answer continues, after a tool's result or an approval. */
  readonly continued?: UIMessage | undefined;
}

export interface OldChat {
  /** The number of messages that a trim has deleted. */
  readonly trimmed: number;
  /** The messages of the last turn's request. With `history: false`, there are none. */
  readonly stored: readonly UIMessage[];
  /** The answer that each approval has started. */
  readonly approvals: ReadonlyMap<string, string>;
}

/** The request header with the key that names an answer in this format. */
export const answerIdHeader = "idempotency-key";

/** The `tab` of an old page's turn in a converted chat. */
export const oldPageTab = "old";

/** The response of a backend that needs the page's history. It has written nothing. */
export const historyRequired = "The body must be JSON with the chat's id and messages";

const notice: UIMessage = { id: "reload", role: "assistant", parts: [{ type: "text", text: "Reload the page." }] };

/** With these fields in each new record, an old page shows the notice, and an old backend can append. */
export const fieldsForOldReaders: Pick<OldTurn, "kept" | "added"> = { kept: 0, added: [notice] };

interface Before {
  readonly messages: readonly UIMessage[];
  readonly old: OldChat | undefined;
  readonly last: { readonly continues?: string | undefined; readonly answer?: unknown } | undefined;
}

export function applyOldTurn(before: Before, turn: OldTurn): Pick<Before, "messages" | "old"> {
  const { old, last } = before;
  const { kept, added, continued } = turn;
  if (last && !old) return { messages: withMessage(merged(before, added), continued), old };
  const trimmed = Math.min(old?.trimmed ?? kept, kept);
  const stored = (old?.stored ?? []).slice(0, kept - trimmed).concat(added);
  const approvals = new Map(old?.approvals);
  for (const id of approvalsIn(continued, "approval-responded")) approvals.set(id, turn.answerId);
  return { messages: withMessage(stored, continued), old: { trimmed, stored, approvals } };
}

/** An old backend sees only the notice in a converted chat, so its `kept` would drop everything. */
function merged({ messages: stored, last }: Before, added: readonly UIMessage[]): readonly UIMessage[] {
  let messages = stored;
  for (const message of added.filter(({ id }) => id !== notice.id)) {
    const at = messages.findIndex(({ id }) => id === message.id);
    const hasUnmovedAnswer = message.id === last?.continues && !last.answer;
    if (at === -1 || hasUnmovedAnswer) messages = withMessage(messages, message);
    else if (message === added.at(-1) && message.role === "user") messages = [...messages.slice(0, at), message];
  }
  return messages;
}

function withMessage(messages: readonly UIMessage[], message: UIMessage | undefined): readonly UIMessage[] {
  if (message === undefined) return messages;
  if (!messages.some(({ id }) => id === message.id)) return [...messages, message];
  return messages.map((each) => (each.id === message.id ? message : each));
}

/** The record that takes an old chat to these messages. */
export function oldTurnOf(
  { chatId, answerId, title, continues }: Header & { readonly continues?: string | undefined },
  messages: readonly UIMessage[],
  { trimmed, stored }: Pick<OldChat, "trimmed" | "stored"> = { trimmed: 0, stored: [] },
): OldTurn {
  const changed = messages.findIndex((message, at) => !isEqual(message, stored[at]));
  const same = changed === -1 ? messages.length : changed;
  const continued = messages.find(({ id }) => id === continues);
  return { chatId, answerId, title, continued, kept: trimmed + same, added: messages.slice(same) };
}

/** Whether the chat was written with `history: false`, so that its messages are elsewhere. */
export function lacksHistory({ old }: { readonly old?: OldChat | undefined }): boolean {
  return old?.stored.length === 0;
}

/** Whether the chat whose last record begins with this text has nothing to move. */
export function staysOld(start: string, { store }: { readonly store: unknown }): boolean {
  return store ? start.endsWith('"kept":0,"added":[]}') : !/"added":\s*\[\{"id":\s*"reload"/.test(start);
}

/** With `history: false`: the record of a request, the model's messages, and the answer that has used its approval. */
export function turnWithoutHistory(
  header: Header,
  sent: readonly UIMessage[],
  continues: string | undefined,
  old: OldChat | undefined,
): { entry: OldTurn; messages: UIMessage[]; usedBy: string | undefined } {
  const continued = sent.find(({ id }) => id === continues);
  const users = approvalsIn(continued, "approval-responded").map((id) => old?.approvals.get(id));
  return {
    entry: { ...header, continued, kept: 0, added: [] },
    messages: sent.map((message) => (message === continued ? message : withCallsClosed(message))),
    usedBy: users.find(Boolean),
  };
}

/** After a tool's result, every tab may continue the message. With one key, the model is called once. */
export function keyAfter(continuedAnswerId: string | undefined): string {
  return continuedAnswerId?.replace(/(?:-step(\d+))?$/, (_, step = 0) => `-step${Number(step) + 1}`) ?? generateId();
}

/** An old page shows the message only of a reason that it knows. */
export function errorForOldPage(error: ChatError): ChatError {
  if (error.reason === "stale") return new ChatError("failed", { message: "This chat has changed. Reload the page." });
  return error.reason === "tooLarge" ? new ChatError("quota", { message: error.message }) : error;
}
