/** A position between two batches, with the term, time and digest of the preceding batch. */
export interface LogPosition {
  /** Index of the next batch. */
  readonly index: number;
  /** Offset of the next record. */
  readonly offset: number;
  /** Append time of the previous batch; 0 at the start of a log. */
  readonly appendTimeMicros: number;
  /** Term of the previous batch. */
  readonly term: number;
  /** Digest of the previous batch: 32 bytes, zeros at the start of a log. */
  readonly digest: Uint8Array;
}
