/**
 * The server's half of a chat: one route that starts and stops answers, and reads a store for the page.
 * @module
 */
import { generateId, type UIMessage, type UIMessageChunk } from "ai";
import { readableOf } from "../common/adapters.ts";
import { either, pause } from "../common/retry.ts";
import { type AddedTurn, addTurn } from "./add-turn.ts";
import { Holding } from "./admission.ts";
import { AnswerWriter, type Chunks, type WriterOptions } from "./answer-writer.ts";
import { readJson } from "./body.ts";
import { type ChatErrorReason, InvalidRequest, toBackendError, toChatError } from "./chat-error.ts";
import { jsonHashOf } from "./json-texts.ts";
import { turnRequestOf } from "./next-turn.ts";
import { answerIdHeader, historyRequired } from "./old-format.ts";
import { addOldPageTurn, addTurnWithoutHistory, errorForOldPage } from "./old-requests.ts";
import { QuestionGate } from "./question-gate.ts";
import { type Accepted, type Body, problemOf } from "./request.ts";
import { readStore } from "./store-requests.ts";
import { type ChatOptions, defaultChatMaxBytes, StoredChat } from "./stored-chat.ts";
import { copyOf } from "./values.ts";

export interface AnswerRequest<Message extends UIMessage = UIMessage> {
  readonly chatId: string;
  /** The stored chat, with the request's question or results. Only the outline of those is checked. */
  readonly messages: Message[];
  /** The id of the answer's message. */
  readonly messageId: string;
  /** The request's whole body. */
  readonly body: Readonly<Record<string, unknown>>;
  /** Aborts when the answer is stopped, or can't be stored. Pass it to the model. */
  readonly signal: AbortSignal;
}

export interface HandleChatOptions<Message extends UIMessage = UIMessage> extends ChatOptions, WriterOptions {
  /** Calls the model. It is not called for a repeated request. */
  readonly answer: (request: AnswerRequest<Message>) => Chunks | PromiseLike<Chunks>;
  /** Returns the first messages of a new chat. False means none. Without `seed` and `store`, the page may set any. */
  readonly seed?:
    | false
    | ((request: Pick<AnswerRequest, "chatId" | "body">) => readonly Message[] | PromiseLike<readonly Message[]>)
    | undefined;
  /** With `seed` or `store`: keeps a question's options for the provider, file references, other URLs and other parts. */
  readonly trustParts?: boolean | undefined;
  /** Keeps a serverless function alive after the page has disconnected. */
  readonly waitUntil?: ((work: Promise<unknown>) => void) | undefined;
  /** With false, the chat's messages are not stored, and the model gets the page's. */
  readonly history?: boolean | undefined;
}

type BackgroundOptions = Pick<HandleChatOptions, "tailrace" | "waitUntil">;

const keepAliveIntervalMs = 5_000;
/** As long as the ids of answers, so that a chat's id is too long for all requests or for none. */
const sampleAnswerId = "0".repeat(16);
/** Transient data doesn't move, so tabs get this long to read it. */
const transientKeptMs = 2_000;

/** Responds to a request of `TailraceChatTransport`. Check the user's session first. */
export async function handleChat<Message extends UIMessage = UIMessage>(
  request: Request,
  options: HandleChatOptions<Message>,
): Promise<Response> {
  const { prefix, onError = console.error, chatMaxBytes = defaultChatMaxBytes } = options;
  if (typeof prefix !== "string") throw new TypeError('handleChat needs a prefix, such as "users/alice/"');
  if (!(chatMaxBytes > 0)) throw new TypeError(`chatMaxBytes is ${chatMaxBytes}: it must be a number of bytes`);
  if (options.history === false && (options.store || options.seed !== undefined)) {
    throw new TypeError("Cannot use seed or store with history: false, which trusts the page. Remove history: false");
  }
  if (request.bodyUsed) throw new TypeError("Cannot read the chat's request twice. Read request.clone() instead");
  if (request.method !== "POST") return new Response("Use POST", { status: 405, headers: { allow: "POST" } });
  // A form of another site can send the user's cookies, but not this content type.
  if (!/^application\/json\b/i.test(request.headers.get("content-type") ?? "")) {
    return new Response("The content type must be application/json", { status: 415 });
  }
  const key = request.headers.get(answerIdHeader) || undefined;
  let isOldPage = false;
  const upload = new Holding("body", prefix);
  try {
    const body = await bodyOf(request, upload, chatMaxBytes);
    isOldPage = key !== undefined && body.chatIntent === undefined;
    const chat = new StoredChat({ ...options, chatId: body.id });
    chat.answerName(sampleAnswerId);
    if (body.stopAnswer !== undefined) return await stop(chat, body.stopAnswer, options);
    if (body.readChat !== undefined || body.listChats !== undefined) return Response.json(await readStore(chat, body));
    return await ask(chat, { body, key, isOldPage }, options);
  } catch (cause) {
    if (cause instanceof InvalidRequest) return new Response(cause.message, { status: cause.status });
    const error = toBackendError(cause, options.store);
    const { retryAfterMs } = error;
    // Several devices are no fault, and the nodes report their own overload.
    if (error.reason !== "stale" && error.reason !== "gone" && retryAfterMs === undefined) onError(cause);
    const { reason, message } = isOldPage ? errorForOldPage(error) : error;
    return Response.json({ chatError: reason, message, retryAfterMs }, { status: error.status });
  } finally {
    upload.end();
  }
}

