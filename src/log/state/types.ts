import type { BatchHeader, BatchKind, ProducerPosition, StoredBatch } from "../../model/batch.ts";
import type { NoSpaceError } from "../../model/disk-errors.ts";
import type { WriteTrace } from "../../model/trace.ts";
import type { LogPosition } from "../format/log-position.ts";
import type { VerifiedBatch } from "../format/stored-batch.ts";

export type { LogPosition };

/** A copy of a group's log on one disk. */
export interface Replica {
  /** 16 bytes. */
  readonly diskId: Uint8Array;
  /** Generation of the replica: how many times this group's log was lost on that disk and rebuilt. */
  readonly generation: number;
}

/** The current term, and the candidate that this replica voted for in that term. */
export interface Vote {
  readonly term: number;
  readonly votedFor?: Replica;
}

/**
 * If this replica deliberately discarded its log, the floor is the last batch of that log. The replica must not
 * campaign until its log reaches this batch again.
 */
export interface Floor {
  readonly term: number;
  readonly index: number;
}

/** State that must be durable before the replica reports it to its peers. Absent fields keep their saved value. */
export interface HardState {
  /** A higher term, or the first vote in the current one. */
  readonly vote?: Vote;
  readonly floor?: Floor;
  /**
   * The group's voters: opaque to the log, at most `noteMaxBytes`. Saved when a truncation restores an earlier set of
   * voters.
   */
  readonly note?: Uint8Array;
}

/** A batch to append. The log assigns its index, offset, append time, term and digest. */
export interface Proposal {
  readonly kind: BatchKind;
  /** Stored unchanged. It must not be modified until the append has resolved or rejected. */
  readonly payload: Uint8Array;
  /** Number of records; 0 for control batches. */
  readonly recordCount: number;
  /** A sum of `BatchFlag`s, for the batch header. */
  readonly flags?: number | undefined;
  /** The producer's id, epoch and sequence number, for the batch header. */
  readonly producer?: ProducerPosition | undefined;
  /** For trims and deletions: the batch may use the disk space that is reserved for operations that free space. */
  readonly freesSpace?: boolean;
  /**
   * Begins a new segment before this batch, unless the active segment holds nothing but its checkpoint. A checkpoint is
   * the first batch of each segment, and holds a snapshot of the state machine.
   */
  readonly startsSegment?: boolean;
  /** For a leader change: the new term. This replica's vote for itself is written atomically with the batch. */
  readonly begins?: Required<Vote>;
  /** The group's voters from this batch on, written atomically with it. Opaque to the log, at most `noteMaxBytes`. */
  readonly note?: Uint8Array;
  /**
   * Called synchronously if the log rejects the append without queueing it. A caller that must hold back its later
   * appends needs this, because the promise's rejection would arrive too late.
   */
  readonly notQueued?: () => void;
  /** Set if the append is traced. */
  readonly trace?: WriteTrace | undefined;
}

/**
 * Holds the state that is derived from a log's batches, such as settings and producers. The log calls its methods
 * synchronously and in log order. Implementations use no clock and no I/O.
 */
export interface StateMachine {
  /**
   * Decides whether `proposal` may be appended at `at`. All earlier batches have been applied. Must not change the
   * state: the log may ask again, for the same position or another.
   * @returns The error that rejects the append before anything is written. `undefined` accepts it.
   */
  admit(proposal: Proposal, at: LogPosition): Error | undefined;
  /**
   * Called when a batch is assigned its position. It may still be truncated.
   * @param isProposed True if the batch was proposed on this node, false if it was replicated from a leader.
   */
  apply(batch: BatchHeader, payload: Uint8Array, isProposed: boolean): void;
  /** Rolls back to the state before the batch at `index`. */
  truncate(index: number): void;
  /** All batches below `index` are committed, and will never be truncated. */
  committed(index: number): void;
  /**
   * Serializes the state after all batches before `at`, uncommitted ones included. The result is stored in the
   * checkpoint at `at`.
   */
  snapshot(at: LogPosition): Uint8Array;
}

