/**
 * Finds the restored records that retention by age, or a fixed expiry, deletes once retention is resumed. Their age counts
 * from their append, so that may be all records of an old backup.
 * @module
 */

import { counted, formatDuration } from "../base/units.ts";
import type { ArchiveObject } from "../model/archive-list.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import type { StreamFacts } from "../wire/control-kinds.ts";

/** Records that expire within this time are reported too: it takes a while to start a cluster and to read from it. */
const warningMicros = 3_600e6;
const linesMax = 20;

export interface Expiring {
  readonly name: string;
  readonly retentionAgeS: number;
  /** Set if the whole stream expires at this time. */
  readonly expiresAt?: string;
  readonly firstOffset: number;
  readonly endOffset: number;
}

/** Follows the segments of one log. */
export class ExpirySeen {
  /** The first offset of the log, or of its archived part. */
  #firstOffset: number | undefined;
  /** The newest record of each segment that has one, by the segment's first index. */
  readonly #newest = new Map<number, { readonly endOffset: number; readonly micros: number }>();
  #segment = 0;
  /** Of the last checkpoint. */
  #baseOffset = 0;

  /** @param archivedOffset The first archived offset, if the log has an archived part. */
  constructor(archivedOffset?: number) {
    this.#firstOffset = archivedOffset;
  }

  /** The batches must be visited in order. */
  visit({ kind, index, baseOffset, recordCount, appendTimeMicros }: StoredBatch): void {
    if (kind === BatchKind.records) {
      this.#newest.set(this.#segment, { endOffset: baseOffset + recordCount, micros: appendTimeMicros });
    } else if (kind === BatchKind.checkpoint) {
      this.#firstOffset ??= baseOffset;
      this.#segment = index;
      this.#baseOffset = baseOffset;
    }
  }

  /**
   * Retention deletes a segment or an archived piece when its newest record has expired.
   * @param archived The log's archived pieces, in order. Only the expired ones are read.
   */
  async expiring(
    name: string,
    { settings, logStart }: Pick<StreamFacts, "settings" | "logStart">,
    nowMicros: number,
    archived: AsyncIterable<ArchiveObject>,
  ): Promise<Expiring | undefined> {
    const { retentionAgeS, expiresAt: expiresAtMicros } = settings;
    const firstOffset = Math.max(logStart, this.#firstOffset ?? 0);
    if (expiresAtMicros > 0 && expiresAtMicros < nowMicros + warningMicros) {
      const endOffset = [...this.#newest.values()].at(-1)?.endOffset ?? this.#baseOffset;
      const expiresAt = new Date(expiresAtMicros / 1000).toISOString();
      return { name, retentionAgeS, expiresAt, firstOffset, endOffset };
    }
    const cutoffMicros = nowMicros + warningMicros - retentionAgeS * 1e6;
    if (retentionAgeS === 0) return undefined;
    let endOffset = [...this.#newest.values()].findLast(({ micros }) => micros < cutoffMicros)?.endOffset ?? 0;
    for await (const { end } of endOffset === 0 ? archived : []) {
      if (end.appendTimeMicros >= cutoffMicros) break;
      endOffset = end.offset;
    }
    return endOffset > firstOffset ? { name, retentionAgeS, firstOffset, endOffset } : undefined;
  }
}

export function expiryWarnings(expiring: readonly Expiring[]): string[] {
  if (expiring.length === 0) return [];
  const lines = expiring.slice(0, linesMax).map(({ name, retentionAgeS, expiresAt, firstOffset, endOffset }) => {
    if (expiresAt !== undefined) return `stream "${name}": the whole stream expires at ${expiresAt}.`;
    return `stream "${name}": offsets ${firstOffset} to ${endOffset - 1} expire, with a retention of ${formatDuration(retentionAgeS * 1000)}.`;
  });
  const more = expiring.length > linesMax ? " --json lists all streams." : "";
  const what = `${expiring.some(({ expiresAt }) => expiresAt) ? "Expiry or retention" : "Retention"} deletes restored records of ${counted(expiring.length, "stream")} once you resume retention`;
  return [
    ...lines,
    `${what}. To keep them, change the retention first, or restore to an empty folder again, with --no-retention.${more}`,
  ];
}