async function bodyOf(request: Request, upload: Holding, chatMaxBytes: number): Promise<Body> {
  const body = await readJson(request, upload, chatMaxBytes);
  const problem = problemOf(body);
  if (problem) throw new InvalidRequest(problem);
  return body as Body;
}

async function stop(
  chat: StoredChat,
  answerId: string,
  options: BackgroundOptions & Pick<HandleChatOptions, "history">,
) {
  await chat.stop(answerId);
  // The answer's writer may be dead.
  const moving = Promise.resolve(options.history !== false && chat.moveAnswer().catch(chat.onError));
  finishInBackground(moving, options);
  return openUntil(moving.then(() => undefined));
}

async function ask<Message extends UIMessage>(
  chat: StoredChat,
  { body, key, isOldPage }: { readonly body: Body; readonly key: string | undefined; readonly isOldPage: boolean },
  options: HandleChatOptions<Message>,
): Promise<Response> {
  if (body.chatIntent?.retries) QuestionGate.of(options.tailrace).check();
  const { id: chatId } = body;
  const hasHistory = options.history !== false;
  if (!hasHistory && body.chatIntent?.isLastStep && !body.messages) throw new InvalidRequest(historyRequired);
  // Equal requests share a named answer, so only an unnamed one may be deleted.
  const isNamed = isOldPage || !hasHistory;
  const answerId = isNamed ? (key ?? (await jsonHashOf(body))) : generateId();
  const writer = new AnswerWriter(chat, answerId, options, body.chatIntent?.retries ? 0 : undefined);
  const request = await turnRequestOf(body, key, options);
  const prompt = new Holding("prompt", options.prefix);
  const discard = async () =>
    writer.isCreated && !isNamed && (await chat.discard(chat.answerName(answerId), writer.streamId));

  const add = async () => {
    const isTrusted = options.seed === undefined && !options.store;
    // The model gets the messages as they will be stored.
    const seed = async () => JSON.parse(JSON.stringify((options.seed && (await options.seed({ chatId, body }))) || []));
    try {
      const addTo = !hasHistory ? addTurnWithoutHistory : isOldPage ? addOldPageTurn : addTurn;
      return await addTo(chat, request, {
        writer,
        prompt,
        needsOwnAnswer: isOldPage,
        // The application's seed may be costly, and a repeated request doesn't need it.
        mayGuess: !isNamed && !(options.seed && request.seen === null),
        seed: isTrusted ? undefined : seed,
      });
    } finally {
      writer.release();
    }
  };

  const write = async ({ asked }: AddedTurn): Promise<ChatErrorReason | undefined> => {
    if (asked === undefined) return void (await Promise.all([discard(), chat.wake()]));
    const messageId = request.continues ?? answerId;
    const messages = copyOf(asked) as Message[];
    const mayRename = request.continues === undefined || !hasHistory;
    const answer = (signal: AbortSignal) => options.answer({ chatId, messages, messageId, body, signal });
    const writing = writer.write(answer, { messageId, mayRename, maySplit: !isOldPage }).catch((error: unknown) => {
      chat.onError(error);
      return toChatError(error).reason;
    });
    const [failure] = await Promise.all([writing, chat.wake()]);
    if (hasHistory && writer.hasTransient && !failure) await pause(transientKeptMs);
    if (hasHistory && (await chat.moveAnswer(isNamed ? undefined : writer.own).catch(chat.onError)) === false)
      await discard();
    return failure || undefined;
  };

  const cleanUp = async (error: unknown): Promise<undefined> => {
    const { reason } = toChatError(error);
    // The turn may be stored although its append has failed. A retry then finds a failed answer.
    const mayBeStored = reason === "unavailable" && writer.isCreated && !isNamed;
    await (mayBeStored ? chat.close(chat.answerName(answerId), "failed").catch(chat.onError) : discard());
    // The streams that dead backends have left may be what fills the quota.
    if (hasHistory && reason === "quota") await chat.moveAnswer().catch(() => {});
  };

  const adding = add();
  const work = adding.then(write, cleanUp).finally(() => prompt.end());
  finishInBackground(work, options);
  const turn = await adding;
  return openUntil(work, isOldPage ? undefined : { answerId: turn.answerId, tab: turn.tab, store: !!options.store });
}

/** Makes the platform and `close()` wait. An answer that isn't moved into its chat expires, unless the chat is opened. */
function finishInBackground(work: Promise<unknown>, options: BackgroundOptions): void {
  void options.tailrace.answering.add(Promise.allSettled([work]));
  options.waitUntil?.(work);
}

/** A response that ends with the work, because Cloudflare ends a Worker 30 s after its response. */
function openUntil(work: Promise<ChatErrorReason | undefined>, accepted?: Accepted): Response {
  const done = new AbortController();
  void Promise.allSettled([work]).then(() => done.abort());
  const encoder = new TextEncoder();
  const event = (chunk: UIMessageChunk) => encoder.encode(`data: ${JSON.stringify(chunk)}\n\n`);
  const body = readableOf(async function* (canceled) {
    const signal = either(canceled, done.signal);
    if (accepted) yield event({ type: "data-turn", transient: true, data: accepted });
    do {
      yield encoder.encode(": writing\n\n");
      if (!signal.aborted) await pause(keepAliveIntervalMs, signal);
    } while (!signal.aborted);
    const errorText = done.signal.aborted && (await work);
    if (errorText) yield event({ type: "error", errorText });
  });
  return new Response(body, {
    headers: {
      "content-type": "text/event-stream",
      "cache-control": "no-store, no-transform",
      "x-accel-buffering": "no",
    },
  });
}
