/**
 * Writes values to a stream without a hole: the stored records are always a prefix of the written ones.
 * - One batch is in flight at a time, and the first failure ends the writer.
 * - The writer keeps one producer epoch and one stream id. So it also fails if its earlier records were lost, or if the
 *   stream was deleted.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { joinBytes } from "../../base/bytes.ts";
import type { TailraceClient } from "../common/client.ts";
import type { Codec } from "../common/codec.ts";
import {
  checkOpen,
  inContext,
  isAboutRecords,
  isForgotten,
  RequestError,
  toRequestError,
  withUnknownOutcome,
} from "../common/errors.ts";
import { patientTriesMax } from "../common/retry.ts";
import { isWorkerd, type PendingWork, type SharedAbort } from "../common/sharing.ts";
import { appendBatch, type NewStreamSettings } from "./append.ts";
import { payloadOf, type RecordFields } from "./new-record.ts";
import { releaseProducer, takeProducer } from "./producer-pool.ts";

/** The `RecordFields` apply to each record. */
export interface WriteOptions extends RecordFields {
  /** Write only if this is the stream's next offset. With 0, a function that runs twice doesn't write twice. */
  readonly expectedOffset?: number | undefined;
  /** Leave the stream open when the writer is closed. A caller with only `contribute` needs this. */
  readonly keepOpen?: boolean | undefined;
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
/** A caller without a credential is denied as unauthenticated. */
const deniedCodes = [Code.PermissionDenied, Code.Unauthenticated];

export function createWriter<In>(context: WriterContext<In>, options: WriteOptions): WritableStream<In> {
  const { client, name: stream, codec, settings, appending, closed } = context;
  let { streamId } = context;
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

  const sendBatch = async () => {
    const batch = queue.slice(0, batchMaxRecords);
    const close = isCloseDue && queue.length === (closesSeparately ? 0 : batch.length);
    const payload = joinBytes(batch);
    const request = { stream, payload, producer, close, settings, streamId, expectedOffset, triesMax: patientTriesMax };
    const { signal, stop } = closed.listen();
    try {
      ({ streamId } = await appendBatch(client, { ...request, signal }).finally(stop));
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
    context.onStored(streamId);
    producer.sequence += 1;
    expectedOffset = undefined;
    stored += queue.splice(0, batch.length).length;
    queuedBytes -= payload.length;
    if (close) isCloseDue = false;
  };
  const sendAll = async () => {
    await Promise.resolve();
    while (queue.length > 0 || isCloseDue) await sendBatch();
    sending = undefined;
  };
  const send = () => {
    sending ??= appending.add(sendAll());
    return sending;
  };
  const fail = (controller: WritableStreamDefaultController, error: unknown) => {
    hasFailed = true;
    // With a compatibility date before 2026-11-17, workerd would resolve `pipeTo`. So there, the next call rejects.
    if (!isWorkerd) controller.error(error);
  };

  return new WritableStream<In>({
    async write(value, controller) {
      if (hasFailed) await sending;
      checkOpen(closed, `write to "${stream}"`);
      const payload = await payloadOf([{ ...options, value }], codec);
      queue.push(payload);
      queuedBytes += payload.length;
      if (sending === undefined) send().catch((error) => fail(controller, error));
      if (queue.length >= queueMaxRecords || queuedBytes >= queueMaxBytes) await sending;
    },
    async close() {
      isCloseDue = !options.keepOpen;
      if (isCloseDue) checkOpen(closed, `close "${stream}"`);
      await send();
      releaseProducer(stream, producer);
    },
    // The accepted values are still stored. The stream stays open, so that readers don't take it for complete.
    abort: async () => await sending,
  });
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
