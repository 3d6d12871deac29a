/**
 * A chat as a backend sees it: its log, and the streams of its answers.
 * - An answer's stream is deleted only after its entry was acknowledged.
 * - The entry has the stream's chunks, so that tabs and history agree after a stop. A writer knows them only if all of its
 *   chunks were acknowledged.
 * - A change may begin from a guess of the log, because each append has its condition. Only an append confirms a guess.
 * @module
 */

import type { ContextValues } from "@connectrpc/connect";
import { RecentValues } from "../../base/recent-values.ts";
import type { GivenCloseReason } from "../../model/close-reason.ts";
import { streamNameMaxBytes } from "../../model/stream-name.ts";
import { fromCloseReason } from "../../wire/close-reason.ts";
import { joinable } from "../append/joined-appends.ts";
import { ticks } from "../append/ticks.ts";
import { defaultIdleTtlMs } from "../common/adapters.ts";
import { text } from "../common/codec.ts";
import { isDeletion, RequestError, toRequestError } from "../common/errors.ts";
import { changeMaxMs, whenAnswered } from "../common/retry.ts";
import type { PageClient } from "../page-client.ts";
import { deleteByName } from "../stream.ts";
import { byId } from "../transport/guards.ts";
import { admitted, type Hold } from "./admission.ts";
import { AnswerReader } from "./answer-reader.ts";
import { ChatError, InvalidRequest, toChatError, tooLarge } from "./chat-error.ts";
import {
  type AfterEntry,
  appendEntry,
  type ChatLog,
  type ChatRecords,
  emptyLog,
  keepsStream,
  readLog,
  type StoredEntry,
} from "./chat-log.ts";
import { type ChatState, unmovedTurn, withAnswer } from "./chat-state.ts";
import { recordsInStream, type StreamRecordsOptions } from "./chat-stream.ts";
import type { Answer } from "./entries.ts";
import { readLastTurn } from "./last-turn.ts";
import { answerName, answersPrefix, type ChatPlace, chatName, liveName } from "./names.ts";
import { beginMove, type ChatStore, recordsInStore, throwStoreError } from "./store.ts";

export interface ChatOptions {
  /** Needs `create`, `append`, `view` and `delete` on the prefix. */
  readonly tailrace: PageClient;
  /** The prefix of the signed-in user's streams, such as `users/alice/`. */
  readonly prefix: string;
  /** Keeps the history in your database. The cluster then holds only what is live. */
  readonly store?: ChatStore | undefined;
  /** Default: a day. */
  readonly idleTtlMs?: number | undefined;
  /** Default: 64 MiB. */
  readonly chatMaxBytes?: number | undefined;
  /** Gets the errors whose details the page isn't told. Default: `console.error`. */
  readonly onError?: ((error: unknown) => void) | undefined;
}

export const defaultChatMaxBytes: number = 64 << 20;
/** A try fails when another change of the same chat comes first. */
const changeTriesMax = 10;
const liveTtlMaxMs = 10 * 60_000;
/** A tab that misses a wake-up catches up later. */
const wakeMaxMs = 2_000;
/** An old chat has a stream for each answer. Later requests delete the rest. */
const leftoversMax = 20;
/** With shorter ticks, an entry would seldom find another append to share a request with. */
const joinedTickMinMs = 20;

/** With these, a request reads only the new records, and concurrent requests share a chat's photos. */
const cachedMaxBytes = 16 << 20;
const cachedMinBytes = 4 << 10;
/** Limits how long the model gets trimmed messages. */
const cachedMaxMs = 60_000;
const cached = new RecentValues<KnownLog>(cachedMaxBytes, undefined, ({ log }) => log.bytes + cachedMinBytes);

interface KnownLog {
  readonly log: ChatLog;
  readonly untilMs: number;
  /** The client that has finished the last turn, and has left no stream behind. */
  readonly finishedBy?: PageClient | undefined;
}

/** An answer as its writer knows it. */
export interface OwnAnswer {
  readonly answerId: string;
  readonly streamId: bigint | undefined;
  readonly answer: Answer;
}

/** The clients whose lack of `delete` was reported. */
const reported = new WeakSet<PageClient>();

