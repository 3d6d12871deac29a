/**
 * The transport of one `Chat`. It knows which turn that `Chat` has shown, and so lets the backend reject stale requests.
 * @module
 */
import { type ChatTransport, generateId, type UIMessage, type UIMessageChunk } from "ai";
import { Waker } from "../../base/waker.ts";
import { readableOf } from "../common/adapters.ts";
import { backoffMs, pause } from "../common/retry.ts";
import { ChatError, toChatError } from "./chat-error.ts";
import { ChatReader, type PageContext } from "./chat-reader.ts";
import type { ChatState, Turn } from "./chat-state.ts";
import type { Answer } from "./entries.ts";
import { type FollowedChat, keepDraftLast, showCallsClosed, showCloseReason, showState } from "./followed-chat.ts";
import { keyAfter, lacksHistory } from "./old-format.ts";
import { chunksOf, withoutRunning } from "./replay.ts";
import { type Intent, intentOf } from "./request.ts";
import type { Asked, SendRequest } from "./route.ts";
import { copyOf } from "./values.ts";

type Chunks = ReadableStream<UIMessageChunk>;
type ResumeRequest = Parameters<ChatTransport<UIMessage>["reconnectToStream"]>[0];

interface Reading {
  /** Whether this tab runs the answer's browser tools. */
  readonly isOwn: boolean;
  /** The SDK starts a resumed answer empty, even if it continues this message. */
  readonly continued?: UIMessage | undefined;
  /** Set if the tab has just asked. */
  readonly failure?: Asked["failure"];
}

/** How long a page waits for the backend to say why an answer has failed. */
const causeWaitMaxMs = 2_000;
/** A stopped request may hang on a dead connection. The next one waits for it this long. */
const abortedWaitMaxMs = 10_000;
/** The SDK has no public event for a change of status. */
const busyPollMs = 50;

/** `seen` in a tab whose chat has vanished. If the chat was only moved, it has no such turn, so the tab is stale. */
const vanishedTurn = "vanished";

/** Shared by all tabs, because a component may create a transport in each render. */
let latestResume: { readonly chatId: string } | undefined;

export class Tab implements ChatTransport<UIMessage> {
  readonly resumeStreamIsReplay = true;
  readonly #id = generateId();
  readonly #context: PageContext;
  readonly #reader: ChatReader;
  #seen: Intent["seen"];
  /** Set by `load`. If an answer was running then, this tab may be the reload of the tab that asked. */
  #loaded: { readonly failure?: ChatError; readonly last?: Turn | undefined } | undefined;
  /** The answer that was read last, and the calls of it that the SDK has run. */
  #reading: { readonly answerId: string; readonly calls: Set<string>; isResumed: boolean } | undefined;
  /** The last question, until the backend is known to have it. */
  #draft: UIMessage | undefined;
  /** Why the last request has failed, until the chat gets another turn. */
  #failure: "stale" | "other" | undefined;
  /** Questions that must not make the next request too large as well. */
  readonly #oversized = new Set<string>();
  /** Settles when the backend has responded to the last request. */
  #posted: Promise<unknown> = Promise.resolve();
  #stopped: Promise<unknown> = Promise.resolve();
  #followed: { readonly chat: FollowedChat; readonly wake: () => void } | undefined;
  /** The last turn and its end, as the messages show them. */
  #shown: string | undefined = versionOf(undefined);
  /** Whether the chat may lack stored messages that the application has not removed. A question then drops none. */
  #mayLackMessages = false;
  /** What `follow` has just read for the resume that it starts. */
  #handedOver: ChatState | ChatError | undefined;

  constructor(context: PageContext) {
    this.#context = context;
    this.#reader = new ChatReader(context);
  }

  get isFollowed(): boolean {
    return this.#followed !== undefined;
  }

  async load(): Promise<UIMessage[]> {
    try {
      const { messages, turns } = await this.#reader.read();
      const last = turns.at(-1);
      this.#loaded = { last };
      this.#seen = last?.answerId ?? null;
      this.#shown = last && versionOf(last);
      return copyOf([...messages]);
    } catch (error) {
      this.#loaded = { failure: toChatError(error) };
      this.#shown = undefined;
      return [];
    }
  }

