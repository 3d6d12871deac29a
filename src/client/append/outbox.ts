/**
 * Batches the appends of one client to one stream, and stores each append exactly once.
 * - Appends that arrive while a batch is in flight share the next batch. If the waiting appends don't fit into one
 *   batch and the transport supports pipelining, large batches are sent without waiting for earlier responses.
 * - A batch whose outcome is unknown is retried, up to `patientTriesMax` tries. If the outcome is still unknown, the
 *   next batch starts a new producer epoch, so that the failed batch can't be stored after it.
 * - In Cloudflare Workers, the callers send the batches, one caller at a time (see `sharing.ts`).
 * @module
 */

import { Code } from "@connectrpc/connect";
import { joinBytes } from "../../base/bytes.ts";
import type { AppendResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { TailraceClient } from "../common/client.ts";
import { inContext, isAboutRecords, isForgotten, RequestError, toRequestError } from "../common/errors.ts";
import { toPosition } from "../common/position.ts";
import { patientTriesMax } from "../common/retry.ts";
import { isWorkerd, nextPoll, PendingWork, SharedAbort, SharedWork } from "../common/sharing.ts";
import type { Tokens } from "../transport/tokens.ts";
import type { LastStream, NewStreamSettings } from "./append.ts";
import { appendBatch } from "./append.ts";
import type { AppendBatch } from "./appender.ts";
import type { AppendQueue, sendPipelined } from "./pipelined-sender.ts";
import { type PooledProducer, releaseProducer, takeProducer } from "./producer-pool.ts";

/** The position of appended records. */
export interface Appended {
  /** Offset of the first appended record. */
  readonly offset: number;
  /** The offset that follows the last appended record. */
  readonly nextOffset: number;
  /** Distinguishes the stream from a later one with the same name. */
  readonly streamId: bigint;
}

/** Records to append together, atomically. */
export interface OutgoingAppend extends Omit<AppendBatch, "payload"> {
  readonly payload: Uint8Array | Promise<Uint8Array>;
  readonly settings?: NewStreamSettings | undefined;
  /** Append only if the stream still has this id. */
  readonly streamId?: bigint | undefined;
  readonly signal: AbortSignal | undefined;
}

interface Waiting extends AppendBatch, Pick<OutgoingAppend, "settings" | "streamId"> {
  /** Payload size plus `recordOverheadBytes` for each record. */
  readonly bytes: number;
  readonly resolve: (range: Appended) => void;
  readonly reject: (error: unknown) => void;
}

/** Appends that are stored together. */
interface Batch {
  readonly appends: readonly Waiting[];
  /** When the batch was first sent. */
  sentAtMs?: number;
  /** Why its tries have failed. Defined only between two tries, and only if none can have stored the batch. */
  unstored?: RequestError | undefined;
}

export type PipelinedSender = typeof sendPipelined;

/** Limits of a batch. By default a node accepts 10,000 records and 3.9 MiB. */
const batchMaxRecords = 5_000;
const batchMaxBytes = 1 << 20;
/** Counted for each record, so that the byte limits also apply to empty records. */
const recordOverheadBytes = 32;
/** Limit for unacknowledged bytes. Further appends are rejected. */
const unacknowledgedMaxBytes = 64 << 20;

export interface OutboxOptions {
  readonly client: TailraceClient;
  readonly stream: string;
  /** Aborts when the client is closed. Later appends are rejected. */
  readonly closed: SharedAbort;
  readonly tokens: Tokens | undefined;
  readonly pipeline: PipelinedSender | undefined;
}

export class Outbox implements LastStream {
  readonly #options: OutboxOptions;
  readonly #waiting: Waiting[] = [];
  /** Appends that are neither settled nor aborted. */
  readonly #awaited = new Set<Waiting>();
  /** Aborts the retries of the batches in flight. */
  #abandoned = new SharedAbort();
  /** Callers of `ready` that wait for unacknowledged bytes to drain. */
  readonly #readyWaiters: (() => void)[] = [];
  /** The producer of the latest batch. It is in the pool while there is nothing to send. */
  #lastProducer: PooledProducer | undefined;
  #hasProducer = false;
  #waitingBytes = 0;
  #unacknowledgedBytes = 0;
  #onAdded: (() => void) | undefined;
  /** Limits of a batch. They are lowered to the node's limits when the node rejects a batch as too large. */
  #maxRecords = batchMaxRecords;
  #maxBytes = batchMaxBytes;
  /** Defined while a caller is sending. */
  #sender: SharedWork | undefined;
  /** Counts the calls of `#send`. Only the latest call may act on its result. */
  #sends = 0;
  /** Batches that are sent before the waiting appends. The first one stays here while it is in flight. */
  #batches: Batch[] = [];
  /**
   * Settles when the latest append has been queued. Defined only while that append is being encoded, or is waiting for
   * an earlier append to be encoded.
   */
  #encoding: SharedWork | undefined;
  /** The pending `append` calls, including those whose values are being encoded. */
  readonly calls = new PendingWork();
  streamId: bigint | undefined;

  constructor(options: OutboxOptions) {
    this.#options = options;
  }

  /**
   * Resolves when the records are durable. Appends are sent in the order of their calls, however long their values take
   * to encode.
   * @throws {RequestError}
   */
  async append(outgoing: OutgoingAppend): Promise<Appended> {
    const { payload } = outgoing;
    if (this.#encoding === undefined && payload instanceof Uint8Array) return this.#enqueue(outgoing, payload);
    const before = this.#encoding;
    const queued = Promise.allSettled([before?.outcome(), payload]).then(async () => {
      return { response: this.#enqueue(outgoing, await payload) };
    });
    const encoding = new SharedWork(queued, before);
    this.#encoding = encoding;
    const { response } = await queued.finally(() => {
      if (this.#encoding === encoding) this.#encoding = undefined;
    });
    return response;
  }

  /** Resolves when the unacknowledged bytes are at most half of `unacknowledgedMaxBytes`. */
  async ready(): Promise<void> {
    while (this.#encoding !== undefined || this.#unacknowledgedBytes > unacknowledgedMaxBytes / 2) {
      // Values that are being encoded aren't counted in `#unacknowledgedBytes` yet, so wait for them first.
      const encoding = this.#encoding;
      if (encoding !== undefined) {
        await encoding.outcome();
        if (this.#encoding === encoding) this.#encoding = undefined;
      } else if (isWorkerd) await (this.#trySend() ?? nextPoll());
      else await new Promise<void>((resolve) => this.#readyWaiters.push(resolve));
    }
  }

  /** Rejects the pending appends, and stops retrying them. */
  abandon(): void {
    for (const waiting of [...this.#awaited]) this.#abort(waiting, "the client is closed");
  }

  #enqueue(outgoing: OutgoingAppend, payload: Uint8Array): Promise<Appended> {
    const { records, signal } = outgoing;
    const { stream, closed } = this.#options;
    const bytes = payload.length + recordOverheadBytes * Math.max(records, 1);
    if (closed.aborted) return Promise.reject(notSent(stream, "the client is closed"));
    if (signal?.aborted) return Promise.reject(notSent(stream, "the signal has aborted"));
    if (this.#unacknowledgedBytes > 0 && this.#unacknowledgedBytes + bytes > unacknowledgedMaxBytes) {
      return Promise.reject(full(stream));
    }
    let abort = () => {};
    // Listen on a derived signal, because Node prints a warning if one signal has many listeners.
    const own = signal && AbortSignal.any([signal]);
    const add = (resolve: Waiting["resolve"], reject: Waiting["reject"]) => {
      const waiting = { ...outgoing, payload, bytes, resolve, reject };
      abort = () => this.#abort(waiting);
      own?.addEventListener("abort", abort);
      this.#awaited.add(waiting);
      this.#waiting.push(waiting);
      this.#waitingBytes += bytes;
      this.#unacknowledgedBytes += bytes;
      this.#onAdded?.();
      if (!isWorkerd) this.#sender ??= new SharedWork(this.#sendAll());
    };
    const response = isWorkerd ? this.#sendAsCaller(add) : new Promise<Appended>(add);
    return own === undefined ? response : response.finally(() => own.removeEventListener("abort", abort));
  }

  /**
   * Rejects an append whose signal has aborted. A batch in flight is still retried as long as a caller waits for any
   * append, because later batches depend on its sequence number.
   */
  #abort(waiting: Waiting, why = "the signal has aborted"): void {
    const { stream } = this.#options;
    this.#awaited.delete(waiting);
    const [batch] = this.#batches;
    const unstored = batch?.appends.includes(waiting) ? batch.unstored : undefined;
    if (this.#awaited.size === 0 || unstored) {
      this.#abandoned.abort();
      this.#abandoned = new SharedAbort();
    }
    if (batch && unstored) {
      // The other appends are sent as a new batch, with the same sequence number.
      this.#sends += 1;
      this.#batches[0] = { appends: batch.appends.filter((each) => each !== waiting), unstored };
      this.#settle([waiting], ({ reject }) =>
        reject(notSent(stream, `the signal has aborted, and ${unstored.message}`)),
      );
      return;
    }
    const at = this.#waiting.indexOf(waiting);
    if (at < 0) {
      const message = `The append to "${stream}" was aborted after it was sent: it may still be stored`;
      waiting.reject(new RequestError("aborted", Code.Canceled, message));
      return;
    }
    this.#waiting.splice(at, 1);
    this.#waitingBytes -= waiting.bytes;
    this.#settle([waiting], ({ reject }) => reject(notSent(stream, why)));
  }

  async #sendAll(): Promise<void> {
    // Appends made in the same tick share the first batch.
    await Promise.resolve();
    while (this.#hasUnsent) await this.#sendNext();
    this.#sender = undefined;
  }

  /** Adds an append, and sends batches whenever no other caller does, until that append has a result. */
  async #sendAsCaller(add: (resolve: Waiting["resolve"], reject: Waiting["reject"]) => void): Promise<Appended> {
    const results: PromiseSettledResult<Appended>[] = [];
    add(
      (value) => results.push({ status: "fulfilled", value }),
      (reason) => results.push({ status: "rejected", reason }),
    );
    await Promise.resolve();
    let wake = () => {};
    while (results[0] === undefined) {
      void this.#trySend()?.then(() => wake());
      // The sender polls too, because its signal may abort.
      await new Promise<void>((resolve) => {
        wake = resolve;
        void nextPoll().then(resolve);
      });
    }
    if (results[0].status === "rejected") throw results[0].reason;
    return results[0].value;
  }

  /**
   * Sends the next batch, unless another caller is sending. If a sender's request has ended, its batch is sent again
   * with the same sequence number, so it is stored once.
   */
  #trySend(): Promise<void> | undefined {
    if (!this.#hasUnsent || this.#sender?.isLost === false) return undefined;
    const sending = this.#sendNext().then(() => {
      if (this.#sender === sender) this.#sender = undefined;
    });
    const sender = new SharedWork(sending);
    this.#sender = sender;
    return sending;
  }

  get #hasUnsent(): boolean {
    return this.#waiting.length + this.#batches.length > 0;
  }

  /** Never rejects. */
  async #sendNext(): Promise<void> {
    const { pipeline, stream } = this.#options;
    const producer = (this.#hasProducer && this.#lastProducer) || takeProducer(stream, this.#lastProducer);
    [this.#lastProducer, this.#hasProducer] = [producer, true];
    const { signal, stop } = this.#abandoned.listen();
    if (pipeline !== undefined && this.#batches.length === 0 && this.#isFull) {
      await this.#sendPipelined(pipeline, producer, signal);
    } else {
      this.#batches[0] ??= { appends: this.#takeBatch() };
      await this.#send(this.#batches[0], producer, signal);
    }
    stop();
    if (this.#hasUnsent || !this.#hasProducer) return;
    this.#hasProducer = false;
    releaseProducer(stream, this.#lastProducer);
  }

  /** Whether more appends are waiting than fit into a batch. */
  get #isFull(): boolean {
    const count = this.#fitting();
    const next = this.#waiting[count];
    // Neither a close nor an append that names another id or fence is a reason to open a pipeline.
    return next !== undefined && !next.close && this.#matchesFirst(next);
  }

  #matchesFirst({ streamId, fence }: Waiting): boolean {
    const first = this.#waiting[0];
    return streamId === first?.streamId && fence?.join() === first?.fence?.join();
  }

  #takeBatch(): Waiting[] {
    const batch = this.#waiting.splice(0, this.#fitting());
    for (const { bytes } of batch) this.#waitingBytes -= bytes;
    return batch;
  }

  /** The number of waiting appends that fit into the next batch. */
  #fitting(): number {
    let [count, records, bytes] = [0, 0, 0];
    for (const next of this.#waiting) {
      records += next.records;
      bytes += next.bytes;
      const isTooMuch = records > this.#maxRecords || bytes > this.#maxBytes;
      // These apply to a whole batch, so they must not be shared with other appends.
      const isAlone = next.expectedOffset !== undefined || next.writerSequence || next.close;
      if (count > 0 && (isAlone || isTooMuch || !this.#matchesFirst(next))) break;
      count += 1;
      if (isAlone) break;
    }
    return count;
  }

  /** Never rejects. */
  async #sendPipelined(pipeline: PipelinedSender, producer: PooledProducer, abandoned: AbortSignal): Promise<void> {
    const { client, stream, tokens } = this.#options;
    const queue: AppendQueue<Waiting> = {
      bytes: () => this.#waitingBytes,
      take: () => this.#takeBatch(),
      abandoned,
      watch: (wake) => {
        this.#onAdded = wake;
      },
      stored: (batch, response) => this.#stored(batch, producer, response),
    };
    const failure = await pipeline(client, queue, {
      stream,
      producer: { ...producer },
      settings: this.#waiting[0]?.settings,
      streamId: this.#waiting[0]?.streamId ?? this.streamId,
      triesMax: patientTriesMax,
      // Without a token, assume that the credential is renewable: the transport may reload a client certificate.
      renewsCredential: () => tokens?.for({ stream }).isRenewable ?? true,
    });
    if (failure === undefined) return;
    const { error, batches } = failure;
    // Resend the batches one at a time, so that each gets its own outcome.
    if (error.nothingWritten) this.#batches = batches.map((appends) => ({ appends }));
    else {
      beginEpoch(producer);
      for (const batch of batches) this.#settle(batch, ({ reject }) => reject(error.cause));
    }
  }

  /** Sends the first of `#batches`, and removes it. Never rejects. */
  async #send(batch: Batch, producer: PooledProducer, signal: AbortSignal): Promise<void> {
    const { client, stream } = this.#options;
    const { appends, sentAtMs } = batch;
    const send = ++this.#sends;
    if (!appends.some((waiting) => this.#awaited.has(waiting))) {
      if (sentAtMs !== undefined) beginEpoch(producer);
      this.#batches.shift();
      return this.#settle(appends, () => {});
    }
    batch.sentAtMs ??= Date.now();
    const payload = joinBytes(appends.map((waiting) => waiting.payload));
    batch.unstored = undefined;
    const whileUnstored = async (pause: Promise<void>, why: RequestError) => {
      if (send === this.#sends) batch.unstored = why;
      await pause;
      batch.unstored = undefined;
      if (send !== this.#sends) throw why;
    };
    const request = { ...appends[0], stream, payload, sentAtMs, signal, whileUnstored, triesMax: patientTriesMax };
    const store = () => appendBatch(client, { ...request, last: this, producer: { ...producer } });
    try {
      const response = await store().catch((error: unknown) => {
        if (send !== this.#sends || !isForgotten(error)) throw error;
        beginEpoch(producer);
        return store();
      });
      if (send !== this.#sends) return;
      this.#batches.shift();
      this.#stored(appends, producer, response);
    } catch (error) {
      if (send !== this.#sends) return;
      this.#batches.shift();
      this.#failed(appends, producer, toRequestError(error));
    }
  }

  #failed(batch: readonly Waiting[], producer: PooledProducer, error: RequestError): void {
    if (error.kind !== "refused" || !error.nothingWritten) beginEpoch(producer);
    // Split the batch, so that one bad append, such as an oversized record, doesn't fail the others.
    if (batch.length > 1 && isAboutRecords(error)) {
      const { name, value } = error.detail?.limit ?? {};
      if (name === "batch_max_records") this.#maxRecords = Number(value);
      if (name === "batch_max_bytes") this.#maxBytes = Number(value);
      const half = batch.length >> 1;
      this.#batches.unshift({ appends: batch.slice(0, half) }, { appends: batch.slice(half) });
      return;
    }
    const context = `The append to "${this.#options.stream}" wrote nothing`;
    const failure = error.kind === "unreachable" ? inContext(context, error) : error;
    this.#settle(batch, ({ reject }) => reject(failure));
  }

  #stored(batch: readonly Waiting[], producer: PooledProducer, response: AppendResponse): void {
    producer.sequence += 1;
    this.streamId = response.streamId;
    this.#settle(batch, ({ records, resolve, reject }, before) => {
      try {
        resolve(rangeOf(response, before, records));
      } catch (error) {
        reject(error);
      }
    });
  }

  #settle(batch: readonly Waiting[], settle: (waiting: Waiting, recordsBefore: number) => void): void {
    let before = 0;
    for (const waiting of batch) {
      this.#unacknowledgedBytes -= waiting.bytes;
      this.#awaited.delete(waiting);
      settle(waiting, before);
      before += waiting.records;
    }
    for (const wake of this.#readyWaiters.splice(0)) wake();
  }
}

function beginEpoch(producer: PooledProducer): void {
  producer.epoch += 1;
  producer.sequence = 0;
}

function rangeOf({ startOffset, streamId }: AppendResponse, before: number, records: number): Appended {
  if (startOffset === undefined) {
    throw new RequestError("lost", Code.DataLoss, "the records were stored, but the node no longer knows their offset");
  }
  const offset = toPosition(startOffset, "start_offset") + before;
  return { offset, nextOffset: offset + records, streamId };
}

function notSent(stream: string, why: string): RequestError {
  return new RequestError("unreachable", Code.Canceled, `Cannot append to "${stream}": ${why}`);
}

function full(stream: string): RequestError {
  const message =
    `Cannot append to "${stream}": the limit of ${unacknowledgedMaxBytes} unacknowledged bytes is reached. ` +
    "Await earlier appends, or await the stream's ready() before each append";
  return new RequestError("unreachable", Code.ResourceExhausted, message);
}
