/**
 * Adds a request's turn to a chat.
 * - Of several equal requests, exactly one is told to call the model: the one whose append was acknowledged.
 * - A request that is repeated or rejected stops nothing, and stores nothing.
 * @module
 */
import type { UIMessage } from "ai";
import type { Holding } from "./admission.ts";
import type { AnswerWriter } from "./answer-writer.ts";
import { ChatError, tooLarge } from "./chat-error.ts";
import type { ChatLog } from "./chat-log.ts";
import { fold, type Turn, unmovedTurn } from "./chat-state.ts";
import { type Change, type Entry, titleOf } from "./entries.ts";
import { changeOf, repeatedTurn, type TurnRequest } from "./next-turn.ts";
import { type OldTurn, oldPageTab, oldTurnOf, turnWithoutHistory } from "./old-format.ts";
import { promptOf } from "./prompt.ts";
import { defaultChatMaxBytes, type StoredChat } from "./stored-chat.ts";
import { bytesOf, isEqual } from "./values.ts";

export interface TurnOptions {
  readonly writer: AnswerWriter;
  /** Counts the chat, which stays in memory while the model runs. */
  readonly prompt: Holding;
  /** An old page reads only the answer that its key names, and loads only the old format. */
  readonly isOldPage: boolean;
  readonly hasHistory: boolean;
  /** Undefined if the page is trusted. */
  readonly seed: (() => Promise<readonly UIMessage[]>) | undefined;
}

export interface AddedTurn extends Pick<Turn, "answerId" | "tab"> {
  /** The model's messages. Absent if the chat had the turn already. */
  readonly asked?: readonly UIMessage[];
}

const shortTurnBytes = 1_000;
/** In units of `chatMaxBytes`. A stopped model may still run when the next question for its chat arrives. */
const promptsPerUserMax = 2;

export function addTurn(chat: StoredChat, request: TurnRequest, options: TurnOptions): Promise<AddedTurn> {
  const { writer, prompt, isOldPage, hasHistory, seed } = options;
  const { chatId, store, chatMaxBytes = defaultChatMaxBytes } = chat.options;
  const { answerId } = writer;
  const { hash, sent, continues } = request;
  const tab = isOldPage ? oldPageTab : request.tab;

  const checkSize = (log: ChatLog, entry: Entry | OldTurn) => {
    const freeBytes = chatMaxBytes - log.bytes;
    if (bytesOf(JSON.stringify(entry)) > freeBytes)
      throw tooLarge(chatMaxBytes, { isFull: freeBytes < shortTurnBytes });
  };
  const append = async (log: ChatLog, entry: Entry | OldTurn, messages: readonly UIMessage[]) => {
    // The answer exists before a page can learn of it, so the writer timeout covers a crash at any later point.
    await writer.create();
    return (await chat.append(log, entry, { messages })) && { answerId, tab, asked: promptOf(messages) };
  };

  const addWithoutHistory = async (log: ChatLog) => {
    const { title, turns } = log.state;
    const header = { chatId, answerId, title: title || titleOf(sent) };
    const { entry, messages, usedBy } = turnWithoutHistory(header, sent, continues, log.old);
    if (usedBy && (isOldPage || usedBy !== turns.at(-1)?.answerId || usedBy === request.seen)) {
      throw new ChatError("stale");
    }
    if (usedBy) return { answerId: usedBy };
    checkSize(log, entry);
    return await append(log, entry, messages);
  };

  const add = async (log: ChatLog) => {
    if (log.state.turns.length === 0 && request.seen) await chat.checkNotMoved(request.expectsStore);
    const { state, isRunning } = await chat.withLastAnswer(log.state);
    const isNew = state.turns.length === 0 || state.history === "elsewhere";
    const context = { isTrusted: !seed, isTrimmed: log.isTrimmed, isNew, seed: isNew && seed ? await seed() : [] };
    const change = changeOf(state, request, context);
    const regenerates = isRegeneration(state.messages, change) || undefined;
    const turn: Entry = { chatId, answerId, title: state.title, type: "turn", hash, tab, ...change, regenerates };
    checkSize(log, turn);
    const promptsMaxBytes = promptsPerUserMax * chatMaxBytes;
    if (!prompt.grow(log.bytes, promptsMaxBytes)) {
      const limit = `${Math.round(promptsMaxBytes / 2 ** 20)} MiB`;
      const message = `The chats that you run at once may have ${limit} together. Try again when one has ended.`;
      throw new ChatError("unavailable", { message });
    }
    const staysOld = isOldPage && !store && (isNew || log.old !== undefined);
    const previous = unmovedTurn(log.state)?.answerId;
    if (previous !== undefined && isRunning) return await chat.stop(previous).then(() => false as const);
    if (previous !== undefined && !staysOld && !isNew) {
      if (await chat.appendAnswer(log, state)) await chat.discard(chat.answerName(previous));
      return false;
    }
    const { messages } = await fold(state, [turn]);
    // A title that the user has not chosen follows an edit of the first question.
    const entry = { ...turn, title: state.title === titleOf(state.messages) ? titleOf(messages) : state.title };
    return await append(log, staysOld ? oldTurnOf(entry, messages, log.old) : entry, messages);
  };

  return chat.withLog<AddedTurn>(async (log) => {
    const named = log.state.turns.find((turn) => turn.answerId === answerId);
    const repeated = named ?? (isOldPage ? undefined : repeatedTurn(log.state, request));
    return repeated ?? (await (hasHistory ? add(log) : addWithoutHistory(log)));
  });
}

/** Whether the change only drops answers and later turns, and leaves its question as it is. */
function isRegeneration(messages: readonly UIMessage[], { history, replaces, message }: Change): boolean {
  const at = history ? -1 : messages.findIndex(({ id }) => id === replaces);
  if (at === -1 || message === undefined) return at !== -1;
  return at < messages.length - 1 && isEqual(message, messages[at]);
}
