/**
 * The findings of a check of a data folder.
 * @module
 */

/** Lost batches and their records. Ends are exclusive. */
export interface Lost {
  readonly firstIndex: number;
  readonly endIndex: number;
  readonly firstOffset: number;
  readonly endOffset: number;
}

/** One result of a check: corruption, a leftover of a crash, or a harmless irregularity. */
export interface Finding {
  /**
   * - `damage`: synced bytes are corrupt or missing.
   * - `crash`: left by an unclean stop, and cleaned up at the next startup. Corruption of the most recent writes can't
   *   be distinguished from this.
   * - `note`: harmless.
   */
  readonly kind: "damage" | "crash" | "note";
  /** Path within the data folder. */
  readonly file: string;
  /** The first bad byte, or the start of the batch or journal frame whose checksum is wrong. */
  readonly position: number;
  /** The stream's id; absent if the finding is not about one stream. */
  readonly group?: number;
  readonly what: string;
  /** Absent if nothing is lost, or the loss is unknown. */
  readonly lost?: Lost;
  /** The path that the file should have; present only if a rename fixes the finding. */
  readonly rightFile?: string;
}

/** Describes a loss, such as `batch 7, offsets 20 to 21 (2 records)`. */
export function describeLoss({ firstIndex, endIndex, firstOffset, endOffset }: Lost): string {
  const batches = range("batch", "batches", firstIndex, endIndex);
  const records = endOffset - firstOffset;
  if (records === 0) return `${batches}, no record`;
  return `${batches}, ${range("offset", "offsets", firstOffset, endOffset)} (${records} ${records === 1 ? "record" : "records"})`;
}

function range(one: string, more: string, first: number, end: number): string {
  return end - first === 1 ? `${one} ${first}` : `${more} ${first} to ${end - 1}`;
}
