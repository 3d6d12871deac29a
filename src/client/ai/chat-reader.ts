/**
 * A chat as a page reads it: its log, and its answers, wherever they are at the moment.
 * @module
 */
import type { UIMessageChunk } from "ai";
import { shared } from "../../base/shared-run.ts";
import { text } from "../common/codec.ts";
import { isDeletion, toRequestError } from "../common/errors.ts";
import { backoffMs, either, pause } from "../common/retry.ts";
import type { PageClient } from "../page-client.ts";
import { parsePosition } from "../read/stored-record.ts";
import { AnswerReader } from "./answer-reader.ts";
import { ChatError, toChatError } from "./chat-error.ts";
import { type ChatLog, type ChatRecord, emptyLog, offsetAfter, readLog } from "./chat-log.ts";
import { type ChatState, type Turn, unmovedTurn, withAnswer } from "./chat-state.ts";
import { readStream } from "./chat-stream.ts";
import type { Answer } from "./entries.ts";
import { answerName, type ChatPlace, chatName, liveName } from "./names.ts";
import type { Caller, Route } from "./route.ts";

export interface PageContext extends ChatPlace {
  readonly tailrace: PageClient;
  readonly route: Route;
}

/**
 * Where the chat is, as far as the page knows. Pages and backends are deployed apart, so the page's option may be wrong.
 * - `cluster`: in its stream, if it exists.
 * - `moving`: its stream is closed, as it is just before the chat moves into a store.
 * - `emptyStore`: the backend is taken to have a store, but the chat was not seen there.
 * - `store`: it was seen in a store.
 */
type Place = "cluster" | "moving" | "emptyStore" | "store";

/** A writer that is alive has moved its closed answer by then. */
const moveAfterMs = 4_000;
const followTriesMax = 10;
const describeMaxMs = 3_000;
/** A backend may die between storing an entry and waking the tabs. */
const storePollMs = 30_000;

export class ChatReader {
  /** The tab's last request, whose headers the route may need. */
  caller: Caller;
  readonly #context: PageContext;
  #log = emptyLog;
  #place: Place;
  /** The last answer that was read to its end. */
  #ended: { readonly answerId: string; readonly answer: Answer } | undefined;
  /** Calls share their reads. */
  readonly #readLog = shared(() => this.#findLog());
  /** Set while the chat is watched. Aborts when the chat turns out to be in the other place. */
  #watching: AbortController | undefined;