/** Options for appending a batch that was replicated from a leader. */
export interface StoredAppendOptions {
  /** See `Proposal`. */
  readonly note?: Uint8Array;
  readonly freesSpace?: boolean;
  readonly trace?: WriteTrace | undefined;
}

/** The position that a batch was assigned. */
export interface AppendedBatch {
  readonly index: number;
  readonly baseOffset: number;
  readonly nextOffset: number;
  readonly appendTimeMicros: number;
  readonly term: number;
  readonly digest: Uint8Array;
}

/** Selects whole batches, in order, below `belowIndex`. */
export interface LogReadRequest {
  /**
   * By index: the first batch returned is the one at that index. By offset: the batch that holds the offset, or the
   * next one.
   */
  readonly from: { readonly index: number } | { readonly offset: number };
  readonly belowIndex: number;
  /**
   * Soft limit in bytes of whole batches. The first batch is returned whatever its size. A read may end after a large
   * batch if a second one of that size would not fit.
   */
  readonly maxBytes: number;
  /**
   * Also reads batches between the durable end and `end`, which are still being written and may be rolled back. A
   * leader sends these to its followers, so that all replicas write at the same time.
   */
  readonly unsynced?: boolean;
  /**
   * For a read of durable batches by offset: the caller needs only records. The read may then omit any control batch,
   * and doesn't fetch large ones.
   */
  readonly skipsControls?: boolean;
}

/** The first batch of a term. */
export interface TermStart {
  readonly term: number;
  readonly index: number;
}

/** Limits of the active segment. When one is reached, the log writes a checkpoint, which begins the next segment. */
export interface SegmentLimits {
  readonly maxBytes: number;
  readonly maxAgeMicros: number;
  /** Whether nothing waits for the segment's end, so that a small one may outlive its age limit once logs are packed. */
  readonly mayStaySmall?: (() => boolean) | undefined;
}

/** Index of the checkpoint that begins a segment, and bytes of the segment's durable batches. */
export interface SegmentSize {
  readonly firstIndex: number;
  readonly sizeBytes: number;
}

/** What the state machine has concluded from a log, so that nobody has to load it again. Opaque to the log. */
export interface LogHints {
  /** An integer from 0 to 2^14 - 1. */
  readonly flags: number;
  /** An integer from 0 to 2^53 - 1. */
  readonly dueS: number;
}

/** What is known of a log without creating its objects. */
export interface LogFacts
  extends Pick<
    GroupLog,
    "group" | "base" | "knownCommit" | "generation" | "note" | "storedBytes" | "mayHaveFiles" | "corruption" | "hints"
  > {
  /** Its `digest`, and `segmentSizes`, cost more than the other facts. */
  readonly durableEnd: LogPosition;
  segmentSizes(): SegmentSize[];
}

