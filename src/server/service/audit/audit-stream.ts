/**
 * Appends this node's audit entries to the stream `_audit`, in the background and in order. The queue is bounded: if
 * appends keep failing for a long time, later entries reach only the node's log.
 * No caller waits for an entry, so frequent ones are collected, and share a commit.
 * @module
 */
import type { Logger } from "pino";
import { Waker } from "../../../base/waker.ts";
import type { Clock, Timer } from "../../../host/clock.ts";
import type { ProducerPosition } from "../../../model/batch.ts";
import { TailraceError } from "../../../model/errors.ts";
import { limitName } from "../../../model/limits.ts";
import { RecordsWriter } from "../../../model/records-writer.ts";

/** Limit on the queued entries, in characters. */
export const queueMaxLength = 4 << 20;
const batchMaxEntries = 100;
/** Pause after a failed append. */
const retryAfterMs = 1_000;
/** After an append, later entries wait this long for each of its entries. So batches grow from four entries a second on. */
const collectMsPerEntry = 250;
const collectMaxMs = 1_000;

/**
 * The limits on the size of one append. An append that exceeds one of them is split. An append that hits any other
 * limit is retried unchanged, because those limits clear with time or when an operator acts.
 */
const sizeLimits: readonly string[] = [
  ...(["batchMaxBytes", "batchMaxRecords", "recordMaxBytes"] as const).map(limitName),
  "stored_batch_max_bytes",
  "journaled_batch_max_bytes",
];

/** Appends a serialized `tailrace.v1.Records`. Idempotent for a given producer and sequence. */
export type AuditAppend = (payload: Uint8Array, producer: ProducerPosition) => Promise<void>;

export interface AuditStreamOptions {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly append: AuditAppend;
  /** Returns 16 random bytes. */
  readonly producerId: () => Uint8Array;
}

export class AuditStream {
  readonly #options: AuditStreamOptions;
  readonly #queue: string[] = [];
  #queuedLength = 0;
  #dropped = 0;
  #producer: ProducerPosition;
  #running: Promise<void> = Promise.resolve();
  #isRunning = false;
  #isClosed = false;
  readonly #waker = new Waker();
  #isFailing = false;

  constructor(options: AuditStreamOptions) {
    this.#options = options;
    this.#producer = this.#newProducer();
  }

  /** The number of entries that were dropped, and so appear only in the node's log. */
  get dropped(): number {
    return this.#dropped;
  }

  add(entry: string): void {
    if (this.#isClosed || this.#queuedLength + entry.length > queueMaxLength) {
      this.#dropped++;
      return;
    }
    this.#queue.push(entry);
    this.#queuedLength += entry.length;
    if (!this.#isRunning) this.#running = this.#run();
    else if (this.#queue.length === batchMaxEntries && !this.#isFailing) this.#waker.wake();
  }

  /** Accepts no more entries. Resolves when the queued ones are stored, or after `maxMs`. */
  async close(maxMs: number): Promise<void> {
    this.#isClosed = true;
    this.#waker.wake();
    let timer: Timer | undefined;
    const late = new Promise<void>((resolve) => {
      timer = this.#options.clock.after(maxMs, resolve);
    });
    await Promise.race([this.#running, late]);
    timer?.cancel();
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    this.#isRunning = true;
    let count = batchMaxEntries;
    while (this.#queue.length > 0) {
      const entries = this.#queue.slice(0, count);
      let outcome = await this.#append(entries);
      while (outcome === "failed") {
        if (this.#isClosed) return;
        await this.#pause(retryAfterMs);
        // Retry with the same entries, because the failed append may have stored them.
        outcome = await this.#append(entries);
      }
      if (outcome === "too large" && entries.length > 1) {
        // Retry with the first half, under the same sequence number. If an earlier attempt stored all the entries, the
        // stream discards this half as a duplicate, and only the second half is stored twice.
        count = Math.floor(entries.length / 2);
        continue;
      }
      if (outcome === "too large") {
        this.#dropped++;
        // An earlier attempt may have stored the entry. Switch to a new producer, or the stream would discard the next
        // entries as duplicates of that attempt.
        this.#producer = this.#newProducer();
      }
      this.#queue.splice(0, entries.length);
      for (const { length } of entries) this.#queuedLength -= length;
      const isBehind = entries.length === count || this.#queue.length >= batchMaxEntries;
      count = Math.min(2 * count, batchMaxEntries);
      if (!isBehind && !this.#isClosed) await this.#pause(Math.min(entries.length * collectMsPerEntry, collectMaxMs));
    }
    this.#isRunning = false;
  }

  async #append(entries: readonly string[]): Promise<"stored" | "failed" | "too large"> {
    const { append, logger } = this.#options;
    try {
      await append(payloadOf(entries), this.#producer);
    } catch (error) {
      const isTooLarge = isOverSize(error);
      if (isTooLarge && entries.length > 1) return "too large";
      // The stream forgets the producer if the node has long had nothing to audit, and a recovery can lose its batches.
      if (error instanceof TailraceError && ["unknown_producer", "sequence_gap"].includes(error.reason)) {
        const wasUsed = this.#producer.sequence > 0;
        this.#producer = this.#newProducer();
        if (wasUsed) return await this.#append(entries);
      }
      if (!this.#isFailing) {
        this.#isFailing = true;
        logger.warn(
          { err: error },
          "Cannot append to the stream _audit: new audit entries may appear only in this log",
        );
      }
      return isTooLarge ? "too large" : "failed";
    }
    if (this.#isFailing) logger.info("Appends to the stream _audit have resumed");
    this.#isFailing = false;
    this.#producer = { ...this.#producer, sequence: this.#producer.sequence + 1 };
    return "stored";
  }

  async #pause(ms: number): Promise<void> {
    const timer = this.#options.clock.after(ms, this.#waker.wake);
    await this.#waker.sleep();
    timer.cancel();
  }

  #newProducer(): ProducerPosition {
    return { id: this.#options.producerId(), epoch: 0, sequence: 0 };
  }
}

function isOverSize(error: unknown): boolean {
  return error instanceof TailraceError && sizeLimits.includes(error.facts.limit?.name ?? "");
}

const encoder = new TextEncoder();

function payloadOf(entries: readonly string[]): Uint8Array {
  const writer = new RecordsWriter();
  for (const entry of entries) writer.add(encoder.encode(entry));
  return writer.take();
}
