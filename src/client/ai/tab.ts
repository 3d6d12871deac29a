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
import { isContent } from "./chunks.ts";
import type { Answer } from "./entries.ts";
import { type FollowedChat, keepDraftLast, showCallsClosed, showCloseReason, showState } from "./followed-chat.ts";
import { chunksOf, withoutRunning } from "./replay.ts";
import { type Intent, intentOf } from "./request.ts";
import type { Asked, SendRequest } from "./route.ts";
import { CurrentChat, type EarlyEnd, holderOf, withEarlyEnd } from "./unfollowed-chat.ts";
import { copyOf } from "./values.ts";

type Chunks = ReadableStream<UIMessageChunk>;
type ResumeRequest = Parameters<ChatTransport<UIMessage>["reconnectToStream"]>[0];

/** How the `Chat`'s messages relate to the log. */
type View =
  /** The load has failed. */
  | { readonly kind: "unloaded"; readonly error: ChatError }
  /** They are the stored ones, up to this turn and its end. */
  | { readonly kind: "stored"; readonly version: string }
  /** They end with an accepted request, whose answer has not begun. If it never does, the log has other messages. */
  | { readonly kind: "asked" }
  /** They lack no earlier message, but were not compared with the log since their last change. */
  | { readonly kind: "unchecked" }
  /** They may lack stored messages that the application has not removed. A question then drops none. */
  | { readonly kind: "partial" };

/** What has become of the last request. Its question is a draft until the backend is known to have it. */
type Outcome =
  | { readonly kind: "accepted"; readonly draft?: undefined }
  /** It is on its way, or the chat has changed since it failed. */
  | { readonly kind: "open"; readonly draft: UIMessage | undefined }
  /** The user may repeat it as it was. */
  | { readonly kind: "failed"; readonly draft: UIMessage | undefined }
  | { readonly kind: "stale"; readonly draft: UIMessage | undefined };

/** The `Chat` that a request comes from. Several may share a transport, and only one has its last turn. */
type Sender = "followed" | "current" | "outdated";

/** What the tabs from one `load` share. */
interface Loaded {
  readonly reader: ChatReader;
  readonly view: View;
  readonly messages: UIMessage[];
  /** If its answer was running, this page may be the reload of the one that asked. */
  readonly last: Turn | undefined;
  /** For each `seen`, the turn that one of these tabs has added to it. */
  readonly nextTurns: Map<Intent["seen"], string>;
  /** The tab whose request is on its way. */
  posting?: Tab | undefined;
}

interface Reading {
  /** Whether this tab runs the answer's browser tools. */
  readonly isOwn: boolean;
  /** Whether the log may drop the answer, and give back the messages that it was to replace. */
  readonly mayBeUndone: boolean;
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

/** A following tab reports a missing store after this many reads. Until then, a deployment may be under way. */
const storeTriesMax = 5;

/** `seen` if the chat has vanished, or the `Chat` is outdated. No chat has such a turn, so the tab is stale. */
const unknownTurn = "vanished";

/** Shared by all tabs, because a component may create a transport in each render. */
let latestResume: { readonly chatId: string } | undefined;

/** Reads a chat for any number of `Chat`s. Each needs its own tab, because each has seen other turns. */
export async function loadTabs(context: PageContext): Promise<{ messages: UIMessage[]; nextTab: () => Tab }> {
  const reader = new ChatReader(context);
  const state = await reader.read().catch(toChatError);
  const isFailure = state instanceof ChatError;
  const messages = isFailure ? [] : copyOf([...state.messages]);
  const last = isFailure ? undefined : state.turns.at(-1);
  // A following tab must still report a chat that is missing.
  const found: View = last ? { kind: "stored", version: versionOf(last) } : { kind: "unchecked" };
  const view: View = isFailure ? { kind: "unloaded", error: state } : found;
  const loaded: Loaded = { reader, view, messages, last, nextTurns: new Map() };
  let rendered: Tab | undefined;
  const nextTab = () => {
    // `useChat(loaded)` takes the transport anew in each render, and a request causes one. That is still one `Chat`.
    rendered ??= loaded.posting;
    return rendered ?? new Tab(context, loaded);
  };
  return { messages, nextTab };
}

export class Tab implements ChatTransport<UIMessage> {
  readonly resumeStreamIsReplay = true;
  readonly #id = generateId();
  readonly #context: PageContext;
  readonly #reader: ChatReader;
  readonly #loaded: Loaded | undefined;
  readonly #current = new CurrentChat();
  #seen: Intent["seen"];
  #view: View;
  #outcome: Outcome = { kind: "accepted" };
  /** The `Chat`'s own array, as of the load or the last request. */
  #messages: UIMessage[];
  /** The answer that was read last, and the calls of it that the SDK has run. */
  #reading: { readonly answerId: string; readonly calls: Set<string>; isResumed: boolean } | undefined;
  /** Questions that must not make the next request too large as well. */
  readonly #oversized = new Set<string>();
  /** Settles when the backend has responded to the last request. */
  #posted: Promise<unknown> = Promise.resolve();
  #stopped: Promise<unknown> = Promise.resolve();
  #followed: { readonly chat: FollowedChat; readonly wake: () => void } | undefined;
  /** What `follow` has just read for the resume that it starts. */
  #handedOver: ChatState | ChatError | undefined;