/** The log of one Raft group. */
export interface GroupLog {
  readonly group: number;
  /** The start of the log: the index and offset of the first batch that is kept. */
  readonly base: { readonly index: number; readonly offset: number };
  /** End of the durable batches. */
  readonly durableEnd: LogPosition;
  /**
   * End of all batches that have a position, durable or not. The next replicated batch must continue the log here. It
   * moves back when the suffix is truncated, and when batches that are not durable yet are rolled back
   * (`onRolledBack`).
   */
  readonly end: LogPosition;
  /** Index after the last batch that was applied to the state machine. */
  readonly appliedEnd: number;
  /** Index after the last batch that is known to be committed, and the offset there. */
  readonly commit: { readonly index: number; readonly offset: number };
  /**
   * The highest commit index that is known, at most the durable end. After a start, this is the recorded commit index,
   * while `commit` stays at the log's base until `setCommit` is called.
   */
  readonly knownCommit: number;
  /** Generation of this replica, see `Replica`. */
  readonly generation: number;
  /** The newest durable term, and the vote in it. */
  readonly vote: Vote;
  /** See `Floor`. Zeros if the replica never discarded batches. */
  readonly floor: Floor;
  /** The group's voters as of the newest durable batch that changed them. Opaque to the log. */
  readonly note: Uint8Array;
  /** Bytes of all batches, headers included, in segments and in the journal. */
  readonly storedBytes: number;
  /** False if the log has never left the journal. */
  readonly mayHaveFiles: boolean;
  /** Describes the log's corruption, if any. A corrupt log rejects appends, and reads stop at the corrupt batch. */
  readonly corruption: string | undefined;
  /** The path of the data folder that has the log. */
  readonly dataFolder: string;
  /** @throws {TailraceError} `damaged`: recovery found the log incomplete, which can't be repaired in place. */
  rejectIfIncomplete(action: string): void;
  /**
   * Attaches the state machine. Without one, the log accepts every proposal, and its checkpoints are empty. The objects
   * of a packed log without one may be dropped at any `await`, and then reject every use with `not_ready`.
   */
  attach(machine: StateMachine): void;
  /** Removes the state machine and the segment limits. The caller must have unsubscribed, and no longer uses this object. */
  detach(): void;
  /** Undefined until `setHints`, and after each change of the log's base or durable end. A restart may lose them. */
  readonly hints: LogHints | undefined;
  setHints(hints: LogHints): void;
  /**
   * Sets the size and age limits for all segments, including the active one. They apply from the next append on.
   * Without limits, only a proposal with `startsSegment` begins a segment.
   */
  setSegmentLimits(limits: SegmentLimits | undefined): void;
  /**
   * Appends a batch, and resolves when it is durable. Batches get their positions in the order of the calls.
   * @throws {NoSpaceError} The disk is full. Nothing was written.
   * @throws {TailraceError} `limit`: the write queue is full.
   */
  append(proposal: Proposal): Promise<AppendedBatch>;
  /**
   * Appends a batch from the leader, byte for byte, and resolves when it is durable. The log adds no checkpoints of its
   * own before such a batch. Calls may be mixed with `append`: all batches are written in the order of the calls.
   * @param batch Verified by `verifyStored` for the position where it will be appended, usually `end`.
   * @throws {BatchRejectedError} The batch did not continue the log when it left the queue. Replicated batches queued after
   * it are rejected too.
   * @throws {NoSpaceError} See `append`.
   * @throws {TailraceError} See `append`.
   */
  appendStored(batch: VerifiedBatch, options?: StoredAppendOptions): Promise<AppendedBatch>;
  /**
   * Resolves when the batch at `index` is durable, and rejects if its append fails. The batch must already have been
   * assigned its position.
   */
  whenDurable(index: number): Promise<void>;
  /**
   * Resolves when the state is durable and applied.
   * @throws {NoSpaceError} The disk is full. Nothing was saved.
   */
  save(state: HardState): Promise<void>;
  /**
   * Advances the commit index, at most to the durable end. Lower values are ignored. `commit` changes when the offset
   * at `index` is known, which may take a read.
   */
  setCommit(index: number): void;
  /** Advances the commit index to `knownCommit`. Resolves when `commit` has changed, or its read has failed. */
  resumeCommit(): Promise<void>;
  /**
   * Records the commit index in the journal, unless it is recorded already. Best effort: it is written with the next
   * frame, at most `flushedPositionDelayMs` later. A clean stop records the commit index of every log.
   */
  saveCommit(): void;
  /** Calls `listener` whenever the durable end has advanced, until the returned function is called. */
  onDurable(listener: () => void): () => void;
  /**
   * Calls `listener` after each rollback, until the returned function is called. A rollback happens when the disk
   * rejects batches that aren't durable yet: `end` moves back, and other batches will get the same positions. A leader
   * that already sent a rolled-back batch to a follower must step down.
   */
  onRolledBack(listener: () => void): () => void;
  /** Calls `listener` whenever a read or a check has set `corruption`, until the returned function is called. */
  onCorruption(listener: () => void): () => void;
  /** Calls `listener` whenever `commit` has advanced, until the returned function is called. */
  onCommit(listener: () => void): () => void;
  /**
   * Reads batches and verifies their checksums.
   * @throws {TailraceError} `damaged`: the first batch is corrupt or missing.
   */
  read(request: LogReadRequest): Promise<StoredBatch[]>;
  /**
   * Reads all bytes of the log from a checkpoint on, and verifies the digest chain. If `scrub` has found a corrupt
   * batch that is still unrepaired, returns that batch at once.
   * @param checkpointIndex Index of the checkpoint to start from, by default the base.
   * @returns The first corrupt batch; `undefined` if there is none.
   */
  selfCheck(checkpointIndex?: number): Promise<{ readonly index: number } | undefined>;
  /**
   * Verifies the digest chain from a checkpoint to the next one, or to the end of the log. Yields the number of bytes
   * after each read, so that the caller can pause. Ends early if the log is truncated or replaced, or is known to be
   * corrupt. A corrupt batch sets `corruption`, and reads stop at that batch even if its checksums are right.
   * @returns Whether it found corruption.
   */
  scrub(checkpointIndex: number): AsyncGenerator<number, boolean>;
  /**
   * Uses batches from another replica to repair corrupt segments. The batches are accepted only if this log's digest
   * chain, on both sides of the corruption, proves that they are the lost ones. Clears `corruption` if it was set by a
   * read.
   * @param bytes Stored batches, beginning with the one at `index`. Only as many as needed are used.
   * @returns End of the repaired batches.
   * @throws {BatchRejectedError} The batches don't match the digest chain, or there are too few. Nothing was written.
   * @throws {TailraceError} `damaged`: batches before `index` are corrupt, too, or recovery found the log incomplete.
   */
  repair(index: number, bytes: Uint8Array): Promise<{ readonly belowIndex: number }>;
  /**
   * Accepts appends again after a read found corrupt bytes that no longer matter. The next read that finds corruption
   * sets `corruption` again.
   * @throws {TailraceError} `damaged`: recovery found the log incomplete.
   */
  ignoreCorruption(): void;
  /**
   * Removes all batches from `index` on, and saves `note` in the same atomic write. `index` must be above the base and
   * not below the commit index.
   * @throws {NoSpaceError} Nothing was changed.
   */
  truncateSuffix(index: number, note?: Uint8Array): Promise<void>;
  /** Index of the newest flushed or committed checkpoint at or below `offset`; the base if there is none. */
  segmentBelow(offset: number): Promise<number>;
  /** All segments from the base on. Unflushed batches count towards the segment they will be flushed to. */
  segmentSizes(): SegmentSize[];
  /**
   * Bytes of the durable batches from the base to `index`, headers included.
   * @throws {TailraceError} `damaged`
   */
  bytesBelow(index: number): Promise<number>;
  /**
   * Moves the base to a committed checkpoint, and removes the segments below it. Flushes first if the checkpoint is
   * only in the journal.
   */
  truncatePrefix(checkpointIndex: number): Promise<void>;
  /** Replaces the log with committed batches, as in a segment: a checkpoint, and any that follow it. */
  install(checkpoint: Uint8Array): Promise<void>;
  /**
   * Position of the first batch below `belowIndex` that was appended at or after `micros`; the commit position if there
   * is none.
   */
  findTime(micros: number, belowIndex: number): Promise<{ index: number; offset: number }>;
  /** The newest durable checkpoint. */
  lastCheckpoint(): Promise<StoredBatch>;
  /** Headers of the durable batches from `index` on. */
  headers(index: number): AsyncIterable<BatchHeader>;
  /**
   * The first batch of each term, up to `end`. The first entry is the base, whose term may have begun earlier. Read
   * from control batches once, then kept in memory.
   * @throws {TailraceError} `damaged`
   */
  termStarts(): Promise<TermStart[]>;
  /**
   * Term of the batch at `index`, durable or not; `undefined` if there is no such batch. The batch before the base is
   * known, too: its term and digest are in the base's checkpoint. Before batch 0, the term is 0.
   * @throws {TailraceError} `damaged`
   */
  termAt(index: number): Promise<number | undefined>;
  /** Digest of the batch at `index`, under the same conditions as `termAt`. */
  digestAt(index: number): Promise<Uint8Array | undefined>;
  /**
   * The durable control batches from `index` on. They are located through the segment indexes, without reading records.
   * @param omitted A kind that the caller doesn't need. In a large log, only the headers of its batches are read.
   * @throws {TailraceError} `damaged`
   */
  controlBatches(index: number, omitted?: BatchKind): AsyncIterable<StoredBatch>;
  /**
   * The header of the last durable batch of records. Undefined if there is none from `index` on.
   * @throws {TailraceError} `damaged`
   */
  lastRecordsHeader(index: number): Promise<BatchHeader | undefined>;
}

