/**
 * Adds a request's turn to a chat.
 * - Of several equal requests, exactly one is told to call the model: the one whose append was acknowledged.
 * - A request that is repeated or rejected stops nothing, and stores nothing.
 * @module
 */
import type { UIMessage } from "ai";
import type { Holding } from "./admission.ts";
import type { AnswerWriter } from "./answer-writer.ts";
import { ChatError, toChatError, tooLarge } from "./chat-error.ts";
import type { ChatLog, StoredEntry } from "./chat-log.ts";
import { fold, type Turn, unmovedTurn } from "./chat-state.ts";
import { type Change, type Entry, type Header, titleOf } from "./entries.ts";
import { jsonBytesOf } from "./json-texts.ts";
import { changeOf, repeatedTurn, type TurnRequest } from "./next-turn.ts";
import { promptOf } from "./prompt.ts";
import { defaultChatMaxBytes, type StoredChat } from "./stored-chat.ts";
import { isEqual } from "./values.ts";

export interface TurnOptions {
  readonly writer: AnswerWriter;
  /** Counts the chat, which stays in memory while the model runs. */
  readonly prompt: Holding;
  /** Whether the page reads only the answer that it has named, so that it can't share that of an equal request. */
  readonly needsOwnAnswer: boolean;
  /** Undefined if the page is trusted. */
  readonly seed: (() => Promise<readonly UIMessage[]>) | undefined;
  /** Whether the turn may be decided before the log is read. It may then be decided for a repeated request too. */
  readonly mayGuess: boolean;
  /** If it returns a function, that makes the turn's record, and earlier answers keep their streams. */
  readonly formatOf?: ((log: ChatLog) => RecordOf | undefined) | undefined;
}

export type RecordOf = (turn: Header & Change, messages: readonly UIMessage[]) => StoredEntry;

export interface AddedTurn extends Pick<Turn, "answerId" | "tab"> {
  /** The model's messages. Absent if the chat had the turn already. */
  readonly asked?: readonly UIMessage[];
}

const shortTurnBytes = 1_000;
/** In units of `chatMaxBytes`. A stopped model may still run when the next question for its chat arrives. */
const promptsPerUserMax = 2;

export function addTurn(chat: StoredChat, request: TurnRequest, options: TurnOptions): Promise<AddedTurn> {
  const { writer, prompt, seed } = options;
  const { chatId, chatMaxBytes = defaultChatMaxBytes } = chat.options;
  const { answerId } = writer;
  const { hash, tab } = request;
  return addOnce(chat, request, options, async (log) => {
    const mayHaveMoved = log.state.turns.length === 0 && (request.seen || request.expectsStore);
    if (mayHaveMoved) await chat.checkNotMoved(request.expectsStore);
    const { state, isRunning } = await chat.withLastAnswer(log.state);
    const isNew = state.turns.length === 0 || state.history === "elsewhere";
    const context = { isTrusted: !seed, isTrimmed: log.isTrimmed, isNew, seed: isNew && seed ? await seed() : [] };
    const change = changeOf(state, request, context);
    const regenerates = isRegeneration(state.messages, change) || undefined;
    const turn: Entry = { chatId, answerId, title: state.title, type: "turn", hash, tab, ...change, regenerates };
    checkSize(chat, log, turn);
    const promptsMaxBytes = promptsPerUserMax * chatMaxBytes;
    if (!prompt.grow(log.bytes, promptsMaxBytes)) {
      const limit = `${Math.round(promptsMaxBytes / 2 ** 20)} MiB`;
      const message = `The chats that you run at once may have ${limit} together. Try again when one has ended.`;
      throw new ChatError("unavailable", { message });
    }
    const recordOf = options.formatOf?.(log);
    const previous = unmovedTurn(log.state)?.answerId;
    // An overloaded cluster must reject the question before it changes anything. At a quota, the move makes room.
    if (previous !== undefined) await writer.create().catch(unlessQuota);
    if (previous !== undefined && isRunning) return await chat.stop(previous).then(() => false as const);
    if (previous !== undefined && !recordOf && !isNew) {
      if (await chat.appendAnswer(log, state)) await chat.discard(chat.answerName(previous));
      return false;
    }
    const { messages } = await fold(state, [turn]);
    // A title that the user has not chosen follows an edit of the first question.
    const entry = { ...turn, title: state.title === titleOf(state.messages) ? titleOf(messages) : state.title };
    return { record: recordOf?.(entry, messages) ?? entry, messages };
  });
}

/** A record to append, with the model's messages, or a turn that the chat has. False means to decide again. */
type Decision = { readonly record: StoredEntry; readonly messages: readonly UIMessage[] } | AddedTurn | false;

/** Appends the record that `decide` returns, unless an earlier try of the request has done so. */
export function addOnce(
  chat: StoredChat,
  request: TurnRequest,
  { writer, needsOwnAnswer, mayGuess }: TurnOptions,
  decide: (log: ChatLog) => Decision | Promise<Decision>,
): Promise<AddedTurn> {
  const { answerId } = writer;
  const add = async (log: ChatLog): Promise<AddedTurn | false> => {
    const named = log.state.turns.find((turn) => turn.answerId === answerId);
    const repeated = named ?? (needsOwnAnswer ? undefined : repeatedTurn(log.state, request));
    const decision = repeated ?? (await decide(log));
    if (!decision || !("record" in decision)) return decision;
    const { record, messages } = decision;
    // The answer exists before a page can learn of it, so the writer timeout covers a crash at any later point.
    await writer.create();
    return (await chat.append(log, record, { messages })) && { answerId, tab: request.tab, asked: promptOf(messages) };
  };
  return chat.withLog(add, mayGuess ? () => chat.logSeenAt(request.seen) : undefined);
}

export function checkSize({ options }: StoredChat, log: ChatLog, record: StoredEntry): void {
  const { chatMaxBytes = defaultChatMaxBytes } = options;
  const freeBytes = chatMaxBytes - log.bytes;
  if (jsonBytesOf(record) > freeBytes) throw tooLarge(chatMaxBytes, { isFull: freeBytes < shortTurnBytes });
}

function unlessQuota(error: unknown): void {
  if (toChatError(error).reason !== "quota") throw error;
}

/** Whether the change only drops answers and later turns, and leaves its question as it is. */
function isRegeneration(messages: readonly UIMessage[], { history, replaces, message }: Change): boolean {
  const at = history ? -1 : messages.findIndex(({ id }) => id === replaces);
  if (at === -1 || message === undefined) return at !== -1;
  return at < messages.length - 1 && isEqual(message, messages[at]);
}
