import type { Semaphore } from "../../base/semaphore.ts";
import type { Clock } from "../../host/clock.ts";
import type { NoSpaceError } from "../../model/disk-errors.ts";
import type { Journal } from "../journal/journal.ts";
import type { WriterContext } from "../segments/segment-writer.ts";
import type { ActiveLogs } from "../state/active-logs.ts";
import type { FlushedPositions } from "../state/flushed-positions.ts";
import type { LogState } from "../state/log-state.ts";
import type { LogSettings } from "../state/settings.ts";
import type { SyncCounts } from "../state/types.ts";

/** Counters of all logs in a data folder since it was opened. */
export interface LogCounters {
  readonly syncs: SyncCounts;
  flushes: number;
  flushBytes: number;
  directBytes: number;
  appendedBatches: number;
  appendedBytes: number;
  /** Bytes of appends that are queued or being written. */
  queuedBytes: number;
  packings: number;
  packedLogs: number;
}

/** The room for logs in the journal's snapshots, as a log sees it. */
export interface Listings {
  /** Must precede each change of a log that isn't `listed`. Returns false if there is no room. */
  admit(state: LogState): boolean;
  /**
   * Resolves when the log was admitted or removed.
   * @throws {NoSpaceError} Packing makes no room.
   */
  waitForRoom(state: LogState): Promise<void>;
  /** The error for a write that can't wait for room. */
  noRoom(): NoSpaceError;
  hintsChanged(state: LogState): void;
  /** A log has lost its state machine. */
  detached(group: number): void;
}

/** Dependencies that all logs of a data folder share. */
export interface LogContext extends WriterContext {
  readonly clock: Clock;
  readonly settings: LogSettings;
  /** Limits concurrent flushes. Runtimes have few I/O threads, and more flushes would delay journal syncs. */
  readonly flushSlots: Semaphore;
  readonly journal: Journal;
  readonly flushedPositions: FlushedPositions;
  readonly counters: LogCounters;
  readonly activeLogs: ActiveLogs;
  listings(): Listings;
  isPacking(): boolean;
  readonly withoutFolder: Set<number>;
  /**
   * Returns the error to reject an append with, or `undefined` if the append is accepted.
   * @param reserveUsable Fraction of the reserved disk space that the append may use, from 0 to 1.
   */
  rejection(reserveUsable: number): Error | undefined;
  /** Reports that the disk had no space for appends that `rejection()` had accepted. */
  rejected(error: NoSpaceError): void;
  /** Reports that a log's segments are synced up to a new position. A later journal frame records the position. */
  flushedPositionMoved(group: number): void;
  /** Reports that a log's entry in the journal's snapshots grew by `bytes`, or shrank if `bytes` is negative. */
  snapshotGrew(bytes: number): void;
  /** A log's commit index or base has advanced. */
  committed(group: number): void;
  /** A read or a check found that a log is corrupt. */
  corrupted(group: number, why: string): void;
  /** A truncation removed durable records. */
  discarded(group: number, range: { readonly startOffset: number; readonly endOffset: number }): void;
  /** A write or sync has failed permanently. */
  failed(error: Error): void;
  /** The permanent failure, if any. Nothing is written after it. */
  failure(): Error | undefined;
}