export class StoredChat {
  readonly options: ChatOptions & ChatPlace;
  readonly records: ChatRecords;
  readonly onError: (error: unknown) => void;
  readonly #key: string;
  /** The log as of this request's last read, guess or append. */
  #known: KnownLog | undefined;
  /** Whether this request has read turns, whose backends may have died and left streams behind. */
  #mayHaveLeftovers = false;

  constructor(options: ChatOptions & ChatPlace & Pick<StreamRecordsOptions, "history">) {
    const { tailrace, prefix, chatId, store, idleTtlMs, history } = options;
    if (typeof prefix !== "string") throw new TypeError('A chat needs a prefix, such as "users/alice/"');
    if (typeof chatId !== "string") throw new InvalidRequest("The chat's id must be a text");
    this.options = options;
    this.answerName("");
    this.onError = options.onError ?? console.error;
    this.records = store
      ? recordsInStore(store, { owner: prefix, id: chatId })
      : recordsInStream(tailrace, chatName(options), { idleTtlMs, history, contextOf: joinableUnderLoad });
    this.#key = `${chatName(options)}${store ? " in the store" : ""}`;
  }

  answerName(answerId: string): string {
    const name = answerName(this.options, answerId);
    if (name.length <= streamNameMaxBytes) return name;
    throw new InvalidRequest(`The chat's id is too long for a stream name of ${streamNameMaxBytes} bytes`);
  }