export interface NewGroup {
  readonly group: number;
  /**
   * The snapshot to store in batch 0, which is a checkpoint in term 0. Excludes the 40 bytes that begin a checkpoint's
   * payload (the previous batch's term and digest).
   */
  readonly checkpointState: Uint8Array;
  /** Offset of the first record. */
  readonly startOffset: number;
  /** Append time of batch 0. */
  readonly appendTimeMicros: number;
  /** The group's voters: opaque to the log, at most `noteMaxBytes`. */
  readonly note: Uint8Array;
  /** `create` saves it in the same journal frame as batch 0. Default: term 0. */
  readonly vote?: Vote | undefined;
}

/** Summary of a recovery, for the node's log output. */
export interface RecoveryReport {
  /** Whether the folder is new, was closed cleanly, or had to be recovered. */
  readonly kind: "created" | "clean" | "recovered";
  /** Whether the journal's index, which a clean stop writes, made a replay unnecessary. */
  readonly isIndexed: boolean;
  /** False if nothing recorded how far the journal was synced before a crash. A lost end then goes unnoticed. */
  readonly isEndChecked: boolean;
  readonly groups: number;
  /** Batches that are only in the journal. */
  readonly unflushedBatches: number;
  /** Valid segment bytes that were not known to be synced. Recovery rewrote and synced them. */
  readonly keptBytes: number;
  /** Bytes of torn writes that were removed. */
  readonly truncatedBytes: number;
  /** Journaled batches that were dropped because their predecessor was missing. */
  readonly droppedBatches: number;
  readonly durationMs: number;
}

