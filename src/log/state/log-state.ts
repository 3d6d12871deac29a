/**
 * The state of one log, shared by its write queue, flushes and reads.
 *
 * - `flushed` <= `durable` <= `assigned`, and `commit` <= `durable`.
 * - `unflushed` has the durable batches from `flushed` on.
 * @module
 */
import type { GroupState, SegmentPosition } from "./group-state.ts";
import type { Floor, LogPosition, StateMachine, Vote } from "./types.ts";
import type { UnflushedBatches } from "./unflushed.ts";

/**
 * Where recovery finds a log's state. Only a listed log may be written.
 * - `new`: nowhere. The log waits for room in the journal's snapshots.
 * - `listed`: in the journal.
 * - `packing`: in the journal, and in a row that is equal to it.
 * - `packed`: in its row.
 * - `admitted`: in the journal or in its row. The log has room, and its next record is its state.
 */
export type Listing = "new" | "listed" | "packing" | "packed" | "admitted";

/** Positions and settings of one log. */
export interface LogState {
  readonly group: number;
  logNumber: number;
  vote: Vote;
  generation: number;
  floor: Floor;
  base: { readonly index: number; readonly offset: number };
  note: Uint8Array;
  /** The journal has recorded that the folder and the first segment exist. */
  hasFiles: boolean;
  /** Segments are synced up to here. */
  flushed: SegmentPosition;
  unflushed: UnflushedBatches;
  /** A truncation of segments that is durable in the journal, but might not have been applied to the files yet. */
  openTruncation: SegmentPosition | undefined;
  /** End of the durable batches. */
  durable: LogPosition;
  /** End of the batches that were assigned an index. Those after `durable` are being written. */
  assigned: LogPosition;
  /**
   * End of the batches known to be committed, and the offset there. After a restart this is the start of the log
   * (`base`), until the commit index is known again.
   */
  commit: { index: number; offset: number };
  /** The highest known commit index. It may be ahead of `commit` while the offset at this index is being read. */
  committed: number;
  /** The journal has recorded this commit index, or a later one. */
  savedCommit: number;
  /** Describes the log's corruption, if any. Appends are then rejected, and reads end at the corrupt batch. */
  corruption: string | undefined;
  machine: StateMachine;
  listing: Listing;
}

/** The no-op state machine that a log uses until a real one is attached. */
export const stateless: StateMachine = {
  admit: () => undefined,
  apply: () => {},
  truncate: () => {},
  committed: () => {},
  snapshot: () => new Uint8Array(0),
};

/** The state of a log as recovery found it. `unflushed` has its journaled batches. */
export function logStateOf(
  group: number,
  logNumber: number,
  state: Omit<GroupState, "end">,
  unflushed: UnflushedBatches,
): LogState {
  const { flushed } = state;
  return {
    group,
    logNumber,
    vote: state.vote,
    generation: state.generation,
    floor: state.floor,
    base: state.base,
    note: state.note,
    hasFiles: state.hasFiles,
    flushed,
    unflushed,
    openTruncation: state.openTruncation,
    durable: flushed.end,
    assigned: flushed.end,
    commit: { index: state.base.index, offset: state.base.offset },
    committed: Math.max(state.base.index, flushed.commitIndex),
    savedCommit: flushed.commitIndex,
    corruption: undefined,
    machine: stateless,
    listing: "listed",
  };
}

export function isInSnapshots({ listing }: LogState): boolean {
  return listing !== "new" && listing !== "packed";
}

/** This log's entry in a journal snapshot. */
export function groupStateOf(log: LogState): GroupState {
  return {
    vote: log.vote,
    generation: log.generation,
    floor: log.floor,
    base: log.base,
    hasFiles: isFlushed(log),
    flushed: flushedPositionOf(log),
    end: log.durable,
    note: log.note,
    // rule snapshot-has-open-truncation: otherwise recovery would not know that the files must still be truncated
    openTruncation: log.openTruncation,
  };
}

/** The flushed position for the journal, with the newest commit index. */
export function flushedPositionOf(log: LogState): SegmentPosition {
  const { end, segment, position } = log.flushed;
  return { end, segment, position, commitIndex: log.committed };
}

/** Whether the log's folder and first segment exist on disk. */
export function isFlushed(log: LogState): boolean {
  return log.hasFiles || log.flushed.end.index > log.base.index;
}

/** Sets the end of a log while no batch is being written. */
export function setEnd(log: LogState, end: LogPosition): void {
  log.durable = end;
  log.assigned = end;
}
