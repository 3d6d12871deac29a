/**
 * A key-value store on top of a stream. Each record holds the whole value of its key, and supersedes earlier records
 * with that key.
 * - The stream's leader keeps the values in memory, and catches up with the log before it uses them. After a restart it
 *   reads the whole log.
 * - Each append has an expected offset. So a change is stored only if it was computed from the latest values, even
 *   after a change of leader.
 * - Transactions that arrive during an append are stored together in the next append.
 * - Compaction: once the log has many more records than keys, each append also rewrites some of the oldest values, and
 *   the records before them are trimmed. So the log has at most about three records per key, plus `spareRecords`.
 * @module
 */

import { assert, present } from "../base/assert.ts";
import { sleep } from "../base/sleep.ts";
import type { Clock } from "../host/clock.ts";
import { limitExceeded, TailraceError } from "../model/errors.ts";
import type { Limits } from "../model/limits.ts";
import { isLeadershipError, RejectedError } from "../replica/replica-errors.ts";
import type { Stream } from "../stream/types.ts";
import { decodeKeyedRecords, encodeKeyedRecords } from "../wire/keyed-records.ts";
import { KeyIndex } from "./key-index.ts";

/**
 * Compaction begins when the log has more than `2 * keys + spareRecords` records. A trim removes at least
 * `spareRecords` records.
 */
export const spareRecords = 1_000;
/** Maximum number of records that transactions write in one append. Compaction may double that number. */
const appendMaxRecords = 1_000;
/** Approximate number of keys that transactions may visit before yielding to the event loop. */
const visitsMax = 20_000;
/** Decoding or encoding this many bytes of a value takes about as long as visiting one key. */
const visitBytes = 8;
/** Number of keys that the sweep for obsolete keys checks for each stored record. */
const sweepKeysPerRecord = 4;
export const retryAfterMs = 1_000;
/** Maximum number of waiting transactions. */
export const waitingMax = { name: "consumer_requests_max", value: 10_000 };
/** Other transactions wait for at most this many rewrites of a purge. */
const purgedKeysAtOnce = 100;
/** A purge lists this many keys at a time. */
const purgedKeysPerPass = 10_000;
const readMaxBytes = 1 << 20;

/** A transaction's view of the values. */
export interface KeyedValues {
  get(key: string): Uint8Array | undefined;
  /** Undefined removes the key. */
  set(key: string, value: Uint8Array | undefined): void;
  /** The keys of one kind that have a value, in no particular order. A key has the form `ID/KIND/NAME`. */
  keys(kind: string, id?: number): Iterable<string>;
  /** Number of keys of one kind, for each id. Only for kinds without rows. */
  sizes(kind: string): Iterable<readonly [id: number, size: number]>;
}

/** Keeps those values that it can store in less memory than as objects. Their keys never become obsolete. */
export interface ValueRows {
  readonly size: number;
  has(key: string): boolean;
  /** The result is equivalent to the value that was added. */
  get(key: string): Uint8Array | undefined;
  /** Returns false if the value needs an object. @param offset That of its record. */
  add(key: string, value: Uint8Array, offset: number): boolean;
  delete(key: string): void;
  clear(): void;
  keys(kind: string, id: number | undefined): Iterable<string>;
  /** In the order of their records. */
  oldest(): Iterator<StoredKey, unknown>;
}

interface StoredKey {
  readonly key: string;
  readonly offset: number;
}

export interface KeyedLogOptions {
  readonly rows?: ValueRows;
  /** A system stream on this node. */
  readonly stream: Pick<
    Stream,
    "append" | "confirm" | "describe" | "highWatermark" | "logStart" | "read" | "ready" | "trim"
  >;
  readonly limits: Pick<Limits, "batchMaxBytes" | "batchMaxRecords">;
  /** Whether a key is obsolete, and may be removed. An obsolete key must stay so. `get` gives the committed values. */
  readonly isObsolete: (key: string, get: KeyedValues["get"]) => boolean;
  /** Used to yield to the event loop after long work. */
  readonly clock: Pick<Clock, "after">;
}