/** File and folder syncs since startup, by purpose. */
export interface SyncCounts {
  /** Writing frames to the journal. A frame is one write, with one sync. */
  journal: number;
  /** Allocating journal files ahead of the writes. */
  journalFill: number;
  /** Writing batches to segments. */
  flush: number;
  /** Sealing of segments. */
  seal: number;
  /** Syncs of folders. */
  folder: number;
  /** Recovery, and the folder's own small files. */
  other: number;
}

/** Counters of a data folder since it was opened. */
export interface LogMetrics {
  readonly syncs: SyncCounts;
  readonly frames: number;
  readonly frameBytes: number;
  readonly flushes: number;
  readonly flushBytes: number;
  /** Bytes of batches that were written to segments without being journaled. */
  readonly directBytes: number;
  readonly appendedBatches: number;
  readonly appendedBytes: number;
  /** Bytes of appends that are queued or being written. */
  readonly queuedBytes: number;
  /** Bytes of batches that are only in the journal. */
  readonly unflushedBytes: number;
  readonly ringBytesUsed: number;
  readonly ringBytesMax: number;
  /** Number of tables that were written, and of logs that they have packed. */
  readonly packings: number;
  readonly packedLogs: number;
  /** Number of times that appends waited for journal reclamation. */
  readonly ringWaits: number;
  /** Whether the disk has no space for some or all appends. */
  readonly isFull: boolean;
  /** Logs with unrepaired corruption. */
  readonly corruptLogs: number;
  /** Size of the volume. */
  readonly volumeBytes: number;
  /** The limit `free_space_reserve`. */
  readonly reserveBytes: number;
  /** Free space above the reserve: appends are rejected at 0. */
  readonly availableBytes: number;
}

/** Counters of the background scrub since the node started. */
export interface ScrubMetrics {
  bytes: number;
  passes: number;
  corruptions: number;
}

