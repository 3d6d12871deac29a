/**
 * Writes a model's chunks to the stream of an answer.
 * @module
 */

import type { UIMessageChunk } from "ai";
import { toCloseReason } from "../../wire/close-reason.ts";
import type { AppendResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { joinable } from "../append/joined-appends.ts";
import { joinedKeepAlives } from "../append/joined-keep-alives.ts";
import { keepAlive } from "../append/keep-alive.ts";
import { ticks, usesTicks } from "../append/ticks.ts";
import { createWithinQuota, defaultIdleTtlMs, defaultWriterTimeoutMs } from "../common/adapters.ts";
import { text } from "../common/codec.ts";
import { isDeletion, toRequestError } from "../common/errors.ts";
import { either, pause } from "../common/retry.ts";
import { PageStream } from "../stream.ts";
import { ChatError, tooLarge } from "./chat-error.ts";
import { CompactChunks, deltaOf, isTransient } from "./chunks.ts";
import { split } from "./pieces.ts";
import { QuestionGate } from "./question-gate.ts";
import { defaultChatMaxBytes, type OwnAnswer, type StoredChat } from "./stored-chat.ts";
import { TokenJoiner } from "./token-joiner.ts";
import { bytesOf } from "./values.ts";

export type Chunks = ReadableStream<UIMessageChunk>;

export interface WriterOptions {
  /** Default: 15 s, or 30 s in a Worker. */
  readonly writerTimeoutMs?: number | undefined;
  readonly batchIntervalMs?: number | undefined;
}

interface WriteOptions {
  readonly messageId: string;
  /** Whether the model's `start` chunk may give the message another id. */
  readonly mayRename: boolean;
  /** Old pages can't join pieces. */
  readonly maySplit: boolean;
}

/** An aborted model has this long to end its stream, which runs its `onFinish`. Then the stream is canceled. */
const abortGraceMs = 1_000;
/** A turn that is stored within this part of the writer timeout needs no keep-alive. */
const unkeptPerTimeout = 1 / 10;
/** Expiry has a tolerance of 10%, and must not delete an abandoned answer before its chat. */
const lifetimeFactor = 1.2;
/** A larger answer is read back for its move, so that it isn't held while the model runs. */
const keptMaxBytes = 1 << 20;

export class AnswerWriter {
  readonly answerId: string;
  /** Whether the answer has chunks that only its stream keeps. */
  hasTransient = false;
  isCreated = false;
  streamId: bigint | undefined;
  /** Set if the stream is closed, and has all chunks of this writer, unless they are too large to keep. */
  own: OwnAnswer | undefined;
  readonly #overloadMaxMs: number | undefined;
  readonly #chat: StoredChat;
  readonly #options: WriterOptions;
  readonly #stream: PageStream<string>;
  readonly #waiting = new AbortController();

  /** @param overloadMaxMs How long the creation may wait for an overloaded cluster. */
  constructor(chat: StoredChat, answerId: string, options: WriterOptions, overloadMaxMs?: number) {
    const { tailrace, idleTtlMs = defaultIdleTtlMs } = chat.options;
    const { writerTimeoutMs = defaultWriterTimeoutMs } = options;
    const settings = { codec: text, contentType: "application/json", idleTtlMs, writerTimeoutMs };
    this.answerId = answerId;
    this.#overloadMaxMs = overloadMaxMs;
    this.#chat = chat;
    this.#options = options;
    this.#stream = tailrace.stream(chat.answerName(answerId), settings);
  }

  /** Creates the stream once. Keeps it open until `release`, because storing a photo may outlast the writer timeout. */
  async create(): Promise<void> {
    if (this.isCreated) return;
    const { tailrace, idleTtlMs = defaultIdleTtlMs } = this.#chat.options;
    const create = (given?: { idleTtlMs: number }) =>
      QuestionGate.of(tailrace).watch(PageStream.create(this.#stream, given, this.#overloadMaxMs));
    const stream = await create({ idleTtlMs: Math.ceil(idleTtlMs * lifetimeFactor) }).catch((error: unknown) => {
      const { reason, detail } = toRequestError(error);
      if (reason !== "STREAM_EXISTS" && detail?.field !== "settings.idle_ttl_s") throw error;
      return createWithinQuota({ create }, idleTtlMs);
    });
    this.streamId = stream?.id;
    this.isCreated = true;
    const { signal } = this.#waiting;
    const kept = { name: this.#stream.name, settings: undefined, fence: undefined, mayCreate: false };
    const { writerTimeoutMs = defaultWriterTimeoutMs } = this.#options;
    void pause(writerTimeoutMs * unkeptPerTimeout, signal).then(() => keepAlive(tailrace.services, kept, signal));
  }

  release(): void {
    this.#waiting.abort();
  }

  /** Resolves when the answer is done, stopped or deleted. */
  async write(answer: (signal: AbortSignal) => Chunks | PromiseLike<Chunks>, options: WriteOptions): Promise<void> {
    const maxBytes = Math.max(this.#chat.options.chatMaxBytes ?? 0, defaultChatMaxBytes);
    const { batchIntervalMs } = this.#options;
    const joins = usesTicks(this.#options);
    let compact: CompactChunks | undefined = new CompactChunks();
    let records = 0;
    const onClosed = ({ closeReason, nextOffset, streamId }: AppendResponse) => {
      if (compact === undefined || Number(nextOffset) !== records) return;
      const answer = { chunks: compact.chunks, closeReason: toCloseReason(closeReason) };
      this.own = { answerId: this.answerId, streamId, answer };
    };
    /** Other chunks than tokens come in bursts, and the last burst ends with the close. */
    let burst: Promise<void> | undefined;
    let tokens = 0;
    const gather = async ({ type }: UIMessageChunk) => {
      // The last tokens wait for their tick like those before them, so the close shares a request with other answers.
      await Promise.all([nextTask(), joins && type === "text-end" && tokens > 1 && ticks.next(joiner)]);
      burst = undefined;
    };
    const pacing = joins ? { contextValues: joinable() } : { batchIntervalMs };
    const writable = this.#stream.writable({
      ...pacing,
      pace: () => burst,
      onClosed,
      keepAliveContext: joinedKeepAlives(),
    });
    const writer = writable.getWriter();
    const failed = new AbortController();
    const fail = (error: unknown) => failed.abort(error);
    writer.closed.catch(fail);
    const ended = either(writable.signal, failed.signal);
    // The SDK takes any other reason than an AbortError for a failure of the model.
    const model = new AbortController();
    const abortModel = () => model.abort();
    ended.addEventListener("abort", abortModel);
    let bytes = 0;
    const write = async (chunk: UIMessageChunk) => {
      const json = JSON.stringify(chunk);
      bytes += bytesOf(json);
      if (bytes > maxBytes) throw tooLarge(maxBytes);
      this.hasTransient ||= isTransient(chunk);
      if (bytes > keptMaxBytes) compact = undefined;
      // The model may change its chunk later, and JSON drops some values.
      compact?.add(JSON.parse(json));
      const parts = options.maySplit ? split(chunk, json) : [chunk];
      records += parts.length;
      await Promise.all(parts.map((part) => writer.write(part === chunk ? json : JSON.stringify(part))));
    };
    const joiner = new TokenJoiner((chunk) => write(chunk).catch(fail));
    try {
      for await (const chunk of withMessageId(chunksUntil(ended, await answer(model.signal)), options)) {
        if (deltaOf(chunk) === undefined) burst ??= gather(chunk);
        else tokens++;
        await (joins ? joiner.add(chunk) : write(chunk).catch(fail));
        if (chunk.type === "error") fail(new ChatError("failed", { message: chunk.errorText }));
        if (chunk.type === "abort") fail(new ChatError("failed", { message: "The model was aborted" }));
      }
      await joiner.flush();
      ended.throwIfAborted();
      await writer.close();
    } catch (error) {
      fail(error);
      await joiner.flush();
      await writer.abort(error).catch(() => {});
      const cause = toRequestError(ended.reason);
      if (cause.reason !== "STREAM_CLOSED" && !isDeletion(cause)) throw ended.reason;
    } finally {
      // A runtime keeps a combined signal for as long as it has a listener, and the whole chat with it.
      ended.removeEventListener("abort", abortModel);
    }
  }
}

/** Resolves after all pending microtasks. Unlike a timer, `setImmediate` adds no millisecond. */
function nextTask(): Promise<void> {
  const { setImmediate = setTimeout } = globalThis as { setImmediate?: (callback: () => void) => unknown };
  return new Promise((resolve) => setImmediate(resolve));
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
  { messageId: defaultId, mayRename }: WriteOptions,
): AsyncGenerator<UIMessageChunk> {
  let messageId: string | undefined;
  for await (const chunk of chunks) {
    if (messageId === undefined) {
      messageId = (mayRename && chunk.type === "start" && chunk.messageId) || defaultId;
      if (chunk.type !== "start") yield { type: "start", messageId };
    }
    yield chunk.type === "start" ? { ...chunk, messageId } : chunk;
  }
}