  /** Runs work that reads `records` itself, when it is this request's turn. */
  admitted<Result>(work: (hold: Hold) => Promise<Result>): Promise<Result> {
    return admitted(this.#key, work);
  }

  /**
   * Calls `work` with the current log, and again while it returns false.
   * @param guess Returns the likely log. It is tried first, and counts only if `work` appends to it.
   */
  withLog<Result>(
    work: (log: ChatLog) => Promise<Result | false>,
    guess?: () => KnownLog | undefined,
  ): Promise<Result> {
    return this.admitted(async (hold) => {
      const likely = guess?.();
      if (likely) {
        await hold(likely.log.bytes);
        this.#known = likely;
        const result = await work(likely.log).catch((error: unknown) => {
          // The real log may lead to another decision. But after these errors, the append may be stored.
          const isUnknown = error instanceof RequestError && !error.nothingWritten;
          if (isUnknown || toChatError(error).reason === "unavailable") throw error;
          return false as const;
        });
        if (result !== false && this.#known !== likely) return result;
      }
      for (let tries = 0; tries < changeTriesMax; tries++) {
        const log = await this.#read(hold);
        if (this.options.store && log.state.turns.length === 0 && (await this.#moveToStore(log, hold))) continue;
        const result = await work(log);
        if (result !== false) return result;
      }
      throw new ChatError("unavailable", { cause: new Error(`"${this.#key}" has changed ${changeTriesMax} times`) });
    });
  }

  /** The log as a tab has seen it, if this backend knows that without a read. */
  logSeenAt(seen: string | null | undefined): KnownLog | undefined {
    const { tailrace, store } = this.options;
    const known = cached.get(this.#key);
    // A chat that a store lacks may be in the cluster.
    if (!known?.log.position) return seen === null && !store ? unread() : undefined;
    // Another client may not be allowed to read the chat.
    const isUsable = known.finishedBy === tailrace && known.untilMs >= Date.now();
    return isUsable && known.log.state.turns.at(-1)?.answerId === seen ? known : undefined;
  }

  /** Returns false if the chat has changed since `log` was read. */
  async append(log: ChatLog, entry: StoredEntry, next: AfterEntry): Promise<boolean> {
    const after = await appendEntry(this.records, log, entry, next).catch((error: unknown) => {
      // A move into a store begins by closing the chat's stream.
      throw error instanceof RequestError && error.reason === "STREAM_CLOSED" ? missingStore(error) : error;
    });
    if (after && this.#known?.log === log) this.#remember({ log: after, untilMs: this.#known.untilMs });
    return after !== undefined;
  }

  /**
   * For a chat that seems not to exist. Throws if it is in a store that this backend lacks.
   * @param wasInStore The page's word. Otherwise only the stream that wakes the tabs of a store tells.
   */
  async checkNotMoved(wasInStore = false): Promise<void> {
    const { tailrace, store } = this.options;
    if (!store && (wasInStore || (await tailrace.stream(liveName(this.options)).describe()))) throw missingStore();
  }

  /** The chat with its last answer. A running one counts as stopped here, and a missing one as abandoned. */
  async withLastAnswer(state: ChatState): Promise<{ state: ChatState; isRunning: boolean }> {
    const turn = unmovedTurn(state);
    if (turn === undefined) return { state, isRunning: false };
    const reader = new AnswerReader(this.options.tailrace, this.answerName(turn.answerId));
    await reader.catchUp();
    const { isGone, compact } = reader;
    const answer: Answer = reader.answer ?? { chunks: compact.chunks, closeReason: isGone ? "abandoned" : "stopped" };
    return { state: await withAnswer(state, answer), isRunning: !isGone && !reader.answer };
  }

  /** Stores the closed answer that `withLastAnswer` has added. Returns false if the chat has changed. */
  async appendAnswer(log: ChatLog, next: ChatState): Promise<boolean> {
    const { answerId = "", answer } = next.turns.at(-1) ?? {};
    const header = { chatId: this.options.chatId, answerId, title: next.title };
    // The entry ends the old format, which `next` doesn't show.
    const after = { messages: next.messages, state: log.old ? undefined : next };
    return answer !== undefined && (await this.append(log, { ...answer, ...header, type: "answer" }, after));
  }

  async stop(answerId: string): Promise<void> {
    await this.close(this.answerName(answerId), "stopped");
  }

  /**
   * Moves the last answer into the chat if it is closed, and deletes the streams that are no longer needed.
   * @returns false if the chat doesn't exist.
   */
  async moveAnswer(own?: OwnAnswer): Promise<boolean> {
    const { tailrace } = this.options;
    const list = () => tailrace.list(answersPrefix(this.options), { order: "newest", limit: leftoversMax });
    // The list comes first: a stream that was closed before the log was read can't be the answer of a later turn.
    const { streams } = own && !this.#mayHaveLeftovers ? { streams: [] } : await list();
    const move = async (log: ChatLog) => {
      const turn = unmovedTurn(log.state);
      if (!log.state.movesAnswers || !turn) return log.state;
      const { state, isRunning } =
        turn.answerId === own?.answerId
          ? { state: await withAnswer(log.state, own.answer), isRunning: false }
          : await this.withLastAnswer(log.state);
      return isRunning ? log.state : (await this.appendAnswer(log, state)) && state;
    };
    const state = await this.withLog(
      async (log) => {
        const moved = await move(log);
        // The next question may be waiting for this request's turn to end.
        if (own && moved && moved !== log.state && this.#known)
          this.#remember({ ...this.#known, finishedBy: tailrace });
        return moved;
      },
      own && (() => this.#known),
    );
    const last = state.turns.at(-1);
    if (last === undefined || state.history === "elsewhere") return last !== undefined;
    const lastName = this.answerName(last.answerId);
    const isLastDone = last.answer !== undefined && !keepsStream(last);
    const isDone = (name: string, closed: boolean) => (name === lastName ? isLastDone : closed);
    const ids = new Map<string, bigint | undefined>(
      streams.filter(({ name, closed }) => isDone(name, closed)).map(({ name, streamId }) => [name, streamId]),
    );
    const ownName = own && this.answerName(own.answerId);
    if (ownName && isDone(ownName, true)) ids.set(ownName, own.streamId);
    await Promise.all([...ids].map(([name, id]) => this.discard(name, id)));
    return true;
  }

  /** Tells the tabs of a chat in a store to read it. Never rejects. */
  async wake(): Promise<void> {
    const { tailrace, store, idleTtlMs: chatTtlMs } = this.options;
    if (store === undefined) return;
    const idleTtlMs = Math.min(chatTtlMs || defaultIdleTtlMs, liveTtlMaxMs);
    const live = tailrace.stream(liveName(this.options), { codec: text, idleTtlMs, writerTimeoutMs: 0 });
    const append = () => live.append("0", { signal: AbortSignal.timeout(wakeMaxMs) });
    // A cluster may forbid appends to create streams.
    const create = (error: unknown) => (isDeletion(toRequestError(error)) ? live.create() : Promise.reject(error));
    await append()
      .catch((error) => create(error).then(append))
      .catch(this.onError);
  }

  async delete(name: string, streamId?: bigint): Promise<void> {
    await deleteByName(this.options.tailrace.services, name, streamId);
  }

  /** Deletes a stream that would otherwise expire. Never rejects. */
  async discard(name: string, streamId?: bigint): Promise<void> {
    const { tailrace } = this.options;
    await this.delete(name, streamId).catch((error: unknown) => {
      const isDenied = toRequestError(error).reason === "DENIED";
      if (!isDenied || !reported.has(tailrace)) this.onError(error);
      if (isDenied) reported.add(tailrace);
    });
  }

  /** Unlike the `close` of a handle, it never creates the stream. */
  async close(name: string, reason: GivenCloseReason): Promise<void> {
    const { streams } = this.options.tailrace.services;
    const request = { name, closeReason: fromCloseReason(reason) };
    const send = (streamId: bigint) => streams.closeStream({ ...request, streamId }, { timeoutMs: changeMaxMs });
    await byId((streamId) => whenAnswered(() => send(streamId))).catch(unlessDeleted);
  }

  /** The read checks the cached position, and the caller's permission. */
  async #read(hold: Hold): Promise<ChatLog> {
    const nowMs = Date.now();
    let known = cached.get(this.#key);
    if (known === undefined || known.untilMs < nowMs) known = unread();
    const log = await this.#readOn(this.records, known.log, hold);
    this.#remember({ log, untilMs: known.untilMs });
    this.#mayHaveLeftovers ||= log.state.turns.length > 0;
    return log;
  }

  #remember(known: KnownLog): void {
    const nowMs = Date.now();
    cached.sweep(({ untilMs }) => untilMs < nowMs);
    this.#known = known;
    cached.set(this.#key, known);
  }

  #readOn(records: ChatRecords, known: ChatLog, hold: Hold): Promise<ChatLog> {
    const maxBytes = Math.max(this.options.chatMaxBytes ?? 0, defaultChatMaxBytes);
    // The last answer and lost pieces may exceed the limit. Anything more was appended by another writer.
    const count = (bytes: number) => (bytes > 3 * maxBytes ? Promise.reject(tooLarge(maxBytes)) : hold(bytes));
    return readLog(known, records.read(known.position), count);
  }

  /** Moves a chat that the store lacks out of the cluster. Returns whether the store may have changed. */
  async #moveToStore(target: ChatLog, hold: Hold): Promise<boolean> {
    const { tailrace, store, prefix, chatId } = this.options;
    const name = chatName(this.options);
    const source = recordsInStream(tailrace, name);
    let log = await this.#readOn(source, emptyLog, hold);
    if (log.state.turns.length === 0 || log.state.history === "elsewhere") return false;
    // From here on, a backend without the store can't add a turn that would be lost.
    await this.close(name, "done");
    log = await this.#readOn(source, log, hold);
    const answerId = log.state.turns.at(-1)?.answerId;
    if (answerId === undefined) return true;
    await this.stop(answerId);
    const { title, messages } = (await this.withLastAnswer(log.state)).state;
    const created = (await tailrace.stream(name).describe())?.created;
    const entry = { chatId, answerId, title, type: "seed", messages } as const;
    if (!created) return true;
    const lastTurn = store?.listByLastTurn && (await readLastTurn(this.options, name));
    if (lastTurn) await beginMove(this.records, entry, created);
    if (!(await appendEntry(this.records, target, entry, { messages, created: lastTurn ?? created }))) return true;
    // `deleteChat` deletes the stream first. If it has run meanwhile, the append has brought the chat back.
    if (await tailrace.stream(name).describe()) await this.discard(name);
    else await store?.delete({ owner: prefix, id: chatId }).catch(throwStoreError);
    for (const turn of log.state.turns.slice(-leftoversMax)) {
      if (!turn.answer) await this.discard(this.answerName(turn.answerId));
    }
    return true;
  }
}

function joinableUnderLoad(): ContextValues | undefined {
  return ticks.lengthMs >= joinedTickMinMs ? joinable() : undefined;
}

function unread(): KnownLog {
  return { log: emptyLog, untilMs: Date.now() + cachedMaxMs };
}

function missingStore(cause?: unknown): ChatError {
  const message = "This chat is in a store, and this backend has none. Give it the option store, or try again later.";
  return new ChatError("unavailable", { message, cause });
}

function unlessDeleted(error: unknown): void {
  if (!isDeletion(toRequestError(error))) throw error;
}
