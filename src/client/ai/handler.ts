/**
 * The server's half of a chat: one route that starts and stops answers.
 * @module
 */
import type { UIMessage, UIMessageChunk } from "ai";
import { streamNameMaxBytes } from "../../model/stream-name.ts";
import { createWithinQuota, defaultIdleTtlMs, defaultWriterTimeoutMs, hashOf, readableOf } from "../common/adapters.ts";
import { json } from "../common/codec.ts";
import { isDeletion, toRequestError } from "../common/errors.ts";
import { readBody } from "../common/request-body.ts";
import { either, pause } from "../common/retry.ts";
import type { PageClient } from "../page-client.ts";
import type { PageStream } from "../stream.ts";
import { ChatError, type ChatErrorReason, toChatError } from "./chat-error.ts";
import { answerIdHeader, answerName, changeTo, chatName, readValues, type Turn } from "./turns.ts";

export interface AnswerRequest<Message extends UIMessage = UIMessage> {
  readonly chatId: string;
  /** As the page has sent them. Only their outline is checked. */
  readonly messages: Message[];
  /** The id of the answer's message. Store the message under this id, so that a resumed answer replaces it. */
  readonly messageId: string;
  /** The request's whole body. */
  readonly body: Readonly<Record<string, unknown>>;
  /** Aborts when the answer is stopped, or can't be stored. Pass it to the model. */
  readonly signal: AbortSignal;
}

type Chunks = ReadableStream<UIMessageChunk>;

export interface HandleChatOptions<Message extends UIMessage = UIMessage> {
  /** Needs `create`, `append` and `view` on the prefix. */
  readonly tailrace: PageClient;
  /** The prefix of the signed-in user's streams, such as `users/alice/`. */
  readonly prefix: string;
  /** Calls the model. It is not called for a repeated request. */
  readonly answer: (request: AnswerRequest<Message>) => Chunks | PromiseLike<Chunks>;
  /** Keeps a serverless function alive after the page has disconnected. */
  readonly waitUntil?: ((work: Promise<unknown>) => void) | undefined;
  /** With false, the chat's messages are not stored, because your database has them. */
  readonly history?: boolean | undefined;
  /** Default: 15 s, or 30 s in a Worker. */
  readonly writerTimeoutMs?: number | undefined;
  /** Default: a day. */
  readonly idleTtlMs?: number | undefined;
  readonly batchIntervalMs?: number | undefined;
  /** Gets the errors whose details the page isn't told. Default: `console.error`. */
  readonly onError?: ((error: unknown) => void) | undefined;
}

interface Body<Message> extends Record<string, unknown> {
  readonly id: string;
  readonly messages?: Message[];
  readonly trigger?: unknown;
  readonly messageId?: unknown;
  /** The id of the answer to stop. */
  readonly stopAnswer?: string;
}

const statuses = { failed: 500, abandoned: 500, gone: 410, denied: 403, quota: 413, unavailable: 503 };
/** Limit on a request, and on the turns of a chat, which each request loads. */
const chatMaxBytes = 16 << 20;
const tooLong = `This chat is longer than ${chatMaxBytes >> 20} MiB. Start a new one.`;
const titleMaxLength = 100;
/** A try fails when another turn of the same chat comes first. */
const turnTriesMax = 10;
const keepAliveIntervalMs = 5_000;
/** An aborted model has this long to end its stream, which runs its `onFinish`. Then the stream is canceled. */
const abortGraceMs = 1_000;

