/**
 * Batches the appends of one client to one stream, and stores each append exactly once.
 * - Appends that arrive while a batch is in flight share the next batch. If the waiting appends don't fit into one
 *   batch and the transport supports pipelining, large batches are sent without waiting for earlier responses.
 * - A batch whose outcome is unknown is retried, up to `patientTriesMax` tries. If the outcome is still unknown, the
 *   next batch starts a new producer epoch, so that the failed batch can't be stored after it.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { joinBytes } from "../base/bytes.ts";
import type { AppendResponse } from "../wire/gen/tailrace/v1/log_pb.ts";
import { toPosition } from "../wire/position.ts";
import { appendBatch } from "./append.ts";
import type { AppendBatch } from "./appender.ts";
import type { TailraceClient } from "./client.ts";
import { RequestError } from "./errors.ts";
import type { AppendQueue, sendPipelined } from "./pipeline.ts";
import { patientTriesMax } from "./retry.ts";
import type { Appended } from "./stream.ts";
import type { Token } from "./token.ts";

/** Records to append together, atomically. */
export interface OutgoingAppend extends Omit<AppendBatch, "payload"> {
  readonly payload: Uint8Array | Promise<Uint8Array>;
  readonly signal: AbortSignal | undefined;
}

interface Waiting extends AppendBatch {
  /** Payload size plus `recordOverheadBytes` for each record. */
  readonly bytes: number;
  readonly resolve: (range: Appended) => void;
  readonly reject: (error: unknown) => void;
}

export type Pipeline = typeof sendPipelined;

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
  readonly closed: AbortSignal;
  readonly token: Token | undefined;
  readonly pipeline: Pipeline | undefined;
}

export class Outbox {
  readonly #options: OutboxOptions;
  readonly #waiting: Waiting[] = [];
  /** Appends that are neither settled nor aborted. */
  readonly #awaited = new Set<Waiting>();
  /** Aborts the retries of the batches in flight. */
  #abandoned = new AbortController();
  /** Callers of `ready` that wait for unacknowledged bytes to drain. */
  readonly #readyWaiters: (() => void)[] = [];
  readonly #id = crypto.getRandomValues(new Uint8Array(16));
  #epoch = 0;
  #sequence = 0;
  #waitingBytes = 0;
  #unacknowledgedBytes = 0;
  #onAdded: (() => void) | undefined;
  /** Limits of a batch. They are lowered to the node's limits when the node rejects a batch as too large. */
  #maxRecords = batchMaxRecords;
  #maxBytes = batchMaxBytes;
  #isSending = false;
  /** Batches of a failed pipeline that were certainly not stored. They are sent again first. */
  #toResend: Waiting[][] = [];
  /**
   * Settles when the latest append has been queued. Defined only while that append is being encoded, or is waiting for
   * an earlier append to be encoded.
   */
  #encoding: Promise<unknown> | undefined;
  /** Number of pending `append` calls, including those whose values are being encoded. */
  openCalls = 0;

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
    const queued = Promise.allSettled([this.#encoding, payload]).then(async () => {
      return { response: this.#enqueue(outgoing, await payload) };
    });
    this.#encoding = queued;
    const { response } = await queued.finally(() => {
      if (this.#encoding === queued) this.#encoding = undefined;
    });
    return response;
  }

  /** Resolves when the unacknowledged bytes are at most half of `unacknowledgedMaxBytes`. */
  async ready(): Promise<void> {
    while (this.#encoding !== undefined || this.#unacknowledgedBytes > unacknowledgedMaxBytes / 2) {
      // Values that are being encoded aren't counted in `#unacknowledgedBytes` yet, so wait for them first.
      if (this.#encoding !== undefined) await this.#encoding.catch(() => {});
      else await new Promise<void>((resolve) => this.#readyWaiters.push(resolve));
    }
  }

  #enqueue({ records, expectedOffset, signal }: OutgoingAppend, payload: Uint8Array): Promise<Appended> {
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
    const response = new Promise<Appended>((resolve, reject) => {
      const waiting = { payload, records, expectedOffset, bytes, resolve, reject };
      abort = () => this.#abort(waiting);
      own?.addEventListener("abort", abort);
      this.#awaited.add(waiting);
      this.#waiting.push(waiting);
      this.#waitingBytes += bytes;
      this.#unacknowledgedBytes += bytes;
      this.#onAdded?.();
      if (!this.#isSending) void this.#sendAll();
    });
    return own === undefined ? response : response.finally(() => own.removeEventListener("abort", abort));
  }

  /**
   * Rejects an append whose signal has aborted. A batch in flight is still retried as long as a caller waits for any
   * append, because later batches depend on its sequence number.
   */
  #abort(waiting: Waiting): void {
    const { stream } = this.#options;
    this.#awaited.delete(waiting);
    if (this.#awaited.size === 0) {
      this.#abandoned.abort();
      this.#abandoned = new AbortController();
    }
    const at = this.#waiting.indexOf(waiting);
    if (at < 0) {
      const message = `The append to "${stream}" was aborted after it was sent: it may still be stored`;
      waiting.reject(new RequestError("aborted", Code.Canceled, message));
      return;
    }
    this.#waiting.splice(at, 1);
    this.#waitingBytes -= waiting.bytes;
    this.#settle([waiting], ({ reject }) => reject(notSent(stream, "the signal has aborted")));
  }

  async #sendAll(): Promise<void> {
    const { pipeline } = this.#options;
    this.#isSending = true;
    // Appends made in the same tick share the first batch.
    await Promise.resolve();
    while (this.#waiting.length + this.#toResend.length > 0) {
      if (pipeline !== undefined && this.#toResend.length === 0 && this.#isFull) await this.#sendPipelined(pipeline);
      else await this.#send(this.#toResend.shift() ?? this.#takeBatch());
    }
    this.#isSending = false;
  }

  /** Whether more appends are waiting than fit into a batch. */
  get #isFull(): boolean {
    return this.#fitting() < this.#waiting.length;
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
      if (count > 0 && (next.expectedOffset !== undefined || isTooMuch)) break;
      count += 1;
      if (next.expectedOffset !== undefined) break;
    }
    return count;
  }

