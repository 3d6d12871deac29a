/**
 * The changes that `follow` makes to the messages of the SDK's `Chat`. They keep what the tab has not sent.
 * @module
 */
import { type AbstractChat, generateId, type UIMessage } from "ai";
import type { CloseReason } from "../../model/close-reason.ts";
import { type ChatState, unmovedTurn } from "./chat-state.ts";
import { withCallsClosed, withUnsent } from "./tool-calls.ts";
import { copyOf, isEqual } from "./values.ts";

export type FollowedChat<Message extends UIMessage = UIMessage> = Pick<
  AbstractChat<Message>,
  "id" | "messages" | "status" | "error" | "resumeStream" | "clearError"
>;

/** Returns the draft, unless the log has it or the application has removed it. */
export function showState(
  chat: Pick<FollowedChat, "messages">,
  state: ChatState,
  unsent: UIMessage | undefined,
): UIMessage | undefined {
  const shown = new Map(chat.messages.map((message) => [message.id, message]));
  const messages = state.messages.map((stored) => {
    const own = shown.get(stored.id);
    const message = unmovedTurn(state) ? stored : withUnsent(stored, own);
    // An unchanged message keeps its identity, which spares a framework its rendering.
    return own && isEqual(own, message) ? own : copyOf(message);
  });
  let draft = unsent && shown.get(unsent.id);
  const isDraft = (other: UIMessage | undefined) => other?.id === draft?.id && isEqual(other?.parts, draft?.parts);
  if (messages.some(isDraft) || state.turns.some(({ message }) => isDraft(message))) draft = undefined;
  // A rejected edit becomes a new question, so that sending it again drops nothing.
  if (draft && messages.some(({ id }) => id === draft?.id)) draft = { ...draft, id: generateId() };
  chat.messages = draft ? [...messages, draft] : messages;
  return draft;
}

/** A stored question has ended all open calls. */
export function showCallsClosed(chat: FollowedChat): void {
  chat.messages = chat.messages.map(withCallsClosed);
}

/** The SDK would add another tab's answer behind this tab's draft. */
export function keepDraftLast(chat: FollowedChat, draft: UIMessage | undefined, messageId: string | undefined): void {
  const { messages } = chat;
  const last = messages.at(-1);
  if (!messageId || !last || last.id !== draft?.id || messages.some(({ id }) => id === messageId)) return;
  chat.messages = [...messages.slice(0, -1), { id: messageId, role: "assistant", parts: [] }, last];
}

/** A chunk would have to pass the application's schema, whose required fields an incomplete answer may lack. */
export function showCloseReason(chat: FollowedChat, messageId: string | undefined, closeReason: CloseReason): void {
  chat.messages = chat.messages.map((message) =>
    message.id === messageId ? { ...message, metadata: { ...Object(message.metadata), closeReason } } : message,
  );
}