/** Responds to a request of `TailraceChatTransport`. Check the user's session first. */
export async function handleChat<Message extends UIMessage = UIMessage>(
  request: Request,
  options: HandleChatOptions<Message>,
): Promise<Response> {
  const { prefix, onError = console.error } = options;
  if (typeof prefix !== "string") throw new TypeError('handleChat needs a prefix, such as "users/alice/"');
  if (request.bodyUsed) throw new TypeError("Cannot read the chat's request twice. Read request.clone() instead");
  if (request.method !== "POST") return new Response("Use POST", { status: 405, headers: { allow: "POST" } });
  // A form of another site can send the user's cookies, but not this content type.
  if (!/^application\/json\b/i.test(request.headers.get("content-type") ?? "")) {
    return new Response("The content type must be application/json", { status: 415 });
  }
  const bytes = await readBody(request, chatMaxBytes);
  if (bytes === undefined) return new Response(tooLong, { status: 413 });
  const body: unknown = await new Response(bytes).json().catch(() => undefined);
  if (!isBody<Message>(body)) {
    return new Response("The body must be JSON with the chat's id and messages", { status: 400 });
  }
  const answerId = body.stopAnswer ?? (request.headers.get(answerIdHeader) || (await hashOf(JSON.stringify(body))));
  const name = answerName(prefix, { chatId: body.id, answerId });
  if (name.length > streamNameMaxBytes) {
    return new Response(`The chat's id is too long for a stream name of ${streamNameMaxBytes} bytes`, { status: 400 });
  }
  const { tailrace, writerTimeoutMs = defaultWriterTimeoutMs, idleTtlMs = defaultIdleTtlMs } = options;
  const settings = { contentType: "application/json", idleTtlMs };
  const chat = tailrace.stream(chatName(prefix, body.id), { codec: json<Turn>(), ...settings, writerTimeoutMs: 0 });
  const answer = tailrace.stream(name, { codec: json<UIMessageChunk>(), ...settings, writerTimeoutMs });
  const report = (error: unknown) => {
    onError(error);
    return toChatError(error).reason;
  };

  try {
    if (body.stopAnswer !== undefined) {
      // Closing a missing stream would create it.
      if (await answer.describe()) await answer.close({ reason: "stopped" });
      return openUntil(Promise.resolve(undefined));
    }
    const { id: chatId, messages = [] } = body;
    const turn = { chatId, answerId, title: titleOf(messages), continued: continuedBy(body) };
    const asked = { chatId, messages, messageId: turn.continued?.id ?? answerId, body };
    const adding = addTurn({ chat, answer, idleTtlMs }, turn, options.history === false ? [] : messages);
    const writing = adding.then(
      (isNew) => (isNew ? writeAnswer(answer, asked, options).catch(report) : undefined),
      () => undefined,
    );
    options.waitUntil?.(writing);
    await adding;
    return openUntil(writing);
  } catch (error) {
    onError(error);
    const { reason, message } = toChatError(error);
    return Response.json({ chatError: reason, message }, { status: statuses[reason] });
  }
}

function isBody<Message>(body: unknown): body is Body<Message> {
  const { id, messages = [], stopAnswer = "" } = Object(body);
  return (
    typeof id === "string" &&
    typeof stopAnswer === "string" &&
    Array.isArray(messages) &&
    messages.every((message) => Array.isArray(message?.parts) && message.parts.every(Boolean))
  );
}

function titleOf(messages: readonly UIMessage[]): string {
  const text = messages.find(({ role }) => role === "user")?.parts.find((part) => part.type === "text")?.text;
  return typeof text === "string" ? text.slice(0, titleMaxLength).replace(/\p{Cs}$/u, "") : "";
}

function continuedBy({ messages = [], messageId, trigger }: Body<UIMessage>): UIMessage | undefined {
  const message = messages.find(({ id }) => id === messageId) ?? messages.at(-1);
  return trigger !== "regenerate-message" && message?.role === "assistant" ? message : undefined;
}

/** Returns false if the chat has the turn already. Of several equal requests, exactly one gets true. */
async function addTurn(
  { chat, answer, idleTtlMs }: { chat: PageStream<Turn>; answer: PageStream<UIMessageChunk>; idleTtlMs: number },
  turn: Omit<Turn, "kept" | "added">,
  messages: readonly UIMessage[],
): Promise<boolean> {
  let expectedOffset: number | undefined;
  for (let tries = 1; ; tries++) {
    const turns = await readValues(chat);
    if (turns.some(({ answerId }) => answerId === turn.answerId)) return false;
    if (JSON.stringify(turns).length > chatMaxBytes) throw new ChatError("quota", { message: tooLong });
    // Under overload a creation may wait for longer than the answer's writer timeout, so the chat comes first.
    if (turns.length === 0) await createWithinQuota(chat, idleTtlMs);
    // The answer exists before a page can learn of it, so the writer timeout covers a crash at any later point.
    await createWithinQuota(answer, idleTtlMs);
    const title = turns[0]?.title || turn.title;
    // After retention has trimmed the chat, it has fewer turns than offsets.
    expectedOffset ??= turns.length;
    const change = changeTo(messages, turns);
    try {
      await chat.append({ ...turn, title, ...change }, { expectedOffset });
      return true;
    } catch (error) {
      const { conflict } = toRequestError(error);
      if (conflict?.kind !== "offsetTaken" || tries === turnTriesMax) throw error;
      expectedOffset = conflict.nextOffset;
    }
  }
}

