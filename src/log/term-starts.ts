/**
 * The first batch of each term in a log. Raft needs them to compare the logs of a leader and a follower. They are read
 * once, then updated as batches become durable.
 *
 * Only leader-change batches begin a term. So it is enough to read control batches, and only in segments during which
 * the term changes.
 * @module
 */
import { BatchKind } from "../base/batch.ts";
import type { LogReader } from "./log-reader.ts";
import type { LogState } from "./log-state.ts";
import type { Segments } from "./segments.ts";
import type { AppendedBatch, TermStart } from "./types.ts";

/** The durable terms of one log. */
export class TermStarts {
  readonly #log: LogState;
  readonly #segments: Segments;
  readonly #reader: LogReader;
  /** All terms from the base on, once they were read. */
  #known: TermStart[] | undefined;
  /** Terms that began during the read. */
  #since: TermStart[] | undefined;
  #reading: Promise<void> | undefined;

  constructor(log: LogState, segments: Segments, reader: LogReader) {
    this.#log = log;
    this.#segments = segments;
    this.#reader = reader;
  }

  /** A batch became durable. */
  durable({ kind }: { kind: BatchKind }, { term, index }: AppendedBatch): void {
    const starts = this.#known ?? this.#since;
    if (kind === BatchKind.leaderChange && starts && term > (starts.at(-1)?.term ?? 0)) starts.push({ term, index });
  }

  /** The log was changed other than by an append. Discards everything, including the result of a running read. */
  forget(): void {
    this.#known = undefined;
    this.#since = undefined;
    this.#reading = undefined;
  }

  /**
   * Reads the terms, unless they are cached.
   * @throws {TailraceError} `damaged`
   */
  async load(): Promise<void> {
    if (this.#known) return;
    const reading = this.#reading ?? this.#load();
    this.#reading = reading;
    try {
      await reading;
    } finally {
      if (this.#reading === reading) this.#reading = undefined;
    }
  }

  /** The durable terms, beginning with that of the base. Empty if the log was changed since `load`. */
  get now(): readonly TermStart[] {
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