/** A value, and the offset of its record. */
interface Entry {
  readonly value: Uint8Array;
  readonly offset: number;
}

interface Waiting {
  /**
   * Runs the transaction. Returns a function that settles the transaction's promise, to be called once its changes are
   * stored.
   */
  readonly decide: (values: KeyedValues) => () => void;
  readonly reject: (error: unknown) => void;
}

export class KeyedLog {
  readonly #options: KeyedLogOptions;
  /** The values without a row, in the order of their records. */
  readonly #entries = new Map<string, Entry>();
  #index = new KeyIndex();
  /** The records below this offset are in memory. */
  #end = 0;
  /** The keys that the current sweep has not checked yet. */
  #unswept = this.#entries.keys();
  #waiting: Waiting[] = [];
  #isRunning = false;

  constructor(options: KeyedLogOptions) {
    this.#options = options;
  }

  /**
   * Runs a transaction on the latest values, and resolves once its changes are committed. Without changes, it is a
   * linearizable read.
   * @param decide May be called again, if another node has changed the values. If it throws, it must not have changed
   *   any value.
   * @throws {NotLeaderError} Another node leads the stream.
   * @throws {TailraceError} `limit`: too many transactions are waiting.
   */
  transact<T>(decide: (values: KeyedValues) => T): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      if (this.#waiting.length >= waitingMax.value) {
        reject(
          limitExceeded("Cannot queue the consumer request", waitingMax, "Try again in a moment", { retryAfterMs }),
        );
        return;
      }
      this.#waiting.push({
        decide: (values) => {
          try {
            const result = decide(values);
            return () => resolve(result);
          } catch (error) {
            return () => reject(error);
          }
        },
        reject,
      });
      if (!this.#isRunning) void this.#run();
    });
  }

  /**
   * Removes all superseded and obsolete values from the stream's files, if there are any. Compaction alone would keep
   * them in a quiet log. Throws like `transact`.
   * @param baseOffset The first offset in the files, which may be below the log start.
   * @param seal Begins a new segment.
   */
  async purge(baseOffset: number, seal: () => Promise<void>): Promise<void> {
    const live = () =>
      this.transact(() => {
        this.#unswept = this.#entries.keys();
        this.#sweep(this.#entries.size);
        return { count: this.#size, end: this.#end };
      });
    const before = await live();
    if (before.end - baseOffset <= before.count) return;
    await seal();
    const { end } = await live();
    const nextKeys = () =>
      this.transact(() => {
        const keys = [];
        for (const { key, offset } of this.#oldest()) if (offset >= end || keys.push(key) === purgedKeysPerPass) break;
        return keys;
      });
    const rewrite = (key: string) =>
      this.transact((values) => {
        const value = values.get(key);
        if (value !== undefined) values.set(key, value);
      });
    for (let keys = await nextKeys(); keys.length > 0; keys = await nextKeys()) {
      for (let at = 0; at < keys.length; at += purgedKeysAtOnce)
        await Promise.all(keys.slice(at, at + purgedKeysAtOnce).map(rewrite));
    }
    await this.#options.stream.trim(end, { bySystem: true });
  }

  /** The committed keys of one kind whose values have no row. Only for use in a transaction. */
  keysWithoutRows(kind: string): Iterable<string> {
    return this.#index.keys(kind, undefined);
  }

  get #size(): number {
    return this.#entries.size + (this.#options.rows?.size ?? 0);
  }

  readonly #get = (key: string) => this.#entries.get(key)?.value ?? this.#options.rows?.get(key);

  /** All keys, in the order of their records. */
  *#oldest(): Generator<StoredKey> {
    const rows = this.#options.rows?.oldest();
    let row = rows?.next();
    for (const [key, { offset }] of this.#entries) {
      for (; row && !row.done && row.value.offset < offset; row = rows?.next()) yield row.value;
      yield { key, offset };
    }
    for (; row && !row.done; row = rows?.next()) yield row.value;
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    this.#isRunning = true;
    while (this.#waiting.length > 0) {
      const batch = new Batch(this.#options.limits);
      let settlers: (() => void)[] = [];
      try {
        await this.#read();
        settlers = this.#decide(batch);
        if (!(await this.#store(batch))) continue;
      } catch (error) {
        // Fail all waiting transactions if the values can't be read, or if this node is no longer the leader. Otherwise
        // fail only the transactions of this batch.
        const failsAll = settlers.length === 0 || isLeadershipError(error);
        const failed = this.#waiting.splice(0, failsAll ? this.#waiting.length : settlers.length);
        for (const { reject } of failed) reject(error);
        continue;
      }
      this.#waiting.splice(0, settlers.length);
      for (const settle of settlers) settle();
      // Yield to the event loop. On a standalone node, read-only transactions would otherwise never yield.
      if (batch.visits >= visitsMax) await sleep(this.#options.clock, 0);
    }
    this.#isRunning = false;
  }

  /** Reads the records that are committed and not in memory yet, and trims superseded records. */
  async #read(): Promise<void> {
    const { stream } = this.#options;
    await stream.ready();
    // Reload everything if records were missed: a record that removed a key may have been trimmed since.
    if (this.#end < stream.logStart || (stream.highWatermark < this.#end && (await this.#wasLogRestarted()))) {
      this.#entries.clear();
      this.#index = new KeyIndex();
      this.#options.rows?.clear();
      this.#end = stream.logStart;
    }
    while (this.#end < stream.highWatermark) {
      const request = { startOffset: this.#end, maxBytes: readMaxBytes, controlBatches: false };
      const { batches, nextOffset } = await stream.read(request);
      for (const { batch } of batches) {
        for (const [at, { key, value }] of decodeKeyedRecords(batch.payload).entries()) {
          this.#put(key, value && { value, offset: batch.baseOffset + at });
        }
      }
      assert(nextOffset > this.#end, "committed records can be read");
      this.#end = nextOffset;
    }
    // rule trim-keeps-rows: the next leader would lack the positions of idle groups
    const [oldest] = this.#oldest();
    const first = oldest?.offset ?? this.#end;
    if (first - stream.logStart >= spareRecords) await stream.trim(first, { bySystem: true });
  }

  /**
   * Whether the log was started again from scratch, after all its replicas were lost.
   * @throws {RejectedError} This node doesn't have the log any more.
   */
  async #wasLogRestarted(): Promise<boolean> {
    const { stream } = this.#options;
    await stream.confirm();
    const { nextIndex } = await stream.describe();
    if (nextIndex === 0) throw new RejectedError("the log was moved to other nodes");
    return stream.highWatermark < this.#end;
  }

  /** @param entry Undefined removes the key. */
  #put(key: string, entry: Entry | undefined): void {
    const { rows } = this.#options;
    const hadObject = this.#entries.delete(key);
    if (!hadObject) rows?.delete(key);
    if (entry === undefined || rows?.add(key, entry.value, entry.offset)) {
      if (hadObject) this.#index.delete(key);
      return;
    }
    // The copy keeps a long-lived value from holding its whole batch in memory.
    this.#entries.set(key, { value: new Uint8Array(entry.value), offset: entry.offset });
    if (!hadObject) this.#index.add(key);
  }

  /** Runs waiting transactions in order until the batch is full. Returns the functions that settle their promises. */
  #decide(batch: Batch): (() => void)[] {
    const entries = this.#entries;
    const index = this.#index;
    const { rows } = this.#options;
    const find = (key: string) => (batch.changes.has(key) ? batch.changes.get(key) : this.#get(key));
    const visited = (value: Uint8Array | undefined) => {
      batch.visits += (value?.length ?? 0) / visitBytes;
      return value;
    };
    const values: KeyedValues = {
      get: (key) => visited(find(key)),
      set: (key, value) => batch.set(key, visited(value), entries.has(key) || rows?.has(key) === true),
      *keys(kind, id) {
        for (const stored of [index.keys(kind, id), rows?.keys(kind, id) ?? []]) {
          for (const key of stored) {
            batch.visits++;
            if (!batch.changes.has(key) || batch.changes.get(key) !== undefined) yield key;
          }
        }
        yield* batch.added.keys(kind, id);
      },
      *sizes(kind) {
        for (const id of new Set([...index.ids(kind), ...batch.added.ids(kind)])) {
          const size = index.size(kind, id) + batch.added.size(kind, id) - batch.removed.size(kind, id);
          if (size > 0) yield [id, size];
        }
      },
    };
    const settlers: (() => void)[] = [];
    for (const { decide } of this.#waiting) {
      if (settlers.length > 0 && batch.isFull) break;
      settlers.push(decide(values));
    }
    return settlers;
  }

  /** Returns false if the transactions did not run on the latest values. */
  async #store(batch: Batch): Promise<boolean> {
    const { stream } = this.#options;
    if (batch.changes.size === 0) {
      await stream.confirm();
      return stream.highWatermark === this.#end;
    }
    this.#sweep(sweepKeysPerRecord * batch.changes.size);
    this.#compact(batch);
    try {
      const options = { expectedOffset: this.#end, bySystem: true, isUnlimited: true } as const;
      await stream.append(encodeKeyedRecords(batch.changes), options);
      return true;
    } catch (error) {
      if (error instanceof TailraceError && error.reason === "offset_taken") return false;
      throw error;
    }
  }

  /** Forgets the obsolete ones among the next keys. The sweep begins again after the last key. */
  #sweep(count: number): void {
    for (let left = count; left > 0; left--) {
      const { value: key } = this.#unswept.next();
      if (key === undefined) {
        this.#unswept = this.#entries.keys();
        return;
      }
      if (this.#options.isObsolete(key, this.#get)) this.#put(key, undefined);
    }
  }

  #compact(batch: Batch): void {
    const { stream } = this.#options;
    if (this.#end - stream.logStart <= 2 * this.#size + spareRecords) return;
    let left = batch.changes.size;
    for (const { key } of this.#oldest()) {
      if (left === 0) return;
      if (batch.changes.has(key)) continue;
      const value = present(this.#get(key), "a stored key has a value");
      if (!batch.fitsRewritten(key, value)) return;
      batch.set(key, value, true);
      left--;
    }
  }
}

/**
 * Changes that are stored together. Transactions fill only half of a batch, which leaves space for the old values that
 * compaction rewrites.
 */
class Batch {
  readonly changes = new Map<string, Uint8Array | undefined>();
  /** The keys that get their first value. */
  readonly added = new KeyIndex();
  /** The keys that lose their stored value. */
  readonly removed = new KeyIndex();
  /** How many keys the transactions have visited. Large values count as several. */
  visits = 0;
  readonly #maxRecords: number;
  readonly #maxBytes: number;
  #bytes = 0;

  constructor({ batchMaxBytes, batchMaxRecords }: KeyedLogOptions["limits"]) {
    this.#maxRecords = Math.min(2 * appendMaxRecords, batchMaxRecords);
    this.#maxBytes = batchMaxBytes;
  }

  set(key: string, value: Uint8Array | undefined, isStored: boolean): void {
    const index = isStored ? this.removed : this.added;
    if (isStored === (value === undefined)) index.add(key);
    else index.delete(key);
    const before = this.changes.get(key);
    if (this.changes.has(key)) this.#bytes -= recordBytes(key, before);
    this.changes.set(key, value);
    this.#bytes += recordBytes(key, value);
  }

  /** Whether the batch accepts no more transactions. */
  get isFull(): boolean {
    return this.changes.size >= this.#maxRecords / 2 || this.#bytes >= this.#maxBytes / 2 || this.visits >= visitsMax;
  }

  fitsRewritten(key: string, value: Uint8Array): boolean {
    return this.changes.size < this.#maxRecords && this.#bytes + recordBytes(key, value) <= this.#maxBytes;
  }
}

/** Upper bound for the protobuf tags and lengths of a record, its key and its value. */
const recordFieldsMaxBytes = 15;

/** Upper bound on the size of a record. Keys are ASCII. */
function recordBytes(key: string, value: Uint8Array | undefined): number {
  return key.length + (value?.length ?? 0) + recordFieldsMaxBytes;
}