/** All logs of a node, and the journal that they share. */
export interface DataFolder {
  readonly path: string;
  readonly nodeId: string;
  /** 16 bytes. */
  readonly diskId: Uint8Array;
  /** How many times the folder has been opened, including this time. */
  readonly incarnation: number;
  readonly report: RecoveryReport;
  /** Visits all logs that were used recently. */
  readonly metrics: LogMetrics;
  /** The number of corrupt logs. */
  readonly corruptLogs: number;
  /** Ids of the logs that are known to be corrupt, in no order. Visits no other logs. */
  corruptGroups(): Iterable<number>;
  /**
   * The free inodes, less those that logs without a folder will take once logs are packed. Undefined if the file system
   * has no fixed number. The value may be up to half a second old.
   */
  readonly availableInodes: number | undefined;
  /**
   * From now on, idle logs move from the journal's snapshots to a table, which version 0.4.0 can't read. Writes then
   * wait for room in the snapshots. A folder that has a table needs no such call.
   */
  allowPacking(staysListed: (group: number) => boolean): void;
  /**
   * Why the disk rejects appends; `undefined` if it has free space. The value may be up to half a second old. All
   * appends are rejected if the code is `free_space_reserve`, otherwise only some.
   */
  readonly noSpace: NoSpaceError | undefined;
  /**
   * Resolves with the error when a write or sync has failed permanently. Nothing is acknowledged after that, and the
   * node must exit.
   */
  readonly failed: Promise<Error>;
  /** Whether a group could not be created because the journal's snapshot is full, and still couldn't. */
  readonly isSnapshotFull: boolean;
  /** Ids of all groups from `startId` on, in ascending order. Groups may be created and removed meanwhile. */
  groups(startId?: number): Iterable<number>;
  readonly groupCount: number;
  /** Creates the log's objects if it has none, so a pass over all groups must use `peek`. */
  log(group: number): GroupLog | undefined;
  /** Creates nothing. The result is valid until the next `await`. */
  peek(group: number): LogFacts | undefined;
  /** Calls `listener` whenever the `commit` or `base` of any log has advanced, until the returned function is called. */
  onCommit(listener: (group: number) => void): () => void;
  /**
   * Creates a group. Its log accepts appends at once, and they share a journal write with the creation. `made` resolves
   * when the group is durable.
   */
  create(group: NewGroup): { log: GroupLog; made: Promise<void> };
  /** @throws {TailraceError} `limit`: the journal's snapshot has no room for `count` more groups with such a note. */
  checkRoom(count: number, note: Uint8Array): void;
  /**
   * Replaces a group's log with an empty one, for example if the log is corrupt and other replicas have the data. The
   * result is a new replica, whose `generation` is one higher. Term, vote and floor are kept. Resolves when the new log
   * is durable and the old files are removed. Calls on the old `GroupLog` are rejected from then on.
   * @param why The cause given in the errors of the old log. The default says that the log was lost.
   * @param options.quarantines Moves the old log to `aside/` instead, unless the disk is too full for that.
   * @throws {NoSpaceError} The disk is full. The old log is unchanged.
   */
  rebuild(group: NewGroup, why?: string, options?: { readonly quarantines?: boolean }): Promise<GroupLog>;
  /**
   * Deletes a group and its files. Resolves when the deletion is durable and the files are removed.
   * @param options.mayWait The deletion of a log without files waits up to a second, to share another write's sync.
   */
  remove(group: number, options?: { readonly mayWait?: boolean }): Promise<void>;
  /**
   * Checks the synced frames of the journal and its table while the folder is in use. A corrupt table is replaced.
   * @param pace Gets the size of each frame, and may delay the check.
   * @returns The location of the first corrupt frame; `undefined` if there is none.
   */
  checkJournal(pace?: (bytes: number) => Promise<void>): Promise<string | undefined>;
  /** The location that `checkJournal` found, until the journal has reclaimed that file. */
  readonly journalCorruption: string | undefined;
  /**
   * Removes from the journal's files all batches that were deleted or truncated before this call. Appends continue.
   * @returns False if there can't be any, or the folder was closed meanwhile.
   * @throws {NoSpaceError} Some may be left.
   */
  purgeJournal(): Promise<boolean>;
  /** Completes pending appends, records a clean stop and releases the lock. */
  close(): Promise<void>;
}
