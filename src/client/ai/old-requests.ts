/**
 * Serves the requests that are stored in the format of version 0.3: those of old pages, and all with `history: false`.
 * @module
 */
import { type AddedTurn, addOnce, addTurn, checkSize, type RecordOf, type TurnOptions } from "./add-turn.ts";
import { ChatError } from "./chat-error.ts";
import type { ChatLog } from "./chat-log.ts";
import { titleOf } from "./entries.ts";
import type { TurnRequest } from "./next-turn.ts";
import { type OldTurn, oldPageTab } from "./old-format.ts";
import type { StoredChat } from "./stored-chat.ts";
import { approvalsIn, withCallsClosed } from "./tool-calls.ts";
import { isEqual } from "./values.ts";

/** An old page loads only the old format, so a chat in the cluster keeps it while only such pages use it. */
export function addOldPageTurn(chat: StoredChat, request: TurnRequest, options: TurnOptions): Promise<AddedTurn> {
  const formatOf = chat.options.store ? undefined : oldFormatOf;
  return addTurn(chat, { ...request, tab: oldPageTab }, { ...options, formatOf });
}

function oldFormatOf({ state, old }: ChatLog): RecordOf | undefined {
  if (state.turns.length > 0 && old === undefined) return undefined;
  return ({ chatId, answerId, title, continues }, messages) => {
    const changed = messages.findIndex((message, at) => !isEqual(message, old?.stored[at]));
    const same = changed === -1 ? messages.length : changed;
    const continued = messages.find(({ id }) => id === continues);
    return { chatId, answerId, title, continued, kept: (old?.trimmed ?? 0) + same, added: messages.slice(same) };
  };
}

/** Stores only the title and the continued message. The model gets the page's messages. */
export function addTurnWithoutHistory(
  chat: StoredChat,
  request: TurnRequest,
  options: TurnOptions,
): Promise<AddedTurn> {
  const { sent, continues, seen } = request;
  const continued = sent.find(({ id }) => id === continues);
  return addOnce(chat, request, options, (log) => {
    const { title, turns } = log.state;
    const usedBy = approvalsIn(continued, "approval-responded")
      .map((id) => log.old?.approvals.get(id))
      .find(Boolean);
    if (usedBy && (options.needsOwnAnswer || usedBy !== turns.at(-1)?.answerId || usedBy === seen)) {
      throw new ChatError("stale");
    }
    if (usedBy) return { answerId: usedBy };
    const header = { chatId: chat.options.chatId, answerId: options.writer.answerId, title: title || titleOf(sent) };
    const record: OldTurn = { ...header, continued, kept: 0, added: [] };
    checkSize(chat, log, record);
    return { record, messages: sent.map((message) => (message === continued ? message : withCallsClosed(message))) };
  });
}

/** An old page shows the message only of a reason that it knows. */
export function errorForOldPage(error: ChatError): ChatError {
  if (error.reason === "stale") return new ChatError("failed", { message: "This chat has changed. Reload the page." });
  return error.reason === "tooLarge" ? new ChatError("quota", { message: error.message }) : error;
}