async function writeAnswer<Message extends UIMessage>(
  stream: PageStream<UIMessageChunk>,
  asked: Omit<AnswerRequest<Message>, "signal">,
  { answer, batchIntervalMs }: HandleChatOptions<Message>,
): Promise<undefined> {
  const writable = stream.writable({ batchIntervalMs });
  const writer = writable.getWriter();
  const failed = new AbortController();
  const fail = (error: unknown) => failed.abort(error);
  writer.closed.catch(fail);
  const ended = either(writable.signal, failed.signal);
  // The SDK takes any other reason than an AbortError for a failure of the model.
  const model = new AbortController();
  ended.addEventListener("abort", () => model.abort());
  try {
    const chunks = await answer({ ...asked, signal: model.signal });
    for await (const chunk of withMessageId(chunksUntil(ended, chunks), asked.messageId)) {
      await writer.write(chunk).catch(fail);
      if (chunk.type === "error") fail(new ChatError("failed", { message: chunk.errorText }));
      if (chunk.type === "abort") fail(new ChatError("failed", { message: "The model was aborted" }));
    }
    ended.throwIfAborted();
    await writer.close();
  } catch (error) {
    fail(error);
    await writer.abort(error).catch(() => {});
    const cause = toRequestError(ended.reason);
    if (cause.reason !== "STREAM_CLOSED" && !isDeletion(cause)) throw ended.reason;
  }
}

async function* chunksUntil(signal: AbortSignal, chunks: Chunks): AsyncGenerator<UIMessageChunk> {
  if (typeof chunks?.getReader !== "function") {
    throw new TypeError("answer() must return a stream of UI message chunks, as toUIMessageStream() does");
  }
  const reader = chunks.getReader();
  const done = new AbortController();
  const cancel = () => pause(abortGraceMs, done.signal).then(() => reader.cancel().catch(() => {}));
  if (signal.aborted) void cancel();
  signal.addEventListener("abort", cancel);
  try {
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      if (!signal.aborted) yield next.value;
      // A source that never waits would keep the timer from firing.
      else await pause(0);
    }
  } finally {
    signal.removeEventListener("abort", cancel);
    done.abort();
  }
}

/** Gives the message one id from its first chunk on. Otherwise each replay would add a message. */
async function* withMessageId(
  chunks: AsyncIterable<UIMessageChunk>,
  defaultId: string,
): AsyncGenerator<UIMessageChunk> {
  let messageId: string | undefined;
  for await (const chunk of chunks) {
    if (messageId === undefined) {
      messageId = (chunk.type === "start" && chunk.messageId) || defaultId;
      if (chunk.type !== "start") yield { type: "start", messageId };
    }
    yield chunk.type === "start" ? { ...chunk, messageId } : chunk;
  }
}

/** A response that ends with the work, because Cloudflare ends a Worker 30 s after its response. */
function openUntil(work: Promise<ChatErrorReason | undefined>): Response {
  const done = new AbortController();
  void Promise.allSettled([work]).then(() => done.abort());
  const encoder = new TextEncoder();
  const body = readableOf(async function* (canceled) {
    const signal = either(canceled, done.signal);
    do {
      yield encoder.encode(": writing\n\n");
      if (!signal.aborted) await pause(keepAliveIntervalMs, signal);
    } while (!signal.aborted);
    const errorText = done.signal.aborted && (await work);
    if (errorText) yield encoder.encode(`data: ${JSON.stringify({ type: "error", errorText })}\n\n`);
  });
  return new Response(body, {
    headers: {
      "content-type": "text/event-stream",
      "cache-control": "no-store, no-transform",
      "x-accel-buffering": "no",
    },
  });
}