  constructor(context: PageContext, loaded?: Loaded) {
    this.#context = context;
    this.#reader = new ChatReader(context, loaded?.reader);
    this.#loaded = loaded;
    this.#view = loaded?.view ?? { kind: "stored", version: versionOf(undefined) };
    this.#messages = loaded?.messages ?? [];
    if (loaded && loaded.view.kind !== "unloaded") this.#seen = loaded.last?.answerId ?? null;
  }

  get isFollowed(): boolean {
    return this.#followed !== undefined;
  }

  readonly sendMessages = async (given: SendRequest): Promise<Chunks> => {
    const { abortSignal } = given;
    abortSignal?.throwIfAborted();
    const sender = this.#senderOf(given);
    if (sender !== "outdated") this.#current.mark(given.messages);
    this.#messages = given.messages;
    if (this.#loaded) this.#loaded.posting = this;
    const posting = this.#posted.then(() => this.#post(given, sender));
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
    const mayBeUndone = !isNewQuestion(given) && given.messages.at(-1)?.role === "user";
    return this.#chunks(answerId, { isOwn: (tab ?? this.#id) === this.#id, mayBeUndone, failure });
  };

  /** Replays the last answer, even a finished one, unless the tab has it. Null for a new chat. */
  readonly reconnectToStream = async (request: ResumeRequest): Promise<Chunks | null> => {
    const { chatId, abortSignal } = request;
    latestResume = { chatId };
    if (request.headers || request.body || request.metadata) this.#reader.caller = request;
    if (this.#view.kind === "unloaded" && !this.#followed) throw this.#view.error;
    // `follow` must not wait here: a question could start meanwhile, and the SDK would then run two requests.
    const handedOver = this.#handedOver;
    const state = handedOver ?? (await untilAborted(this.#readWhenPosted(), abortSignal));
    if (state instanceof ChatError) throw state;
    const turn = state.turns.at(-1);
    if (turn === undefined && (this.#loaded || (this.#followed && this.#seen))) throw this.#reader.gone();
    if (turn === undefined) return null;
    // The application's own resume gives up a request that has failed.
    if (this.#followed && !handedOver && this.#outcome.kind === "failed") {
      this.#outcome = { kind: "open", draft: this.#outcome.draft };
      this.#outdateView();
    }
    if (this.#followed) this.#show(this.#followed.chat, state);
    const { answerId, answer, continues } = turn;
    // A replay would put the last answer behind an edit that has failed.
    const hasFailed = !this.#followed && this.#outcome.kind === "failed" && answerId === this.#seen;
    const isShown =
      (hasFailed && answer && this.#restore(this.#messages, state)) || (this.#shows(turn) && !this.#isDue(turn));
    if (answer && isShown) {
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
    const mayBeUndone = Boolean(answer ?? state.replaced);
    return this.#chunks(answerId, { isOwn: this.#isOwn(turn), mayBeUndone, continued });
  };

  /** Keeps the chat current until the signal aborts. */
  async follow(chat: FollowedChat, signal: AbortSignal): Promise<void> {
    const waker = new Waker();
    const { wake } = waker;
    const followed = { chat, wake };
    this.#followed = followed;
    // An earlier `Chat` may have used this tab, so this one may not show what the tab has read.
    if (this.#seen && !this.#shows(this.#loaded?.last)) this.#view = { kind: "partial" };
    if (this.#reading) this.#reading.isResumed = false;
    signal.addEventListener("abort", () => {
      if (this.#followed === followed) this.#followed = undefined;
      wake();
    });
    void this.#reader.watch(wake, signal);
    const resume = (state: ChatState | ChatError) => {
      this.#handedOver = state;
      void chat.resumeStream().finally(wake);
      this.#handedOver = undefined;
    };
    if (this.#view.kind === "unloaded" && !isBusy(chat)) resume(this.#view.error);
    for (let failures = 0; !signal.aborted;) {
      while (isBusy(chat) && !signal.aborted) await pause(busyPollMs, signal);
      const [posted, stopped] = [this.#posted, this.#stopped];
      await stopped;
      const state = await this.#readWhenPosted().catch(toChatError);
      // The state may be older than what the tab has done meanwhile.
      if (signal.aborted || isBusy(chat) || posted !== this.#posted || stopped !== this.#stopped) continue;
      const isFailure = state instanceof ChatError;
      if (!isFailure && this.#catchUp(chat, state)) resume(state);
      failures = isFailure ? failures + 1 : 0;
      if (failures === storeTriesMax && this.#reader.lacksStore) {
        this.#outdateView();
        resume(state);
      }
      await (isFailure && state.reason === "unavailable" ? pause(backoffMs(failures), signal) : waker.sleep());
    }
  }

  async #readWhenPosted(): Promise<ChatState> {
    await this.#posted;
    return await this.#reader.read();
  }

  #senderOf(request: SendRequest): Sender {
    const chat = this.#followed?.chat;
    if (chat && isBusy(chat) && chat.messages.at(-1)?.id === request.messages.at(-1)?.id) return "followed";
    return (chat ? this.#current.isCut(request) : this.#current.isOutdated(request)) ? "outdated" : "current";
  }

  async #post(given: SendRequest, sender: Sender): Promise<Asked> {
    const last = given.messages.at(-1);
    const messages = given.messages.filter((message) => message === last || !this.#oversized.has(message.id));
    const request = { ...given, messages };
    if (messages.length === 1 && isNewQuestion(request)) this.#seen ??= null;
    const { kind, draft } = this.#outcome;
    // A failed edit has shortened the messages. Another question must not complete that.
    const isShortened = draft !== undefined && draft.id !== last?.id && this.#view.kind !== "unloaded";
    if (isShortened || this.#view.kind === "asked") this.#view = { kind: "partial" };
    const { intent, isPartial } = this.#intentOf(request, sender);
    // The failed request may have left an abandoned answer, so a retry must not derive the same key.
    const isRetry = kind === "failed" || kind === "stale";
    const lastAnswerId = isRetry ? undefined : (this.#reading?.answerId ?? this.#seen ?? undefined);
    const lastTurn = async () => (intent.seen === unknownTurn ? undefined : await this.#reader.lastTurn());
    this.#reader.caller = request;
    this.#outcome = { kind: "open", draft: last?.role === "user" ? last : undefined };
    try {
      // With an old backend, a request without the earlier messages would drop them from the chat.
      if (this.#view.kind === "unloaded") throw this.#view.error;
      const asked = await this.#context.route.ask(request, intent, { lastAnswerId, lastTurn });
      if (last) this.#oversized.delete(last.id);
      const mayDiffer = isPartial || (isNewQuestion(request) && this.#current.isCut(request));
      this.#onAccepted(given, intent, asked);
      if (mayDiffer && sender !== "followed") await this.#showPrompt(given, asked.answerId);
      // The next question may come before `follow` has caught up.
      else if (isPartial) this.#view = { kind: "partial" };
      return asked;
    } catch (error) {
      throw await this.#onRejected(given, sender, error);
    } finally {
      if (this.#loaded?.posting === this) this.#loaded.posting = undefined;
    }
  }

  #onAccepted({ messages, abortSignal }: SendRequest, { seen, continues }: Intent, { answerId, store }: Asked): void {
    if (store) this.#reader.foundInStore();
    if (this.#followed && !continues && !abortSignal?.aborted) showCallsClosed(this.#followed.chat);
    if (seen !== unknownTurn) this.#loaded?.nextTurns.set(seen, answerId);
    this.#current.advance(messages);
    this.#seen = answerId;
    this.#outcome = { kind: "accepted" };
    this.#view = { kind: "asked" };
  }

  /** Gives a chat that isn't followed the messages that the model has got. */
  async #showPrompt({ messages, abortSignal }: SendRequest, answerId: string): Promise<void> {
    const state = abortSignal?.aborted ? undefined : await this.#reader.read().catch(() => undefined);
    const isLast = state?.turns.at(-1)?.answerId === answerId && !abortSignal?.aborted;
    const isShown = isLast && this.#restore(messages, { ...state, messages: state.asked });
    this.#view = { kind: isShown ? "asked" : "partial" };
  }

  /** Returns the error to report. */
  async #onRejected(request: SendRequest, sender: Sender, error: unknown): Promise<unknown> {
    const { draft } = this.#outcome;
    const reason = error instanceof ChatError && error.reason;
    const isOversized = (reason === "tooLarge" || reason === "quota") && request.trigger === "submit-message";
    if (draft && isOversized) this.#oversized.add(draft.id);
    this.#outcome = { kind: reason === "stale" ? reason : "failed", draft };
    if (reason === "stale") this.#outdateView();
    // The SDK has cut the messages for an edit or a regeneration that will never happen.
    if (reason === "stale" && draft && !isNewQuestion(request) && sender !== "followed") {
      const state = await this.#reader.read().catch(() => undefined);
      if (state && !request.abortSignal?.aborted) this.#restore(request.messages, state);
    }
    return reason === "gone" ? this.#reader.gone(error) : error;
  }

  #intentOf(request: SendRequest, sender: Sender): { intent: Intent; isPartial: boolean } {
    const { messages } = request;
    const { after, continues } = intentOf(messages, request);
    // Another `Chat` of this page may have added turns. A new question follows those, and any other request is stale.
    let seen = sender === "outdated" && !isNewQuestion(request) ? unknownTurn : this.#seen;
    for (const [before, next] of this.#loaded?.nextTurns ?? [])
      if (before === seen && isNewQuestion(request)) seen = next;
    const isPartial = this.#view.kind === "partial" || sender === "outdated" || seen !== this.#seen;
    // Once it has asked, only a following tab is sure to have all messages, so only its cut may drop some.
    const loadedSeen = this.#loaded && (this.#loaded.last?.answerId ?? null);
    const mayCut = !isPartial && (sender === "followed" || seen === undefined || seen === loadedSeen);
    // A question would begin a second chat with the id of one that may have moved.
    const mayHaveMoved = loadedSeen === null && seen === null && this.#reader.missesStore;
    const intent = {
      seen,
      after: mayCut || messages.at(-1)?.role !== "user" ? after : undefined,
      continues,
      tab: this.#id,
      // A backend that trusts pages must not take a partial list for the history.
      count: messages.length + Number(isPartial),
      store: this.#reader.isInStore || mayHaveMoved || undefined,
      // Programs from before `follow` may read the whole message in their route.
      isLastStep: (this.isFollowed && continues !== undefined && messages.length > 1) || undefined,
    };
    return { intent, isPartial };
  }

  /** Without an id, the response was lost. The log tells whether the request has started an answer. */
  async #stop(known: string | undefined, posted?: Promise<unknown>): Promise<void> {
    const turn = known ? undefined : (await this.#reader.read().catch(() => undefined))?.turns.at(-1);
    const answerId =
      known ?? (turn && (turn.tab ?? this.#id) === this.#id && posted === this.#posted ? turn.answerId : undefined);
    if (answerId === undefined) return;
    if (posted === this.#posted) this.#beginReading(answerId);
    await this.#context.route.stop(this.#reader.caller, answerId);
    if (!this.#followed && posted === this.#posted && this.#view.kind === "asked")
      await this.#onEarlyEnd(answerId, answerId);
  }

  /** Updates an idle chat. Returns whether it must resume, to read an answer or to get an error. */
  #catchUp(chat: FollowedChat, state: ChatState): boolean {
    const turn = state.turns.at(-1);
    if (turn && !turn.answer) return this.#reading?.answerId !== turn.answerId || !this.#reading.isResumed;
    const isChanged = this.#show(chat, state);
    if (turn === undefined) return isChanged && Boolean(this.#loaded || this.#seen);
    return this.#isDue(turn) || (state.history === "elsewhere" && this.#reading?.answerId !== turn.answerId);
  }

  /** Replaces a followed chat's messages if the log has changed. */
  #show(chat: FollowedChat, state: ChatState): boolean {
    const turn = state.turns.at(-1);
    const { kind } = this.#outcome;
    const isSameTurn = turn?.answerId === this.#seen;
    if (this.#shows(turn) || state.history === "elsewhere") return false;
    if (kind === "failed" && turn?.answer && isSameTurn) return false;
    const draft = this.#replaceMessages(chat, state);
    // An error remains while it explains a draft, a rejection, or the end of the last answer.
    const wasUnavailable = chat.error instanceof ChatError && chat.error.reason === "unavailable";
    const isOutdated = turn && (wasUnavailable || !isSameTurn || turn.answer?.closeReason === "done");
    if (isOutdated && !draft && kind !== "stale" && (kind === "failed" || chat.error instanceof ChatError))
      chat.clearError();
    this.#outcome = draft ? { kind: isSameTurn && kind !== "accepted" ? kind : "open", draft } : { kind: "accepted" };
    this.#view = { kind: "stored", version: versionOf(turn) };
    return true;
  }

  /** Replaces the messages of a chat that isn't followed. The array may no longer be the chat's, so they stay partial. */
  #restore(messages: UIMessage[], state: ChatState): boolean {
    if (state.history === "elsewhere" || state.turns.length === 0 || Object.isFrozen(messages)) return false;
    const draft = this.#replaceMessages(holderOf(messages), state);
    if (this.#outcome.kind !== "accepted") this.#outcome = { kind: this.#outcome.kind, draft };
    this.#view = { kind: "partial" };
    this.#current.mark(messages);
    return true;
  }

  /** Keeps what the tab has not sent, and returns the draft. */
  #replaceMessages(chat: Pick<FollowedChat, "messages">, state: ChatState): UIMessage | undefined {
    this.#seen = state.turns.at(-1)?.answerId ?? (this.#seen && unknownTurn);
    // A restored backup may lack the later turns.
    this.#loaded?.nextTurns.delete(this.#seen);
    this.#current.advance(state.messages);
    return showState(chat, state, this.#outcome.draft);
  }

  async #onEarlyEnd(answerId: string, messageId: string): Promise<EarlyEnd> {
    const posted = this.#posted;
    const state = await this.#reader.read().catch(() => undefined);
    const turn = state?.turns.at(-1);
    if (!state || turn?.answerId !== answerId || !turn.answer || turn.continues || posted !== this.#posted) return;
    if (state.messages.at(-1)?.id === messageId) return "kept";
    if (!state.movesAnswers || state.messages.length <= state.asked.length) return;
    if (this.#seen === answerId || this.#seen === undefined) this.#restore(this.#messages, state);
    return "undone";
  }

  #shows(turn: Turn | undefined): boolean {
    return this.#view.kind === "stored" && this.#view.version === versionOf(turn);
  }

  #outdateView(): void {
    if (this.#view.kind === "stored") this.#view = { kind: "unchecked" };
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
    this.#outdateView();
    return readableOf((signal) => this.#generate(answerId, reading, signal));
  }

  async *#generate(answerId: string, reading: Reading, signal: AbortSignal): AsyncGenerator<UIMessageChunk, void> {
    const { isOwn, mayBeUndone, continued, failure } = reading;
    const { calls } = this.#beginReading(answerId);
    const chat = this.#followed?.chat;
    const ranBefore = new Set(calls);
    if (continued) yield* chunksOf(copyOf(continued));
    const stored = this.#reader.chunks(answerId, { signal, isNew: failure !== undefined && isOwn });
    const onEarlyEnd = (messageId: string) => this.#onEarlyEnd(answerId, messageId);
    const chunks = chat ? stored : withEarlyEnd(stored, { answerId, mayBeUndone, onEarlyEnd });
    const read = () => chunks.next().catch((error: unknown) => Promise.reject(toChatError(error)));
    let messageId: string | undefined;
    let next = await read();
    try {
      for (; !next.done; next = await read()) {
        const chunk = copyOf(next.value);
        if (chunk.type === "start") messageId = chunk.messageId;
        if (chunk.type === "start" && chat) keepDraftLast(chat, this.#outcome.draft, messageId);
        if (this.#view.kind === "asked" && isContent(chunk)) this.#view = { kind: "unchecked" };
        if (chunk.type === "tool-input-available") {
          calls.add(chunk.toolCallId);
          yield* chat && (!isOwn || ranBefore.has(chunk.toolCallId)) ? withoutRunning(chunk) : [chunk];
        } else if (chunk.type !== "error") yield chunk;
      }
    } finally {
      await chunks.return({ chunks: [], closeReason: "stopped" });
    }
    const { closeReason } = next.value;
    if (closeReason === "done" && this.#view.kind === "asked") this.#view = { kind: "unchecked" };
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

function isBusy({ status }: FollowedChat): boolean {
  return status === "submitted" || status === "streaming";
}

/** As opposed to an edit, a regeneration, a continuation or a retry. */
function isNewQuestion({ trigger, messageId, messages }: SendRequest): boolean {
  return trigger === "submit-message" && !messageId && messages.at(-1)?.role !== "assistant";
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
