/**
 * The terms and digests of a log's batches, which Raft needs to compare the logs of a leader and a follower. The first
 * batch of each term is read once, and the list is extended as batches become durable.
 *
 * Only leader-change batches begin a term. So it is enough to read control batches, and only in segments that contain a
 * term change.
 * @module
 */
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { checkpointPrefix } from "../format/batch-reader.ts";
import type { Segments } from "../segments/segments.ts";
import type { LogState } from "../state/log-state.ts";
import type { AppendedBatch, TermStart } from "../state/types.ts";
import type { LogReader, Unsynced } from "./log-reader.ts";

/** Looks up terms and digests by index, including those of batches that aren't durable yet. */
export class TermStarts {
  readonly #log: LogState;
  readonly #segments: Segments;
  readonly #reader: LogReader;
  readonly #queue: Unsynced;
  /** The start of each term in the log. Undefined until `#load` has read them. */
  #known: TermStart[] | undefined;
  /** Terms that began while `#load` was running. */
  #since: TermStart[] | undefined;
  #reading: Promise<void> | undefined;

  constructor(log: LogState, segments: Segments, reader: LogReader, queue: Unsynced) {
    this.#log = log;
    this.#segments = segments;
    this.#reader = reader;
    this.#queue = queue;
  }

  async termStarts(): Promise<TermStart[]> {
    const starts = [...(await this.#durable())];
    for (const { term, index } of this.#queue.unsynced(0)) {
      if (term > (starts.at(-1)?.term ?? 0)) starts.push({ term, index });
    }
    return starts;
  }

  async termAt(index: number): Promise<number | undefined> {
    if (index < this.#log.base.index) return (await this.#beforeBase(index))?.term;
    const unsynced = this.#unsyncedAt(index);
    if (unsynced || index >= this.#log.durable.index) return unsynced?.term;
    return (await this.#durable()).findLast((start) => start.index <= index)?.term;
  }

  async digestAt(index: number): Promise<Uint8Array | undefined> {
    const { base, durable } = this.#log;
    if (index < base.index) return (await this.#beforeBase(index))?.digest;
    if (index >= durable.index) return this.#unsyncedAt(index)?.digest;
    return index === durable.index - 1 ? durable.digest : (await this.#reader.headerAt(index)).digest;
  }

  /** A leader change became durable. */
  termBegan({ term, index }: AppendedBatch): void {
    const starts = this.#known ?? this.#since;
    if (starts && term > (starts.at(-1)?.term ?? 0)) starts.push({ term, index });
  }

  /** The log was changed other than by an append. Discards everything, including the result of a running read. */
  forget(): void {
    this.#known = undefined;
    this.#since = undefined;
    this.#reading = undefined;
  }

  #unsyncedAt(index: number): StoredBatch | undefined {
    for (const unsynced of this.#queue.unsynced(index)) return unsynced.index === index ? unsynced : undefined;
    return undefined;
  }

  /** Term and digest of the batch just before the log's first batch (the base); `undefined` for any other `index`. */
  async #beforeBase(index: number): Promise<{ term: number; digest: Uint8Array } | undefined> {
    const { base } = this.#log;
    if (index !== base.index - 1) return undefined;
    const checkpoint = await this.#reader.batchAt(base.index);
    // The base may have moved during the read.
    return checkpoint?.index === base.index ? checkpointPrefix(checkpoint.payload) : undefined;
  }

  /**
   * The start of each term among the durable batches, beginning with the term of the log's first batch. Empty if the
   * log was changed during the read.
   * @throws {TailraceError} `damaged`
   */
  async #durable(): Promise<readonly TermStart[]> {
    if (this.#known) return this.#known;
    const reading = this.#reading ?? this.#load();
    this.#reading = reading;
    try {
      await reading;
    } finally {
      if (this.#reading === reading) this.#reading = undefined;
    }
    return this.#known ?? [];
  }

  async #load(): Promise<void> {
    const since: TermStart[] = [];
    this.#since = since;
    const read = await this.#read();
    if (this.#since !== since) return;
    const last = read.at(-1)?.term ?? 0;
    this.#known = [...read, ...since.filter(({ term }) => term > last)];
    this.#since = undefined;
  }

  async #read(): Promise<TermStart[]> {
    const { unflushed, base, flushed, durable } = this.#log;
    // Unflushed batches are listed first: a batch that is flushed meanwhile appears in both lists, and none is missed.
    const inJournal = [...unflushed.controls];
    const hasSegments = unflushed.startIndex > base.index;
    const inSegments = hasSegments ? await this.#segments.controlsWhereTermsChange(flushed.end.term) : [];
    const first = await this.#reader.headerAt(base.index);
    const starts: TermStart[] = [{ term: first.term, index: base.index }];
    for (const index of [...new Set([...inSegments, ...inJournal])].sort((a, b) => a - b)) {
      if (index <= base.index || index >= durable.index) continue;
      const { kind, term } = await this.#reader.headerAt(index);
      if (kind === BatchKind.leaderChange && term > (starts.at(-1)?.term ?? 0)) starts.push({ term, index });
    }
    return starts;
  }
}
