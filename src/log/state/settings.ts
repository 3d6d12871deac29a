/**
 * Settings of a data folder. Tests make the journal and the caches small.
 * @module
 */

import { defaultJournalFileBytes, defaultJournalFiles, journalMaxBytes } from "../../model/journal-size.ts";
import { defaultLogThresholds } from "../../model/thresholds.ts";

/** Sizes in bytes, times in milliseconds. */
export interface LogSettings {
  /** Maximum number of journal files. */
  readonly journalFiles: number;
  readonly journalFileBytes: number;
  /** The size of journal files is a multiple of this: 1 MiB, or less in the simulator. */
  readonly journalUnitBytes: number;
  /** Journal files are allocated in steps of this size. */
  readonly journalFillBytes: number;
  /** Maximum size of a frame (one write to the journal): 4 MiB or a quarter of a journal file, whichever is smaller. */
  readonly frameMaxBytes: number;
  /** Journal space reserved for urgent records, such as votes, and deletions that release space. */
  readonly reservedBytes: number;
  /** A group commit of at least this size bypasses the journal and goes directly to the segment. */
  readonly flushBytes: number;
  /** A log is flushed in the background when it has this many unflushed bytes. */
  readonly unflushedMaxBytes: number;
  /**
   * Journal reclamation relocates a log's unflushed batches if their total size is below this, and flushes them
   * otherwise.
   */
  readonly relocateMaxBytes: number;
  /** Memory for the newest frames. */
  readonly arenaBytes: number;
  /** Longest delay before flushed positions are written to the journal. */
  readonly flushedPositionDelayMs: number;
  /** Longest delay before the number of the newest synced frame is synced itself. */
  readonly syncedFrameDelayMs: number;
  /** Maximum number of open segment and index files. */
  readonly segmentHandles: number;
  /** Number of logs that keep their write queue and reader while they are idle. */
  readonly activeLogsMax: number;
  /** Maximum size of a journal file's snapshot: a quarter of the file, or less in the simulator. */
  readonly snapshotMaxBytes: number;
  /** Packing begins at half of `snapshotMaxBytes`, or in the simulator at this many listed logs. */
  readonly packAtLogs: number;
  /** Number of packed logs that keep their objects although they have no state machine. */
  readonly unusedLogsMax: number;
  /** Memory for the indexes of segments. */
  readonly indexMemoryBytes: number;
  /** Maximum bytes of queued appends: the limit `append_queue_max_bytes`. */
  readonly appendQueueMaxBytes: number;
  /**
   * Fraction of the volume that appends leave free; at least 64 MiB on volumes of 1 GiB or more. Unless it is 0, they
   * also leave the space that the journal will grow into.
   */
  readonly freeSpaceReserve: number;
}

/** Settings that can be chosen. The others are derived from them. */
export type LogOptions = Partial<
  Omit<LogSettings, "frameMaxBytes" | "reservedBytes" | "flushBytes" | "journalFillBytes">
>;

const mebibyte = 1 << 20;

/**
 * Adds the defaults.
 * @throws {RangeError} The journal has too few files, or files of an invalid size.
 */
export function logSettings(options: LogOptions = {}): LogSettings {
  const journalFileBytes = options.journalFileBytes ?? defaultJournalFileBytes;
  const journalFiles = options.journalFiles ?? defaultJournalFiles;
  const journalUnitBytes = options.journalUnitBytes ?? mebibyte;
  if (
    journalFileBytes % journalUnitBytes !== 0 ||
    journalFiles < 2 ||
    journalFiles * journalFileBytes > journalMaxBytes
  ) {
    throw new RangeError("the journal needs at least 2 files, each a multiple of 1 MiB, and at most 4 GiB in total");
  }
  const frameMaxBytes = Math.min(4 * mebibyte, journalFileBytes / 4);
  return {
    journalFiles,
    journalFileBytes,
    journalUnitBytes,
    journalFillBytes: 4 * mebibyte,
    frameMaxBytes,
    reservedBytes: Math.min(mebibyte, journalFileBytes / 8),
    flushBytes: Math.min(mebibyte / 4, journalFileBytes / 16),
    relocateMaxBytes: options.relocateMaxBytes ?? 4096,
    unflushedMaxBytes: options.unflushedMaxBytes ?? 2 * mebibyte,
    arenaBytes: Math.max(options.arenaBytes ?? 16 * mebibyte, 4 * frameMaxBytes),
    flushedPositionDelayMs: options.flushedPositionDelayMs ?? 100,
    syncedFrameDelayMs: options.syncedFrameDelayMs ?? 1000,
    segmentHandles: options.segmentHandles ?? 1024,
    activeLogsMax: options.activeLogsMax ?? 10_240,
    snapshotMaxBytes: options.snapshotMaxBytes ?? Math.floor(journalFileBytes / 4),
    packAtLogs: options.packAtLogs ?? defaultLogThresholds.packAtLogs,
    unusedLogsMax: options.unusedLogsMax ?? defaultLogThresholds.unusedLogsMax,
    indexMemoryBytes: options.indexMemoryBytes ?? 64 * mebibyte,
    appendQueueMaxBytes: options.appendQueueMaxBytes ?? 256 * mebibyte,
    freeSpaceReserve: options.freeSpaceReserve ?? 0.01,
  };
}
