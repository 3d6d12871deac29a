/**
 * The page's half of a chat. It sends messages and stops to the backend, and reads everything from the cluster.
 * @module
 */
import {
  type ChatRequestOptions,
  type ChatTransport,
  DefaultChatTransport,
  generateId,
  type HttpChatTransportInitOptions,
  readUIMessageStream,
  type UIMessage,
  type UIMessageChunk,
} from "ai";
import { RecentValues } from "../../base/recent-values.ts";
import { newStreamWaitMs, readableOf } from "../common/adapters.ts";
import { json } from "../common/codec.ts";
import { backoffMs, pause } from "../common/retry.ts";
import type { ListOptions } from "../list.ts";
import type { PageClient } from "../page-client.ts";
import type { PageStream } from "../stream.ts";
import { ChatError, isChatErrorReason, toAnswerError, toChatError } from "./chat-error.ts";
import { chunksOf } from "./replay.ts";
import { answerIdHeader, answerName, chatName, chatsPrefix, messagesOf, readValues, type Turn } from "./turns.ts";

export interface TailraceChatTransportOptions<Message extends UIMessage = UIMessage>
  extends Omit<HttpChatTransportInitOptions<Message>, "prepareReconnectToStreamRequest"> {
  /** Needs `view` on the prefix. */
  readonly tailrace: PageClient;
  /** The prefix that the backend passes to `handleChat` for this user. */
  readonly prefix: string;
}

/** The options for `new Chat()`. */
export interface LoadedChat<Message extends UIMessage = UIMessage> {
  readonly id: string;
  readonly messages: Message[];
  readonly transport: ChatTransport<Message>;
}

export interface ListedChat {
  readonly id: string;
  /** The beginning of the first question. */
  readonly title: string;
  readonly created: Date;
}

export interface ChatList {
  readonly chats: ListedChat[];
  readonly nextPageToken: string | undefined;
}

type Chunks = ReadableStream<UIMessageChunk>;
type SendRequest<Message extends UIMessage> = Parameters<ChatTransport<Message>["sendMessages"]>[0];
type ResumeRequest = Parameters<ChatTransport<UIMessage>["reconnectToStream"]>[0];
type Answer = Pick<Turn, "chatId" | "answerId" | "continued">;

/** About a minute, which covers a deployment of the backend. */
const stopTriesMax = 20;
const chatsRememberedMax = 100;
/** How long a page waits for the backend to say why an answer has failed. */
const causeWaitMaxMs = 2_000;

/** Over HTTP/1.1, a browser has six connections to the backend, and a stop needs one. */
const heldResponsesMax = 3;
const heldResponses = new Set<ReadableStreamDefaultReader>();

/** Shared by all transports, because a component may create one in each render. */
let latestResume: { readonly chatId: string } | undefined;

/** Use it as `useChat({ chat, resume: true })`. A `useChat` that creates its own `Chat` stops it when it unmounts. */
export class TailraceChatTransport<Message extends UIMessage = UIMessage> implements ChatTransport<Message> {
  readonly resumeStreamIsReplay = true;
  readonly #options: TailraceChatTransportOptions<Message>;
  /** The id of the answer that was read last, by chat. */
  readonly #lastAnswers = new RecentValues<string | undefined>(chatsRememberedMax);
  /** Settles when the backend has stored the last question, by chat. */
  readonly #lastPosts = new RecentValues<Promise<void>>(chatsRememberedMax);

  constructor(options: TailraceChatTransportOptions<Message>) {
    if (typeof options.prefix !== "string") throw new TypeError('The transport needs a prefix, such as "users/alice/"');
    this.#options = options;
  }