  readonly sendMessages = async (given: SendRequest): Promise<Chunks> => {
    const { abortSignal } = given;
    abortSignal?.throwIfAborted();
    const posting = this.#posted.then(() => this.#post(given));
    const posted = posting.catch(() => undefined);
    const givenUp: Promise<void> = new Promise((resolve) => {
      abortSignal?.addEventListener("abort", () => {
        resolve(pause(abortedWaitMaxMs, undefined, true));
        // A stop that overtakes the request would find no answer.
        this.#stopped = Promise.race([posted.then((asked) => this.#stop(asked?.answerId, ended)), givenUp]);
      });
    });
    const ended: Promise<unknown> = Promise.race([posted, givenUp]);
    this.#posted = ended;
    this.#followed?.wake();
    const { answerId, tab, failure } = await untilAborted(posting, abortSignal);
    return this.#chunks(answerId, { isOwn: (tab ?? this.#id) === this.#id, failure });
  };

  /** Replays the last answer, even a finished one, unless the tab has it. Null for a new chat. */
  readonly reconnectToStream = async (request: ResumeRequest): Promise<Chunks | null> => {
    const { chatId, abortSignal } = request;
    latestResume = { chatId };
    if (request.headers || request.body || request.metadata) this.#reader.caller = request;
    if (this.#loaded?.failure && !this.#followed) throw this.#loaded.failure;
    // `follow` must not wait here: a question could start meanwhile, and the SDK would then run two requests.
    const state = this.#handedOver ?? (await untilAborted(this.#readWhenPosted(), abortSignal));
    if (state instanceof ChatError) throw state;
    const turn = state.turns.at(-1);
    if (turn === undefined && (this.#loaded || (this.#followed && this.#seen))) throw new ChatError("gone");
    if (turn === undefined) return null;
    if (this.#followed) this.#show(this.#followed.chat, state);
    const { answerId, answer, continues } = turn;
    if (answer && this.#shown === versionOf(turn) && !this.#isDue(turn)) {
      if (answer.closeReason === "done" || answer.closeReason === "stopped") return null;
      throw errorOf(answer) ?? new ChatError("failed");
    }
    // A replay shows one message. The questions of other tabs would be missing.
    const unseen = state.turns.slice(state.turns.findLastIndex((each) => each.answerId === this.#seen) + 1);
    if (this.#seen !== undefined && unseen.every((each) => each.continues || each.tab === this.#id))
      this.#seen = answerId;
    abortSignal?.addEventListener("abort", () => {
      // The SDK also aborts a resumed stream just before it resumes again, which is no stop.
      latestResume = undefined;
      this.#stopped = Promise.resolve().then(() =>
        latestResume?.chatId === chatId ? undefined : this.#stop(answerId),
      );
    });
    const continued = state.asked.find(({ id }) => id === continues);
    return this.#chunks(answerId, { isOwn: this.#isOwn(turn), continued });
  };

  /** Keeps the chat current until the signal aborts. */
  async follow(chat: FollowedChat, signal: AbortSignal): Promise<void> {
    const waker = new Waker();
    const { wake } = waker;
    const followed = { chat, wake };
    this.#followed = followed;
    // An earlier `Chat` may have used this tab, so this one may not show what the tab has read.
    if (this.#seen && this.#shown !== versionOf(this.#loaded?.last)) {
      this.#shown = undefined;
      this.#mayLackMessages = true;
    }
    if (this.#reading) this.#reading.isResumed = false;
    signal.addEventListener("abort", () => {
      if (this.#followed === followed) this.#followed = undefined;
      wake();
    });
    void this.#reader.watch(wake, signal);
    const isBusy = () => chat.status === "submitted" || chat.status === "streaming";
    const resume = (state: ChatState | ChatError) => {
      this.#handedOver = state;
      void chat.resumeStream().finally(wake);
      this.#handedOver = undefined;
    };
    if (this.#loaded?.failure && !isBusy()) resume(this.#loaded.failure);
    for (let failures = 0; !signal.aborted; ) {
      while (isBusy() && !signal.aborted) await pause(busyPollMs, signal);
      const [posted, stopped] = [this.#posted, this.#stopped];
      await stopped;
      const state = await this.#readWhenPosted().catch(toChatError);
      // The state may be older than what the tab has done meanwhile.
      if (signal.aborted || isBusy() || posted !== this.#posted || stopped !== this.#stopped) continue;
      const isFailure = state instanceof ChatError;
      if (!isFailure && this.#catchUp(chat, state)) resume(state);
      failures = isFailure ? failures + 1 : 0;
      await (isFailure && state.reason === "unavailable" ? pause(backoffMs(failures), signal) : waker.sleep());
    }
  }

  async #readWhenPosted(): Promise<ChatState> {
    await this.#posted;
    return await this.#reader.read();
  }

  async #post(given: SendRequest): Promise<Asked> {
    const last = given.messages.at(-1);
    const messages = given.messages.filter((message) => message === last || !this.#oversized.has(message.id));
    const request = { ...given, messages };
    if (messages.length === 1 && request.trigger === "submit-message" && !request.messageId) this.#seen ??= null;
    const intent = this.#intentOf(request);
    const { continues } = intent;
    // The failed request may have left an abandoned answer, so a retry must not derive the same key.
    const lastId = this.#failure ? undefined : (this.#reading?.answerId ?? this.#seen ?? undefined);
    this.#reader.caller = request;
    this.#draft = last?.role === "user" ? last : undefined;
    try {
      // With an old backend, a request without the earlier messages would drop them from the chat.
      if (this.#loaded?.failure) throw this.#loaded.failure;
      const asked = await this.#context.route.ask(request, intent, keyAfter(continues && lastId));
      if (last) this.#oversized.delete(last.id);
      if (this.#followed && !continues && !given.abortSignal?.aborted) showCallsClosed(this.#followed.chat);
      this.#seen = asked.answerId;
      this.#draft = undefined;
      this.#shown = undefined;
      this.#failure = undefined;
      this.#mayLackMessages = false;
      return asked;
    } catch (error) {
      const reason = error instanceof ChatError && error.reason;
      const isOversized = (reason === "tooLarge" || reason === "quota") && request.trigger === "submit-message";
      if (this.#draft && isOversized) this.#oversized.add(this.#draft.id);
      if (reason === "stale") this.#shown = undefined;
      this.#failure = reason === "stale" ? reason : "other";
      throw error;
    }
  }

  #intentOf(request: SendRequest): Intent {
    const { messages } = request;
    const { after, continues } = intentOf(messages, request);
    const last = messages.at(-1);
    // A failed edit has shortened the tab's messages. Another question must not complete that.
    this.#mayLackMessages ||= this.#draft !== undefined && this.#draft.id !== last?.id;
    // These may be the outdated messages of a second `Chat` with the same id and transport.
    const loadedSeen = this.#loaded && (this.#loaded.last?.answerId ?? null);
    const mayBeOutdated = !this.#followed && this.#seen !== undefined && this.#seen !== loadedSeen;
    return {
      seen: this.#seen,
      after: last?.role === "user" && (this.#mayLackMessages || mayBeOutdated) ? undefined : after,
      continues,
      tab: this.#id,
      count: messages.length,
      // Programs from before `follow` may read the whole message in their route.
      isLastStep: (this.isFollowed && continues !== undefined && messages.length > 1) || undefined,
    };
  }

  /** Without an id, the response was lost. The log tells whether the request has started an answer. */
  async #stop(known: string | undefined, posted?: Promise<unknown>): Promise<void> {
    const turn = known ? undefined : (await this.#reader.read().catch(() => undefined))?.turns.at(-1);
    const answerId =
      known ?? (turn && (turn.tab ?? this.#id) === this.#id && posted === this.#posted ? turn.answerId : undefined);
    if (answerId === undefined) return;
    if (posted === this.#posted) this.#beginReading(answerId);
    await this.#context.route.stop(this.#reader.caller, answerId);
  }

  /** Updates an idle chat. Returns whether it must resume, to read an answer or to get an error. */
  #catchUp(chat: FollowedChat, state: ChatState): boolean {
    const turn = state.turns.at(-1);
    if (turn && !turn.answer) return this.#reading?.answerId !== turn.answerId || !this.#reading.isResumed;
    const isChanged = this.#show(chat, state);
    if (turn === undefined) return isChanged && Boolean(this.#loaded || this.#seen);
    return this.#isDue(turn) || (lacksHistory(state) && this.#reading?.answerId !== turn.answerId);
  }

  /** Replaces the chat's messages if the log has changed, but keeps what the tab has not sent. */
  #show(chat: FollowedChat, state: ChatState): boolean {
    const turn = state.turns.at(-1);
    if (this.#shown === versionOf(turn) || lacksHistory(state)) return false;
    // The user may still repeat a failed request as it was.
    if (this.#failure === "other" && turn?.answer && turn.answerId === this.#seen) return false;
    const draft = showState(chat, state, this.#draft);
    // An error remains while it explains a draft, a rejection, or the end of the last answer.
    const wasUnavailable = chat.error instanceof ChatError && chat.error.reason === "unavailable";
    const isOutdated = turn && (wasUnavailable || turn.answerId !== this.#seen || turn.answer?.closeReason === "done");
    if (isOutdated && !draft && (this.#failure ? this.#failure === "other" : chat.error instanceof ChatError))
      chat.clearError();
    if (this.#loaded?.failure) this.#loaded = {};
    if (!draft || turn?.answerId !== this.#seen) this.#failure = undefined;
    this.#draft = draft;
    this.#seen = turn?.answerId ?? (this.#seen && vanishedTurn);
    this.#shown = versionOf(turn);
    this.#mayLackMessages = false;
    return true;
  }

  #isOwn({ answerId, tab }: Turn): boolean {
    const loaded = this.#loaded?.last;
    return tab === this.#id || (answerId === loaded?.answerId && !loaded.answer);
  }

  /** Whether the answer's browser tools are waiting for this tab. */
  #isDue(turn: Turn): boolean {
    return this.#isOwn(turn) && this.#reading?.answerId !== turn.answerId;
  }

  #beginReading(answerId: string) {
    if (this.#reading?.answerId !== answerId) this.#reading = { answerId, calls: new Set(), isResumed: false };
    return this.#reading;
  }

  #chunks(answerId: string, reading: Reading): Chunks {
    this.#beginReading(answerId).isResumed ||= !reading.failure;
    this.#shown = undefined;
    return readableOf((signal) => this.#generate(answerId, reading, signal));
  }

  async *#generate(answerId: string, reading: Reading, signal: AbortSignal): AsyncGenerator<UIMessageChunk, void> {
    const { isOwn, continued, failure } = reading;
    const { calls } = this.#beginReading(answerId);
    const chat = this.#followed?.chat;
    const ranBefore = new Set(calls);
    if (continued) yield* chunksOf(copyOf(continued));
    const chunks = this.#reader.chunks(answerId, { signal, isNew: failure !== undefined && isOwn });
    const read = () => chunks.next().catch((error: unknown) => Promise.reject(toChatError(error)));
    let messageId: string | undefined;
    let next = await read();
    try {
      for (; !next.done; next = await read()) {
        const chunk = copyOf(next.value);
        if (chunk.type === "start") messageId = chunk.messageId;
        if (chunk.type === "start" && chat) keepDraftLast(chat, this.#draft, messageId);
        if (chunk.type === "tool-input-available") {
          calls.add(chunk.toolCallId);
          yield* chat && (!isOwn || ranBefore.has(chunk.toolCallId)) ? withoutRunning(chunk) : [chunk];
        } else if (chunk.type !== "error") yield chunk;
      }
    } finally {
      await chunks.return({ chunks: [], closeReason: "stopped" });
    }
    const { closeReason } = next.value;
    if (closeReason === "done") return;
    if (messageId && !chat) yield { type: "message-metadata", messageMetadata: { closeReason } };
    // With this reason, the SDK doesn't continue the message automatically.
    if (closeReason === "stopped") yield { type: "finish", finishReason: "interrupted" };
    if (chat) showCloseReason(chat, messageId, closeReason);
    if (closeReason === "stopped") return;
    const cause = errorOf(next.value) ?? (await Promise.race([failure, pause(causeWaitMaxMs, signal, true)]));
    throw cause ?? new ChatError("failed");
  }
}

function versionOf(turn: Turn | undefined): string {
  return `${turn?.answerId} ${turn?.answer?.closeReason}`;
}

function errorOf({ chunks, closeReason }: Answer): ChatError | undefined {
  if (closeReason === "abandoned") return new ChatError(closeReason);
  const chunk = chunks.findLast((each) => each.type === "error");
  return chunk && new ChatError("failed", { message: chunk.errorText });
}

function untilAborted<Result>(work: Promise<Result>, signal: AbortSignal | undefined): Promise<Result> {
  return new Promise((resolve, reject) => {
    work.then(resolve, reject);
    signal?.addEventListener("abort", () => reject(signal.reason));
  });
}