  /** @param earlier A reader of the same chat, whose log spares this one a download. */
  constructor(context: PageContext, earlier?: ChatReader) {
    this.#context = context;
    this.#place = context.route.hasStore ? "emptyStore" : "cluster";
    this.caller = { chatId: context.chatId };
    if (earlier) [this.#place, this.#log, this.#ended] = [earlier.#place, earlier.#log, earlier.#ended];
  }

  get isInStore(): boolean {
    return this.#place === "store";
  }

  /** Whether the chat is in a store that the backend lacks. */
  get lacksStore(): boolean {
    return (this.#place === "store" || this.#place === "moving") && !this.#context.route.hasStore;
  }

  /** Whether the page expects a store, and the backend has said that it has none. */
  get missesStore(): boolean {
    const { expectsStore, hasStore } = this.#context.route;
    return expectsStore && !hasStore;
  }

  /** A backend has said that it has stored a turn in its store. */
  foundInStore(): void {
    this.#moveTo("store", isStore(this.#place) ? this.#log : emptyLog);
  }

  /** The error for a chat that is nowhere. A backend without the store can't know that the page expects one. */
  gone(error: unknown = new ChatError("gone")): unknown {
    const message = "The backend has no store, but this page expects one. This chat is in that store, or has expired.";
    return this.missesStore ? new ChatError("gone", { message }) : error;
  }

  /** Finds a turn whose response has not come, and so has not told whether the backend has a store. */
  async lastTurn(): Promise<Turn | undefined> {
    if ((await this.#readLog()).turns.length === 0 && !isStore(this.#place)) await this.#readStore();
    return this.#log.state.turns.at(-1);
  }

  /** The current chat. Its last turn has its answer unless that is running or missing. @throws {ChatError} */
  async read(): Promise<ChatState> {
    try {
      const state = await this.#readLog();
      const answerId = unmovedTurn(state)?.answerId;
      if (answerId === undefined) return state;
      if (this.#ended?.answerId === answerId) return await withAnswer(state, this.#ended.answer);
      const { tailrace } = this.#context;
      const name = answerName(this.#context, answerId);
      if (await mayBeRunning(tailrace, name)) return state;
      const reader = new AnswerReader(tailrace, name);
      await reader.catchUp();
      const { answer } = reader;
      // The answer has probably just moved.
      if (answer === undefined) return await this.#readLog();
      this.#ended = { answerId, answer };
      void this.#moveSoon(answerId);
      return await withAnswer(state, answer);
    } catch (error) {
      throw toChatError(error);
    }
  }

  /**
   * Yields an answer from its start, and returns it whole. If it moves meanwhile, the rest comes from the log.
   * @param options.isNew Whether the answer has just begun, so that nothing is worth compacting.
   */
  async *chunks(
    answerId: string,
    { signal, isNew }: { readonly signal: AbortSignal; readonly isNew: boolean },
  ): AsyncGenerator<UIMessageChunk, Answer> {
    const reader = new AnswerReader(this.#context.tailrace, answerName(this.#context, answerId));
    if (!isNew) {
      const transient = await reader.catchUp(signal);
      yield* [...reader.compact.chunks, ...transient];
    }
    const findTurn = async () => (await this.#readLog()).turns.findLast((each) => each.answerId === answerId);
    for (let tries = 0; !reader.answer; tries++) {
      if (tries > 0) await pause(backoffMs(tries), signal);
      yield* reader.read({ follow: true, isNew, signal });
      if (reader.answer) break;
      if (!reader.isGone || tries === followTriesMax) throw new ChatError("unavailable");
      let turn = await findTurn();
      if (!turn?.answer) {
        // A node that lags may not know a new stream.
        yield* reader.read({ linearizable: true, signal });
        if (!reader.isGone) continue;
        turn = await findTurn();
      }
      if (turn?.answer) {
        yield* reader.compact.restOf(turn.answer.chunks);
        return turn.answer;
      }
      if (turn) void this.#moveSoon(answerId);
      throw new ChatError("gone", { message: "This answer has expired, or was deleted." });
    }
    const answer: Answer = reader.answer;
    this.#ended = { answerId, answer };
    if (answer.closeReason === "abandoned") void this.#moveSoon(answerId);
    return answer;
  }

  /** Calls `onChange` whenever the chat may have changed, until the signal aborts. */
  async watch(onChange: () => void, signal: AbortSignal): Promise<void> {
    const { tailrace, route } = this.#context;
    const timer = setInterval(
      () => (route.hasStore || route.expectsStore) && !globalThis.document?.hidden && onChange(),
      storePollMs,
    );
    signal.addEventListener("abort", () => clearInterval(timer));
    for (const type of ["focus", "online"]) globalThis.addEventListener?.(type, onChange, { signal });
    for (let failures = 0; !signal.aborted; await pause(backoffMs(failures++), signal)) {
      const hasStore = isStore(this.#place);
      this.#watching = new AbortController();
      const ended = either(this.#watching.signal, signal);
      const stream = tailrace.stream((hasStore ? liveName : chatName)(this.#context), { codec: text });
      const options = { from: "latest", follow: true, ifMissing: "wait", whenHidden: "pause" } as const;
      try {
        for await (const { value, position } of stream.read({ ...options, onCaughtUp: onChange, signal: ended })) {
          failures = 0;
          if (!hasStore) await this.#take({ text: value, position });
          if (hasStore || JSON.parse(value).type !== "piece") onChange();
        }
        if (!ended.aborted && !hasStore && route.expectsStore) this.#place = "moving";
        if (!ended.aborted) await pause(moveAfterMs, ended, true).then(onChange);
        if (!ended.aborted) await pause(storePollMs, ended, true);
      } catch (error) {
        if (isDeletion(toRequestError(error))) onChange();
      }
    }
  }

  async #findLog(): Promise<ChatState> {
    const { route } = this.#context;
    const wasWatched = this.#watching !== undefined && this.#log.position !== undefined;
    if (route.hasStore || this.isInStore) await this.#readStore();
    else if ((await this.#readCluster()) || !(route.expectsStore || wasWatched)) return this.#log.state;
    else await this.#readStore().catch((error) => route.expectsStore && Promise.reject(error));
    if (route.hasStore || (!this.isInStore && (await this.#readCluster())) || !this.lacksStore) return this.#log.state;
    // During a deployment, some backends may still lack the store. The chat must not look deleted.
    throw new ChatError("unavailable", {
      message: "This chat is in a store, but the backend has none. Try again later.",
    });
  }

  /** Returns whether the chat is there. */
  async #readCluster(): Promise<boolean> {
    const known = isStore(this.#place) ? emptyLog : this.#log;
    const log = await readLog(known, readStream(this.#context.tailrace, chatName(this.#context), known.position));
    if (!this.isInStore) this.#moveTo(this.#place === "moving" ? "moving" : "cluster", log);
    return log.position !== undefined;
  }

  async #readStore(): Promise<void> {
    const { route } = this.#context;
    const known = isStore(this.#place) ? this.#log : emptyLog;
    const log = await readLog(known, route.read(this.caller, known.position));
    if (route.hasStore) this.#moveTo(log.position === undefined ? "emptyStore" : "store", log);
  }

  #moveTo(place: Place, log: ChatLog): void {
    if (isStore(place) !== isStore(this.#place)) this.#watching?.abort();
    this.#place = place;
    this.#log = log;
  }

  /** Keeps a record that continues the log, so that a photo is downloaded once. */
  async #take(record: ChatRecord): Promise<void> {
    const known = this.#log;
    if (isStore(this.#place) || offsetAfter(known.position) + 1 !== offsetAfter(record.position)) return;
    if (parsePosition(known.position ?? record.position).streamId !== parsePosition(record.position).streamId) return;
    const log = await readLog(known, [record]);
    if (this.#log === known) this.#log = log;
  }

  /** A page can't write, so it asks the backend to move what a dead one has left. */
  async #moveSoon(answerId: string): Promise<void> {
    await pause(moveAfterMs, undefined, true);
    const state = await this.#readLog().catch(() => undefined);
    const isUnmoved = state?.movesAnswers && unmovedTurn(state)?.answerId === answerId;
    if (isUnmoved) await this.#context.route.stop(this.caller, answerId);
  }
}

function isStore(place: Place): boolean {
  return place === "store" || place === "emptyStore";
}

/** The history must not wait for an answer that is unavailable. Resuming waits for it, or reports why it can't. */
function mayBeRunning({ services }: PageClient, name: string): Promise<boolean> {
  return services.streams.getStream({ name }, { timeoutMs: describeMaxMs }).then(
    ({ stream }) => !stream?.closed,
    (error: unknown) => !isDeletion(toRequestError(error)),
  );
}