  async sendMessages(request: SendRequest<Message>): Promise<Chunks> {
    const { chatId, abortSignal } = request;
    abortSignal?.throwIfAborted();
    const answer = { chatId, answerId: this.#answerIdFor(request) };
    const posting = post(this.#options, request, { answerId: answer.answerId });
    // The failed request may have left an abandoned answer, so a retry must not derive the same id.
    posting.catch(() => this.#lastAnswers.set(chatId, undefined));
    const posted = Promise.allSettled([posting]).then(() => {});
    this.#lastPosts.set(chatId, posted);
    const response = await new Promise<Chunks>((resolve, reject) => {
      posting.then(resolve, reject);
      abortSignal?.addEventListener("abort", () => {
        reject(abortSignal.reason);
        // A stop that overtakes the request would find no answer.
        void posted.then(() => this.#stop(answer, request));
      });
    });
    return this.#read(answer, failureIn(response));
  }

  /** Replays the chat's last answer, even a finished one, which the page may have missed. Null for an unknown chat. */
  async reconnectToStream(request: ResumeRequest): Promise<Chunks | null> {
    const turn = await this.#turnToResume(request);
    return turn ? this.#resume(turn, request) : null;
  }

  /** Reads an existing chat. It never rejects: `useChat` reports a failure when it resumes. */
  async load(id: string): Promise<LoadedChat<Message>> {
    let messages: Message[] = [];
    let finishedId: string | undefined;
    let failure: ChatError | undefined;
    try {
      const turns = await readValues(this.#turnsOf(chatName(this.#options.prefix, id)));
      messages = messagesOf(turns);
      const last = turns.at(-1);
      const message = last && (await this.#finishedMessage(last));
      if (message) {
        const index = messages.findIndex((each) => each.id === message.id);
        messages[index === -1 ? messages.length : index] = message;
        finishedId = last.answerId;
      }
    } catch (error) {
      failure = toChatError(error);
    }
    const transport: ChatTransport<Message> = {
      resumeStreamIsReplay: true,
      // A request without the earlier messages would drop them from the chat.
      sendMessages: (request) => (failure ? Promise.reject(failure) : this.sendMessages(request)),
      reconnectToStream: async (request) => {
        if (failure) throw failure;
        const turn = await this.#turnToResume(request);
        if (turn === undefined) throw new ChatError("gone");
        return turn.answerId === finishedId ? null : this.#resume(turn, request);
      },
    };
    return { id, messages, transport };
  }

  /** The user's chats, newest first: 20 by default. It renews their lifetimes. @throws {RequestError} */
  async list({ limit = 20, pageToken, signal }: Omit<ListOptions, "order"> = {}): Promise<ChatList> {
    const { tailrace, prefix } = this.#options;
    const page = await tailrace.list(chatsPrefix(prefix), { order: "newest", limit, pageToken, signal });
    const reading = page.streams.map(async ({ name, created }) => {
      const [turn] = await readValues(this.#turnsOf(name), { from: { last: 1 }, signal });
      if (turn === undefined) return [];
      // That read has renewed the chat, which must not outlive its last answer. A read at the end needs no archive.
      await readValues(this.#chunksOf(turn), { from: "latest", linearizable: false, signal });
      return [{ id: turn.chatId, title: turn.title, created }];
    });
    const chats = (await Promise.all(reading)).flat();
    signal?.throwIfAborted();
    return { chats, nextPageToken: page.nextPageToken };
  }

  /** After a tool's result, every tab may continue the message. With one id, the model is called once. */
  #answerIdFor({ chatId, trigger, messages }: SendRequest<Message>): string {
    const last = this.#lastAnswers.get(chatId);
    if (last === undefined || trigger !== "submit-message" || messages.at(-1)?.role !== "assistant")
      return generateId();
    return last.replace(/(?:-step(\d+))?$/, (_, step = 0) => `-step${Number(step) + 1}`);
  }

  async #turnToResume({ chatId, abortSignal: signal }: ResumeRequest): Promise<Turn | undefined> {
    latestResume = { chatId };
    await this.#lastPosts.get(chatId);
    try {
      const turns = this.#turnsOf(chatName(this.#options.prefix, chatId));
      return (await readValues(turns, { from: { last: 1 }, signal })).at(-1);
    } catch (error) {
      throw toChatError(error);
    }
  }

  #resume(answer: Answer, request: ResumeRequest): Chunks {
    request.abortSignal?.addEventListener("abort", () => {
      // The SDK also aborts a resumed stream just before it resumes again, which is no stop.
      latestResume = undefined;
      queueMicrotask(() => {
        if (latestResume?.chatId !== answer.chatId) void this.#stop(answer, request);
      });
    });
    return this.#read(answer);
  }

  /** Undefined unless the answer has ended without an error. */
  async #finishedMessage(answer: Answer): Promise<Message | undefined> {
    const reason = (await this.#chunksOf(answer).describe())?.closeReason;
    if (reason !== "done" && reason !== "stopped") return undefined;
    let last: Message | undefined;
    const messages = readUIMessageStream<Message>({ stream: this.#read(answer), terminateOnError: true });
    try {
      for await (const message of messages) last = message;
      return last;
    } catch {
      // Resuming reads the answer again, and reports the error.
      return undefined;
    }
  }

  /** @param cause The backend's account of a failure, which a stream over its quota can't store. */
  #read(answer: Answer, cause?: Promise<ChatError | undefined>): Chunks {
    this.#lastAnswers.set(answer.chatId, answer.answerId);
    const stream = this.#chunksOf(answer);
    return readableOf<UIMessageChunk>(async function* (signal) {
      const end: { reason?: string; error?: ChatError } = {};
      const onClose = (reason: string) => {
        end.reason = reason;
      };
      let hasMessage = false;
      if (answer.continued) yield* chunksOf(answer.continued);
      try {
        for await (const { value } of stream.read({
          from: 0,
          waitForStreamMs: newStreamWaitMs,
          follow: true,
          onClose,
          signal,
        })) {
          hasMessage = true;
          if (value.type === "error") end.error = new ChatError("failed", { message: value.errorText });
          else yield value;
        }
      } catch (error) {
        throw toAnswerError(error);
      }
      const { reason, error } = end;
      if (reason === "done" || signal.aborted) return;
      if (reason === undefined) throw new ChatError("unavailable");
      if (hasMessage) yield { type: "message-metadata", messageMetadata: { closeReason: reason } };
      // With this reason, the SDK doesn't continue the message automatically.
      if (reason === "stopped") yield { type: "finish", finishReason: "interrupted" };
      else if (reason === "abandoned") throw new ChatError(reason);
      else throw error ?? (await Promise.race([cause, pause(causeWaitMaxMs, signal)])) ?? new ChatError("failed");
    });
  }

  async #stop({ chatId, answerId }: Answer, { headers = {}, body }: ChatRequestOptions): Promise<void> {
    const { prepareSendMessagesRequest: _, ...options } = this.#options;
    const request = { chatId, headers, body: { ...body, stopAnswer: answerId }, messages: [], messageId: undefined };
    for (let tries = 1; ; tries++) {
      try {
        // A stop should outlast its page, but `keepalive` fails with a large body.
        const response = await post(options, { ...request, trigger: "submit-message" }, { keepalive: tries === 1 });
        await response.pipeTo(new WritableStream());
        return;
      } catch (error) {
        if (tries === stopTriesMax) return console.error(`Cannot stop the answer of chat "${chatId}":`, error);
        await pause(backoffMs(tries));
      }
    }
  }

  #turnsOf(name: string): PageStream<Turn<Message>> {
    return this.#options.tailrace.stream(name, { codec: json<Turn<Message>>() });
  }

  #chunksOf(answer: Answer): PageStream<UIMessageChunk> {
    return this.#options.tailrace.stream(answerName(this.#options.prefix, answer), { codec: json<UIMessageChunk>() });
  }
}

/** Sends the request as the SDK would. */
function post<Message extends UIMessage>(
  options: HttpChatTransportInitOptions<Message>,
  request: Omit<SendRequest<Message>, "abortSignal">,
  { answerId, keepalive = false }: { readonly answerId?: string; readonly keepalive?: boolean },
): Promise<Chunks> {
  const send: typeof fetch = async (url, init) => {
    const headers = new Headers(init?.headers);
    if (answerId) headers.set(answerIdHeader, answerId);
    const response = await (options.fetch ?? fetch)(url, { ...init, headers, keepalive });
    if (response.ok) return response;
    const body = await response
      .clone()
      .json()
      .catch(() => undefined);
    if (isChatErrorReason(body?.chatError)) throw new ChatError(body.chatError, { message: body.message });
    return response;
  };
  return new DefaultChatTransport({ ...options, fetch: send }).sendMessages({ ...request, abortSignal: undefined });
}

/** Holds the backend's response open until it ends. A broken response says nothing: the backend may still be writing. */
async function failureIn(response: Chunks): Promise<ChatError | undefined> {
  const reader = response.getReader();
  heldResponses.add(reader);
  for (const old of [...heldResponses].slice(0, -heldResponsesMax)) old.cancel().catch(() => {});
  const chunk = (await reader.read().catch(() => undefined))?.value;
  heldResponses.delete(reader);
  return chunk?.type === "error" && isChatErrorReason(chunk.errorText) ? new ChatError(chunk.errorText) : undefined;
}
