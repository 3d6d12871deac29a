/**
 * The promises that the cluster has made about one archived stream, and the checks of them.
 * @module
 */

import { systemHash } from "../../host/hash.ts";
import { batchBytes, readBatch } from "../../log/format/batch-reader.ts";
import { endOf } from "../../model/archive-list.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import type { ReadResult, Receipt } from "../../stream/types.ts";
import { decodePage } from "../../wire/archive-list.ts";
import { valueIn } from "../cluster/payload.ts";
import { must } from "../common/must.ts";
import { clockErrorMaxMs } from "./ledger.ts";
import { startMicros } from "./node.ts";

export interface Acknowledged {
  readonly offset: number;
  readonly value: string;
  readonly appendTimeMicros: number;
  readonly sentMs: number;
}

/** Each batch has one record. */
export class ArchiveLedger {
  readonly id: number;
  readonly name: string;
  /** By offset. An append whose outcome is unknown is missing. */
  readonly records = new Map<number, Acknowledged>();
  /** The highest offset of any trim that was sent. */
  trimmedBelow = 0;
  isDeleting = false;
  /** The highest log start that a replica has reported. */
  logStart = 0;
  end = 0;
  readonly #retentionMs: number;

  /** @param retentionMs 0 without retention by age. */
  constructor({ id, name }: Pick<LocalStream, "id" | "name">, retentionMs: number) {
    this.id = id;
    this.name = name;
    this.#retentionMs = retentionMs;
  }

  acknowledged({ startOffset: offset, appendTimeMicros }: Receipt, value: string, sentMs: number): void {
    this.records.set(offset, { offset, value, appendTimeMicros, sentMs });
    this.end = Math.max(this.end, offset + 1);
  }

  /** A log start must never pass a record that nothing has removed. */
  checkLogStart(logStart: number, nowMs: number): void {
    for (let offset = Math.max(this.logStart, this.trimmedBelow); offset < logStart; offset++) {
      const { sentMs = 0, appendTimeMicros = 0 } = this.records.get(offset) ?? {};
      // A leader without an agreed time may have dated the record by a wrong clock.
      const sinceMs = Math.min(sentMs, (appendTimeMicros - startMicros) / 1000) - 2 * clockErrorMaxMs;
      const isExpired = this.#retentionMs > 0 && nowMs >= sinceMs + this.#retentionMs;
      must(isExpired, `stream ${this.id} starts at offset ${logStart}, but nothing has removed offset ${offset}`);
    }
    this.logStart = Math.max(this.logStart, logStart);
  }

  checkRead(startOffset: number, { batches }: ReadResult): void {
    for (const [at, { batch }] of batches.entries()) {
      const offset = startOffset + at;
      must(
        batch.baseOffset === offset,
        `a read of stream ${this.id} has offset ${batch.baseOffset} instead of ${offset}`,
      );
      const [value, expected] = [valueIn(batch.payload), this.records.get(offset)?.value];
      must(value === (expected ?? value), `offset ${offset} of stream ${this.id} is ${value} instead of ${expected}`);
    }
  }

  /** `found` must be the first record at or after the time of `record`, or the log start. */
  checkTime(record: Acknowledged, found: number): void {
    const isEarly = (this.records.get(found)?.appendTimeMicros ?? record.appendTimeMicros) < record.appendTimeMicros;
    const isLate = found > Math.max(record.offset, this.logStart);
    must(!isEarly && !isLate, `the time of offset ${record.offset} of stream ${this.id} leads to offset ${found}`);
  }

  /** Whether a piece or a page leads to a record that is still readable. */
  needs(key: string, bytes: Uint8Array): boolean {
    return !this.isDeleting && this.#endOffsetOf(key, bytes) > this.logStart;
  }

  #endOffsetOf(key: string, bytes: Uint8Array): number {
    if (key.endsWith(".page")) return endOf(decodePage(bytes)).offset;
    let end = 0;
    for (let at = 0; ;) {
      const batch = readBatch(bytes.subarray(at), this.id, systemHash);
      if (batch === undefined) return end;
      if (batch.recordCount > 0) end = batch.baseOffset + batch.recordCount;
      at += batchBytes(batch);
    }
  }
}