  /** Never rejects. */
  async #sendPipelined(pipeline: Pipeline): Promise<void> {
    const { client, stream, token } = this.#options;
    const queue: AppendQueue<Waiting> = {
      bytes: () => this.#waitingBytes,
      take: () => this.#takeBatch(),
      abandoned: this.#abandoned.signal,
      watch: (wake) => {
        this.#onAdded = wake;
      },
      stored: (batch, response) => this.#stored(batch, response),
    };
    const failure = await pipeline(client, queue, {
      stream,
      producer: { id: this.#id, epoch: this.#epoch, sequence: this.#sequence },
      triesMax: patientTriesMax,
      // Without a token, assume that the credential is renewable: the transport may reload a client certificate.
      renewsCredential: () => token?.isRenewable ?? true,
    });
    if (failure === undefined) return;
    const { error, batches } = failure;
    // Resend the batches one at a time, so that each gets its own outcome.
    if (error.nothingWritten) this.#toResend = batches;
    else {
      this.#beginEpoch();
      for (const batch of batches) this.#settle(batch, ({ reject }) => reject(error.cause));
    }
  }

  /** Never rejects. */
  async #send(batch: readonly Waiting[]): Promise<void> {
    if (!batch.some((waiting) => this.#awaited.has(waiting))) return this.#settle(batch, () => {});
    try {
      this.#stored(batch, await this.#store(batch));
    } catch (error) {
      const isRejected = error instanceof RequestError && error.kind === "refused" && error.nothingWritten;
      if (!isRejected) this.#beginEpoch();
      // Split the batch, so that one bad append, such as an oversized record, doesn't fail the others.
      if (isRejected && batch.length > 1 && isAboutRecords(error)) {
        const { name, value } = error.detail?.limit ?? {};
        if (name === "batch_max_records") this.#maxRecords = Number(value);
        if (name === "batch_max_bytes") this.#maxBytes = Number(value);
        const half = batch.length >> 1;
        await this.#send(batch.slice(0, half));
        await this.#send(batch.slice(half));
      } else this.#settle(batch, ({ reject }) => reject(error));
    }
  }

  async #store(batch: readonly Waiting[]): Promise<AppendResponse> {
    const { client, stream } = this.#options;
    const payload = joinBytes(batch.map((waiting) => waiting.payload));
    const send = () =>
      appendBatch(client, {
        stream,
        payload,
        producer: { id: this.#id, epoch: this.#epoch, sequence: this.#sequence },
        triesMax: patientTriesMax,
        expectedOffset: batch[0]?.expectedOffset,
        signal: this.#abandoned.signal,
      });
    try {
      return await send();
    } catch (error) {
      const conflict = error instanceof RequestError && error.nothingWritten ? error.conflict?.kind : undefined;
      if (conflict !== "unknownProducer" && conflict !== "sequenceGap") throw error;
      // The stream has forgotten this producer after days of inactivity, or has lost its latest batches in a disk
      // failure. Start again with a new epoch.
      this.#beginEpoch();
      return await send();
    }
  }

  #beginEpoch(): void {
    this.#epoch += 1;
    this.#sequence = 0;
  }

  #stored(batch: readonly Waiting[], response: AppendResponse): void {
    this.#sequence += 1;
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

function isAboutRecords({ code, detail }: RequestError): boolean {
  return code === Code.InvalidArgument || /(record|batch|request)_max/.test(detail?.limit?.name ?? "");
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
