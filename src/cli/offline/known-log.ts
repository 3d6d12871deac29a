import type { StoredBatch } from "../../base/batch.ts";
import type { SegmentPosition } from "../../log/group-state.ts";

/** A batch and its location in the journal. */
export interface JournaledBatch {
  readonly batch: StoredBatch;
  /** Path within the data folder. */
  readonly file: string;
  readonly position: number;
}

/** A log's batches that the journal holds. */
export interface JournaledBatches {
  /** Index after the last batch; 0 if there is none. */
  readonly endIndex: number;
  /** The batches with this index, newest first. Only a corrupt journal can have several batches with one index. */
  at(index: number): Promise<JournaledBatch[]>;
}

/** The state of a log before its files are read. */
export interface KnownLog {
  readonly group: number;
  readonly logNumber: number;
  readonly base: { readonly index: number; readonly offset: number };
  readonly flushed: SegmentPosition;
  /** A truncation may not have been applied to the files yet. If so, bytes above the flushed position are obsolete. */
  readonly hasOpenTruncation: boolean;
  readonly journaled: JournaledBatches;
}
