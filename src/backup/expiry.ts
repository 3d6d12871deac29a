/**
 * Finds the restored records that retention by age, or a fixed expiry, is about to delete. Their age counts from their
 * append, so an old backup may lose all its records as soon as a node starts.
 * @module
 */

import { counted, formatDuration } from "../base/units.ts";
import type { ArchiveObject } from "../model/archive-list.ts";
import { BatchKind, type StoredBatch } from "../model/batch.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { checkpointPrefixBytes, decodeCheckpoint } from "../wire/checkpoint.ts";
import { controlKinds } from "../wire/control-kinds.ts";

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

/** Follows the settings and the segments of one log. */
export class ExpirySeen {
  settings: VersionedSettings | undefined;
  #logStart = 0;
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
  visit({ kind, index, payload, baseOffset, recordCount, appendTimeMicros }: StoredBatch): void {
    if (kind === BatchKind.records) {
      this.#newest.set(this.#segment, { endOffset: baseOffset + recordCount, micros: appendTimeMicros });
    } else if (kind === BatchKind.checkpoint) {
      const { settings, logStart } = decodeCheckpoint(payload.subarray(checkpointPrefixBytes));
      this.#firstOffset ??= baseOffset;
      this.#logStart = Math.max(this.#logStart, logStart, this.#firstOffset);
      this.settings = settings;
      this.#segment = index;
      this.#baseOffset = baseOffset;
    } else if (kind === BatchKind.settings) {
      const settings = controlKinds.settings.decode(payload);
      if (settings.version > (this.settings?.version ?? 0)) this.settings = settings;
    } else if (kind === BatchKind.trim)
      this.#logStart = Math.max(this.#logStart, controlKinds.trim.decode(payload).logStart);
  }

  /**
   * Retention deletes a segment or an archived piece when its newest record has expired.
   * @param archived The log's archived pieces, in order. Only the expired ones are read.
   */
  async expiring(
    name: string,
    nowMicros: number,
    archived: AsyncIterable<ArchiveObject>,
  ): Promise<Expiring | undefined> {
    const retentionAgeS = this.settings?.retentionAgeS ?? 0;
    const expiresAtMicros = this.settings?.expiresAt ?? 0;
    if (expiresAtMicros > 0 && expiresAtMicros < nowMicros + warningMicros) {
      const endOffset = [...this.#newest.values()].at(-1)?.endOffset ?? this.#baseOffset;
      const expiresAt = new Date(expiresAtMicros / 1000).toISOString();
      return { name, retentionAgeS, expiresAt, firstOffset: this.#logStart, endOffset };
    }
    const cutoffMicros = nowMicros + warningMicros - retentionAgeS * 1e6;
    if (retentionAgeS === 0) return undefined;
    let endOffset = [...this.#newest.values()].findLast(({ micros }) => micros < cutoffMicros)?.endOffset ?? 0;
    for await (const { end } of endOffset === 0 ? archived : []) {
      if (end.appendTimeMicros >= cutoffMicros) break;
      endOffset = end.offset;
    }
    return endOffset > this.#logStart ? { name, retentionAgeS, firstOffset: this.#logStart, endOffset } : undefined;
  }
}

export function expiryWarnings(expiring: readonly Expiring[]): string[] {
  if (expiring.length === 0) return [];
  const lines = expiring.slice(0, linesMax).map(({ name, retentionAgeS, expiresAt, firstOffset, endOffset }) => {
    if (expiresAt !== undefined) return `stream "${name}": the whole stream expires at ${expiresAt}.`;
    return `stream "${name}": offsets ${firstOffset} to ${endOffset - 1} expire, with a retention of ${formatDuration(retentionAgeS * 1000)}.`;
  });
  const more = expiring.length > linesMax ? " --json lists all streams." : "";
  const what = `${expiring.some(({ expiresAt }) => expiresAt) ? "Expiry or retention" : "Retention"} deletes restored records of ${counted(expiring.length, "stream")} when the node starts, or within an hour`;
  return [...lines, `${what}. To keep them, restore to an empty folder again, with --no-retention.${more}`];
}

/** Nothing renews an idle lifetime while a stream's clients are away and its subscriptions are paused. */
export function idleWarnings(streams: readonly StoredStream[]): string[] {
  const idle = streams.flatMap(({ creation: { name }, lifetime, isDeleting }) =>
    lifetime?.idleTtlS && !lifetime.hasExpired && !isDeleting ? { name, ttlMs: lifetime.idleTtlS * 1000 } : [],
  );
  const [first] = idle.sort((a, b) => a.ttlMs - b.ttlMs);
  if (first === undefined) return [];
  return [
    `Idle lifetimes apply to ${counted(idle.length, "restored stream")}: "${first.name}" is the first to expire, ${formatDuration(first.ttlMs)} after the node starts, unless it is used. Subscriptions are paused after a restore, so undelivered records would be lost. To keep these streams, restore to an empty folder again, with --no-lifetimes.`,
  ];
}
