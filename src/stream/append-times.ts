/**
 * Caches the append times that are requested often. A listing needs the times of each stream's first and last record,
 * and retention needs the time of the last record in the oldest segment.
 * @module
 */

import { none } from "../base/lists.ts";
import { endOf } from "../model/archive-list.ts";
import type { TailraceError } from "../model/errors.ts";
import type { Replica } from "../replica/replica.ts";
import type { StreamFacts } from "../wire/control-kinds.ts";
import { readSlices } from "./slices.ts";
import { belowLogStart, leftTheDisk } from "./stream-errors.ts";

/** The part of a `StreamLog` that the cache uses. */
export interface TimedLog {
  readonly name: string;
  readonly replica: Replica | undefined;
  readonly logStart: number;
  readonly highWatermark: number;
  readonly machine: { readonly facts: StreamFacts };
  unlessDeleted<T>(work: Promise<T>): Promise<T>;
  deletedError(): TailraceError;
}

interface KnownTime {
  readonly offset: number;
  readonly micros: number;
}

export class AppendTimes {
  readonly #log: TimedLog;
  #newestOffset = -1;
  #newestMicros = 0;
  /** The last two lookups: usually the first record, and the last record of the oldest segment. */
  #lookedUp: readonly KnownTime[] = none;

  constructor(log: TimedLog) {
    this.#log = log;
  }

  /** Records the append time of the newest record, which precedes `nextOffset`. */
  appended(nextOffset: number, micros: number): void {
    this.#newestOffset = nextOffset - 1;
    this.#newestMicros = micros;
  }

  /**
   * The time of the committed record at `offset`. It never calls the archive.
   * @throws {TailraceError} The record was trimmed or deleted, or it is only in the archive and not its last record.
   */
  async of(offset: number): Promise<number> {
    if (offset === this.#newestOffset) return this.#newestMicros;
    const known = this.#lookedUp.find((time) => time.offset === offset);
    if (known !== undefined) return known.micros;
    const { replica, machine } = this.#log;
    const archived = machine.facts.archive?.first && endOf(machine.facts.archive);
    if (archived?.offset === offset + 1) return archived.appendTimeMicros;
    const request = { startOffset: offset, maxRecords: 1, maxBytes: 1, controlBatches: false };
    const [slice] = replica === undefined ? [] : (await this.#log.unlessDeleted(readSlices(replica, request))).batches;
    const { name, logStart, highWatermark: nextOffset } = this.#log;
    if (offset < logStart) throw belowLogStart(name, offset, { logStart, nextOffset });
    if (offset < (replica?.storage.base.offset ?? 0) && slice?.batch.baseOffset !== offset)
      throw leftTheDisk(name, offset);
    if (slice === undefined || slice.batch.baseOffset > offset) throw this.#log.deletedError();
    const micros = slice.batch.appendTimeMicros;
    this.#lookedUp = [{ offset, micros }, ...this.#lookedUp].slice(0, 2);
    return micros;
  }
}
