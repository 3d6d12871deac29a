/**
 * Append times of records, cached for frequent requests: a listing needs the first and the last record of each stream, retention the
 * last one of the oldest segment.
 * @module
 */
import { none } from "../base/lists.ts";
import { readSlices } from "./slices.ts";
import type { StreamLog } from "./stream-log.ts";

interface KnownTime {
  readonly offset: number;
  readonly micros: number;
}

export class AppendTimes {
  readonly #log: StreamLog;
  #newest: KnownTime | undefined;
  /** Usually of the first record, and of the last one in the oldest segment. */
  #lookedUp: readonly KnownTime[] = none;

  constructor(log: StreamLog) {
    this.#log = log;
  }

  /** The record before `nextOffset` was appended, after all others. */
  appended(nextOffset: number, micros: number): void {
    this.#newest = { offset: nextOffset - 1, micros };
  }

  /** Undefined if it must be read. */
  known(offset: number): number | undefined {
    if (this.#newest?.offset === offset) return this.#newest.micros;
    return this.#lookedUp.find((time) => time.offset === offset)?.micros;
  }

  /** The time of the committed record at `offset`. @throws {TailraceError} It was removed. */
  async of(offset: number): Promise<number> {
    const known = this.known(offset);
    if (known !== undefined) return known;
    const { replica } = this.#log;
    const request = { startOffset: offset, maxRecords: 1, maxBytes: 1, controlBatches: false };
    const [slice] = replica === undefined ? [] : (await this.#log.unlessDeleted(readSlices(replica, request))).batches;
    // After a trim, the read may have found another record or none.
    if (slice === undefined || slice.batch.baseOffset > offset || offset < this.#log.logStart)
      throw this.#log.deletedError();
    const micros = slice.batch.appendTimeMicros;
    this.#lookedUp = [{ offset, micros }, ...this.#lookedUp].slice(0, 2);
    return micros;
  }
}
