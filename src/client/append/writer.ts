/**
 * Writes values to a stream without a hole: the stored records are always a prefix of the written ones.
 * - One batch is in flight at a time, and the first failure ends the writer.
 * - The writer keeps one producer epoch and one stream id. So it also fails if its earlier records were lost, or if the
 *   stream was deleted.
 * @module
 */
import { Code, type ContextValues } from "@connectrpc/connect";
import { joinBytes } from "../../base/bytes.ts";
import type { AppendResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { TailraceClient } from "../common/client.ts";
import type { Codec } from "../common/codec.ts";
import {
  checkOpen,
  inContext,
  isAboutRecords,
  isDeletion,
  isForgotten,
  RequestError,
  toRequestError,
  withUnknownOutcome,
} from "../common/errors.ts";
import { patientTriesMax, pause, stopMaxMs } from "../common/retry.ts";
import { isWorkerd, type PendingWork, type SharedAbort } from "../common/sharing.ts";
import { appendBatch, type Fenced, fenceOf, type NewStreamSettings } from "./append.ts";
import { type KeptStream, keepAlive, keepAliveAfterMs } from "./keep-alive.ts";
import { payloadOf, type RecordFields } from "./new-record.ts";
import { releaseProducer, takeProducer } from "./producer-pool.ts";

/** The `RecordFields` apply to each record. */
export interface WriteOptions extends RecordFields, Fenced {
  /** Write only if this is the stream's next offset. With 0, a function that runs twice doesn't write twice. */
  readonly expectedOffset?: number | undefined;
  /** Leave the stream open when the writer is closed. A caller with only `contribute` needs this. */
  readonly keepOpen?: boolean | undefined;
  /**
   * The least time between two batches, unless the writer is full or ends. Default: 0. In Cloudflare Workers, the default
   * grows by half a second with each batch, to fit the subrequests of the free plan.
   */
  readonly batchIntervalMs?: number | undefined;
  /** Passed to the transport with each batch after the first. @internal */
  readonly contextValues?: ContextValues | undefined;
  /** Called with the response to the close. Its reason is that of an earlier close, if there was one. @internal */
  readonly onClosed?: ((response: AppendResponse) => void) | undefined;
  /** Passed to the transport with each keep-alive. @internal */
  readonly keepAliveContext?: ContextValues | undefined;
  /** Awaited before a batch, unless the writer is full or ends. @internal */
  readonly pace?: (() => Promise<void> | undefined) | undefined;
}

export interface StreamWriter<In> extends WritableStream<In> {
  /**
   * Aborts when somebody else closes or deletes the stream, when the writer fails, is aborted or loses its permission,
   * or when the client is closed. After the stream's close, its reason is a `RequestError` with the reason
   * STREAM_CLOSED; after a deletion, STREAM_NOT_FOUND or STREAM_REPLACED.
   */
  readonly signal: AbortSignal;
}

export interface WriterContext<In> {
  readonly client: TailraceClient;
  readonly name: string;
  readonly codec: Codec<In, unknown>;
  readonly settings: NewStreamSettings | undefined;
  readonly streamId: bigint | undefined;
  /** Called with the stream's id after each batch. */
  readonly onStored: (streamId: bigint) => void;
  readonly appending: PendingWork;
  readonly closed: SharedAbort;
}

/** When this much is queued, a write waits until all of it is stored. So these also limit a batch. */
const queueMaxRecords = 5_000;
const queueMaxBytes = 1 << 20;
/** In Cloudflare Workers, two minutes then take 23 batches. */
const intervalStepMs = isWorkerd ? 500 : 0;
const intervalMaxMs = 10_000;
/** A caller without a credential is denied as unauthenticated. */
const deniedCodes = [Code.PermissionDenied, Code.Unauthenticated];

export function createWriter<In>(context: WriterContext<In>, options: WriteOptions): StreamWriter<In> {
  const { client, name: stream, codec, settings, appending, closed } = context;
  const fence = fenceOf(options);
  const kept: KeptStream = {
    name: stream,
    settings,
    fence,
    streamId: context.streamId,
    mayCreate: !options.expectedOffset,
    contextValues: options.keepAliveContext,
  };
  let { expectedOffset } = options;
  const producer = takeProducer(stream, undefined);
  /** The payloads of the records that are not stored yet. */
  const queue: Uint8Array[] = [];
  let queuedBytes = 0;
  let stored = 0;
  /** Lowered when the node rejects a batch as too large. */
  let batchMaxRecords = queueMaxRecords;
  let isCloseDue = false;
  /** A caller with only `contribute` may not close the stream, but its last records must still be stored. */
  let closesSeparately = false;
  /** Stays rejected after a failure. */
  let sending: Promise<void> | undefined;
  let hasFailed = false;
  let hasEnded = false;
  let hasSentClose = false;
  const ended = new AbortController();
  /** Stops the keep-alives. */
  let keeping: AbortController | undefined;
  /** Ends the pause before the next batch. */
  let hurry = new AbortController();
  let nextBatchAtMs = 0;
  let defaultIntervalMs = 0;

  const keep = async () => {
    keeping?.abort();
    if (hasEnded) return;
    keeping = new AbortController();
    const { signal, stop } = closed.listen(keeping.signal);
    await pause(kept.timeoutMs ? 0 : keepAliveAfterMs, signal, true);
    const end = await keepAlive(client, kept, signal);
    if (end && !hasSentClose) ended.abort(end);
    // Even without keep-alives, the signal reports the client's close.
    while (!end && kept.isWatched && !signal.aborted) await pause(intervalMaxMs, signal, true);
    stop();
    try {
      if (!hasEnded) checkOpen(closed, `write to "${stream}"`);
    } catch (error) {
      ended.abort(error);
    }
  };
  const end = () => {
    hasEnded = true;
    keeping?.abort();
  };
  /** Tells the readers at once what they would otherwise learn from the timeout. */
  const giveUp = async (reason: unknown) => {
    // After a conflict, the stream belongs to another writer.
    const isOver =
      reason instanceof RequestError && (reason.conflict || reason.reason === "STREAM_CLOSED" || isDeletion(reason));
    const mayClose = !hasEnded && !options.keepOpen && !isOver;
    end();
    ended.abort(reason);
    if (!mayClose) return;
    const { streamId } = kept;
    const { signal, stop } = closed.listen(AbortSignal.timeout(stopMaxMs));
    try {
      const probe = { name: stream, streamId, allowMissing: true };
      const hasTimeout = async () => {
        const found = await client.streams.keepAlive(probe, { signal });
        return (found.streamId ? undefined : settings?.writerTimeoutS) ?? found.writerTimeoutS;
      };
      const request = { ...options, stream, streamId, settings, expectedOffset, signal, payload: new Uint8Array(0) };
      if (kept.timeoutMs ?? (await hasTimeout()))
        await appendBatch(client, { ...request, fence, close: true, closeReason: "failed" });
    } catch {
      // The timeout closes the stream.
    }
    stop();
  };

  const sendBatch = async () => {
    if (Date.now() < nextBatchAtMs) await pause(nextBatchAtMs - Date.now(), hurry.signal);
    if (options.pace && !hurry.signal.aborted) await options.pace();
    defaultIntervalMs = Math.min(defaultIntervalMs + intervalStepMs, intervalMaxMs);
    const { batchIntervalMs = defaultIntervalMs } = options;
    nextBatchAtMs = batchIntervalMs && Date.now() + batchIntervalMs;
    let { streamId } = kept;
    const batch = queue.slice(0, batchMaxRecords);
    const close = isCloseDue && queue.length === (closesSeparately ? 0 : batch.length);
    const payload = joinBytes(batch);
    hasSentClose = close;
    const request = { stream, payload, producer, close, settings, streamId, expectedOffset, triesMax: patientTriesMax };
    const contextValues = stored > 0 ? options.contextValues : undefined;
    const { signal, stop } = closed.listen();
    kept.sentAtMs = performance.now();
    try {
      const response = await appendBatch(client, { ...request, fence, signal, contextValues }).finally(stop);
      ({ streamId } = response);
      if (close) options.onClosed?.(response);
    } catch (error) {
      const failure = toRequestError(error);
      if (close && batch.length > 0 && deniedCodes.includes(failure.code) && failure.nothingWritten) {
        closesSeparately = true;
        return;
      }
      if (batch.length < 2 || !isAboutRecords(failure)) throw stopped(stream, stored, failure);
      batchMaxRecords = batch.length >> 1;
      return;
    }
    kept.sentAtMs = undefined;
    kept.storedAtMs = performance.now();
    context.onStored(streamId);
    // The stream may have been missing until now.
    if (!kept.streamId) void keep();
    kept.streamId = streamId;
    producer.sequence += 1;
    expectedOffset = undefined;
    stored += queue.splice(0, batch.length).length;
    queuedBytes -= payload.length;
    if (close) isCloseDue = false;
  };
  const sendAll = async () => {
    await Promise.resolve();
    try {
      while (queue.length > 0 || isCloseDue) await sendBatch();
    } catch (error) {
      await giveUp(error);
      throw error;
    }
    if (hurry.signal.aborted) hurry = new AbortController();
    sending = undefined;
  };
  const send = () => {
    sending ??= appending.add(sendAll());
    return sending;
  };
  /** The accepted values are still stored. */
  const abort = async (reason: unknown) => {
    ended.abort(reason);
    hurry.abort();
    await sending;
    await appending.add(giveUp(reason));
  };
  const fail = (controller: WritableStreamDefaultController, error: unknown) => {
    hasFailed = true;
    // With a compatibility date before 2026-11-17, workerd would resolve `pipeTo`. So there, the next call rejects.
    if (!isWorkerd) controller.error(error);
  };

  const writable = new WritableStream<In>({
    async write(value, controller) {
      if (hasFailed) await sending;
      try {
        checkOpen(closed, `write to "${stream}"`);
        const payload = await payloadOf([{ ...options, value }], codec);
        queue.push(payload);
        queuedBytes += payload.length;
      } catch (error) {
        await abort(error);
        throw error;
      }
      if (sending === undefined) send().catch((error) => fail(controller, error));
      if (queue.length >= queueMaxRecords || queuedBytes >= queueMaxBytes) {
        hurry.abort();
        await sending;
      }
    },
    async close() {
      isCloseDue = !options.keepOpen;
      if (isCloseDue) checkOpen(closed, `close "${stream}"`);
      hurry.abort();
      await send();
      end();
      releaseProducer(stream, producer);
    },
    abort,
  });
  void keep();
  // Watching takes an open call, so it begins only when the signal is used.
  const get = () => {
    if (!kept.isWatched) void keep();
    kept.isWatched = true;
    return ended.signal;
  };
  return Object.defineProperty(writable, "signal", { get }) as StreamWriter<In>;
}

/** @param stored The number of the writer's records that were acknowledged. */
function stopped(stream: string, stored: number, cause: RequestError): RequestError {
  const context = `The writer of "${stream}" has stopped after ${stored} records`;
  // `nothingWritten` must not invite the caller to write everything again.
  const failure = stored === 0 ? cause : withUnknownOutcome(cause);
  if (failure.detail === undefined || !isForgotten(cause)) return inContext(context, failure);
  const detail = { ...failure.detail, todo: "Read the stream to see what is left, and write the rest again" };
  const message = `${context}: the stream was restored, or the writer was idle for days`;
  return new RequestError("refused", failure.code, message, detail);
}
