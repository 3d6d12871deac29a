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
import { type ChatRecord, emptyLog, offsetAfter, readLog } from "./chat-log.ts";
import { type ChatState, unmovedTurn, withAnswer } from "./chat-state.ts";
import { recordsInStream } from "./chat-stream.ts";
import type { Answer } from "./entries.ts";
import { answerName, type ChatPlace, chatName, liveName } from "./names.ts";
import type { Caller, Route } from "./route.ts";

export interface PageContext extends ChatPlace {
  readonly tailrace: PageClient;
  readonly route: Route;
}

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
  #isLogFromStore: boolean;
  /** A chat's stream is closed just before the chat moves into a store. */
  #isMoving = false;
  /** The last answer that was read to its end. */
  #ended: { readonly answerId: string; readonly answer: Answer } | undefined;
  /** Calls share their reads. */
  readonly #readLog = shared(() => this.#findLog());
  /** Set while the chat is watched. Aborts when the chat turns out to be in the other place. */
  #watching: AbortController | undefined;

  constructor(context: PageContext) {
    this.#context = context;
    this.#isLogFromStore = context.route.hasStore;
    this.caller = { chatId: context.chatId };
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
    for (let tries = 0; !reader.answer; tries++) {
      if (tries > 0) await pause(backoffMs(tries), signal);
      yield* reader.read({ follow: true, signal });
      if (reader.answer) break;
      if (!reader.isGone || tries === followTriesMax) throw new ChatError("unavailable");
      // A node that lags may not know a new stream.
      yield* reader.read({ linearizable: true, signal });
      if (!reader.isGone) continue;
      const turn = (await this.#readLog()).turns.findLast((each) => each.answerId === answerId);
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
      const hasStore = this.#isLogFromStore;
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
        this.#isMoving ||= !ended.aborted && route.expectsStore;
        if (!ended.aborted) await pause(moveAfterMs, ended, true).then(onChange);
        if (!ended.aborted) await pause(storePollMs, ended, true);
      } catch (error) {
        if (isDeletion(toRequestError(error))) onChange();
      }
    }
  }

  /** Pages and backends are deployed apart, so the chat may not be where the page expects it. */
  async #findLog(): Promise<ChatState> {
    const { route } = this.#context;
    const wasWatched = this.#watching !== undefined && this.#log.position !== undefined;
    if (route.hasStore || (this.#isLogFromStore && this.#log.position)) await this.#readFrom("store");
    else if ((await this.#readFrom("cluster")) || !(route.expectsStore || wasWatched)) return this.#log.state;
    else await this.#readFrom("store").catch((error) => route.expectsStore && Promise.reject(error));
    // Otherwise a backend that lacks the store would make a moved chat look deleted.
    if (!route.hasStore && !(await this.#readFrom("cluster")) && this.#isMoving) throw new ChatError("unavailable");
    return this.#log.state;
  }

  /** Returns whether the chat is there. */
  async #readFrom(place: "cluster" | "store"): Promise<boolean> {
    const { tailrace, route } = this.#context;
    const isStore = place === "store";
    const known = isStore === this.#isLogFromStore ? this.#log : emptyLog;
    const records = isStore
      ? route.read(this.caller, known.position)
      : recordsInStream(tailrace, chatName(this.#context)).read(known.position);
    const log = await readLog(known, records);
    // During a deployment, some backends may still lack the store that has the chat.
    if (isStore && !route.hasStore && known.position) throw new ChatError("unavailable");
    if (isStore && !route.hasStore) return false;
    if (isStore !== this.#isLogFromStore) this.#watching?.abort();
    this.#log = log;
    this.#isLogFromStore = isStore;
    return log.position !== undefined;
  }

  /** Keeps a record that continues the log, so that a photo is downloaded once. */
  async #take(record: ChatRecord): Promise<void> {
    const known = this.#log;
    if (this.#isLogFromStore || offsetAfter(known.position) + 1 !== offsetAfter(record.position)) return;
    if (parsePosition(known.position ?? record.position).streamId !== parsePosition(record.position).streamId) return;
    const log = await readLog(known, [record]);
    if (this.#log === known) this.#log = log;
  }

  /** A page can't write, so it asks the backend to move what a dead one has left. */
  async #moveSoon(answerId: string): Promise<void> {
    await pause(moveAfterMs, undefined, true);
    const state = await this.#readLog().catch(() => undefined);
    const isUnmoved = state && !state.old && unmovedTurn(state)?.answerId === answerId;
    if (isUnmoved) await this.#context.route.stop(this.caller, answerId);
  }
}

/** The history must not wait for an answer that is unavailable. Resuming waits for it, or reports why it can't. */
function mayBeRunning({ services }: PageClient, name: string): Promise<boolean> {
  return services.streams.getStream({ name }, { timeoutMs: describeMaxMs }).then(
    ({ stream }) => !stream?.closed,
    (error: unknown) => !isDeletion(toRequestError(error)),
  );
}
