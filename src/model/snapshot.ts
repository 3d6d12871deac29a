/**
 * A stream's snapshot: the application's state after the records below an offset. It is a control batch in the stream's
 * own log, and unrelated to the state that a checkpoint holds.
 *
 * It is valid while the log start is below its offset. The record before that offset then exists, and the batch comes
 * after that record. So retention, the archive and replication keep the batch without knowing of it.
 * @module
 */

export interface NewSnapshot {
  readonly offset: number;
  /** Empty: any bytes. */
  readonly contentType: string;
  readonly value: Uint8Array;
}

/** The payload of a snapshot batch. */
export interface StoredSnapshot extends NewSnapshot {
  /** SHA-256 of the value. */
  readonly hash: Uint8Array;
}

/** The part of a snapshot that stays in memory and in checkpoints. */
export interface SnapshotPointer extends Omit<StoredSnapshot, "value"> {
  readonly sizeBytes: number;
  /** Index of the batch with the value. */
  readonly index: number;
  readonly appendTimeMicros: number;
  /** Offset of the last snapshot below this one, or 0. */
  readonly previousOffset: number;
}

export interface Snapshot extends SnapshotPointer, StoredSnapshot {}
