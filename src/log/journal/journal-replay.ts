/**
 * Rebuilds the state of each group from the records of the journal.
 *
 * A log's *flushed position* is the point up to which its segments are synced. Later batches are *unflushed*: they are
 * only in the journal. A *relocation* copies them to the newest journal file, so that an old file can be reused. A
 * *ring position* is the number of a journal file times the file size, plus the position in that file. A *snapshot* is
 * a frame that records the state of every group.
 * @module
 */

import { present } from "../../base/assert.ts";
import { viewOf } from "../../base/bytes.ts";
import type { Hash } from "../../host/hash.ts";
import type { BatchHeader } from "../../model/batch.ts";
import { batchBytes, digestInFrameFollows, newerVersion, readHeaderInFrame } from "../format/batch-reader.ts";
import { FrameKind, generationBody, RecordKind, recordHeader } from "../format/format.ts";
import { type Frame, type FrameRecord, recordsOf } from "../format/frame-reader.ts";
import { positionAfter } from "../format/stored-batch.ts";
import {
  type GroupState,
  newGroupState,
  readBase,
  readFloor,
  readLogBegin,
  readNote,
  readSegmentPosition,
  readState,
  readVote,
  type SegmentPosition,
} from "../state/group-state.ts";
import type { LogPosition } from "../state/types.ts";
import { UnflushedBatches } from "../state/unflushed.ts";
import { readTableRecord, type TableName } from "./table-file.ts";

type ReplayedState = { -readonly [K in Exclude<keyof GroupState, "end">]: GroupState[K] };

/** The state of a group after the records so far. */
export interface ReplayedGroup {
  logNumber: number;
  state: ReplayedState;
  unflushed: UnflushedBatches;
  /** End of the group's journaled batches, or its flushed position if it has none. */
  end: LogPosition;
  /** The end that a snapshot recorded. Set only while a relocation that spans several frames is incomplete. */
  expectedEnd: LogPosition | undefined;
  /**
   * Indexes of journaled batches whose predecessor is missing. If such a batch is below the flushed position, it is not
   * lost, because it is in a segment.
   */
  orphans: number[];
}

/** Applies frames, oldest first. */
export class JournalReplay {
  /** The listed groups. */
  readonly groups = new Map<number, ReplayedGroup>();
  /** The table with the states of all other groups, if there is one. */
  table: TableName | undefined;
  /** Deleted groups, whose rows in that table are void. */
  readonly gone = new Set<number>();
  readonly #hash: Hash;

  constructor(hash: Hash) {
    this.#hash = hash;
  }

  /** Call this after the last frame. The batches of an incomplete relocation are dropped. */
  finish(): void {
    for (const group of this.groups.values()) {
      if (!group.expectedEnd) continue;
      group.end = group.expectedEnd;
      group.unflushed = new UnflushedBatches(group.end.index);
      group.expectedEnd = undefined;
    }
  }

  /**
   * @param frame A frame whose `position` is a ring position.
   * @param records The records to apply, with ring positions; by default all.
   * @throws {DataFolderError} A record was written by a newer version.
   */
  apply(frame: Frame, records: Iterable<FrameRecord> = recordsOf(frame)): void {
    const named = frame.kind === FrameKind.frame ? undefined : new Set<number>();
    if (named) this.gone.clear();
    for (const record of records) {
      const { kind, group } = record;
      if (kind === RecordKind.state) named?.add(group);
      if (kind === RecordKind.gone) this.gone.add(group);
      // rule creation-cancels-gone: otherwise a log that was created again would lose its row and its folder
      if (kind === RecordKind.made || kind === RecordKind.state || kind === RecordKind.packed) this.gone.delete(group);
      // rule snapshot-gone-spares-log: the group may have been created again, and its state would lack its unflushed batches
      if (kind === RecordKind.gone && named) continue;
      if (kind === RecordKind.made) this.#made(record);
      else if (kind === RecordKind.state) this.#state(record);
      else if (kind === RecordKind.table) this.table = readTableRecord(record.body);
      else if (kind === RecordKind.packed) this.groups.delete(group);
      else this.#change(record);
    }
    if (!named) return;
    // A snapshot contains every listed group, so any other group was deleted or packed.
    for (const group of this.groups.keys()) if (!named.has(group)) this.groups.delete(group);
  }

  #made(record: FrameRecord): void {
    const batch = batchIn(record);
    const state = newGroupState(batch.baseOffset, new Uint8Array(0));
    const group = replayedGroup(record.logNumber, state, state.flushed.end);
    this.groups.set(record.group, group);
    push(group, batch, record.position);
  }

  #state(record: FrameRecord): void {
    const { end, ...state } = readState(record.body);
    const known = this.groups.get(record.group);
    if (known?.logNumber === record.logNumber) {
      known.state = state;
      flushedMoved(known);
      if (known.end.index === end.index) return;
      if (isPartlyRelocated(known)) {
        known.expectedEnd = end;
        return;
      }
    }
    // Some batches between the flushed position and the snapshot's end may be missing from the journal, because they
    // were flushed. Either a later record confirms that flush, or recovery finds the batches in the segments.
    this.groups.set(record.group, replayedGroup(record.logNumber, state, end, known?.orphans));
  }

  #change(record: FrameRecord): void {
    const group = this.groups.get(record.group);
    const flags = record.flags & ~(recordHeader.carried | recordHeader.cutsSegments);
    if (flags !== 0) throw newerVersion(`A journal record of kind ${record.kind} with the flags ${record.flags}`);
    if (!group) return;
    // rule forget-deleted-groups: otherwise the group's earlier records would bring it back after a restart
    if (record.kind === RecordKind.gone) this.groups.delete(record.group);
    else if (record.kind === RecordKind.log) replaceLog(group, record);
    else if (!applyHardState(group, record) && group.logNumber === record.logNumber) this.#changeLog(group, record);
  }

  /** Applies a record that belongs to the group's current log. */
  #changeLog(group: ReplayedGroup, record: FrameRecord): void {
    switch (record.kind) {
      case RecordKind.batch:
        this.#batch(group, record);
        return;
      case RecordKind.mark:
        group.state.flushed = readSegmentPosition(record.body);
        flushedMoved(group);
        return;
      case RecordKind.placed:
        group.state.hasFiles = true;
        return;
      case RecordKind.cut:
        truncate(group, readSegmentPosition(record.body), (record.flags & recordHeader.cutsSegments) !== 0);
        return;
      case RecordKind.cutDone:
        // rule truncate-once: the files were truncated already, and doing it again would destroy later batches
        group.state.openTruncation = undefined;
        return;
      case RecordKind.base:
        group.state.base = readBase(record.body);
        return;
      default:
        throw newerVersion(`An unexpected journal record of kind ${record.kind}`);
    }
  }

  #batch(group: ReplayedGroup, record: FrameRecord): void {
    const batch = batchIn(record);
    const isRelocated = (record.flags & recordHeader.carried) !== 0;
    // rule relocated-tail-begins-anew: if the files with the originals are gone, the relocated copies would be skipped
    // and lost. So the list of unflushed batches begins again with the copies, which start at the flushed position
    if (isRelocated && batch.index === group.state.flushed.end.index && batch.index < group.unflushed.startIndex) {
      group.unflushed = new UnflushedBatches(batch.index);
      group.end = group.state.flushed.end;
    }
    const { unflushed } = group;
    if (batch.index < unflushed.startIndex) return;
    if (batch.index < unflushed.endIndex) {
      // A relocated copy of a known batch. Only its position changes.
      unflushed.move(batch.index, record.position);
      return;
    }
    const { index, digest } = group.end;
    // rule journaled-batches-chain: a batch from another history can have the right index, so check its digest too
    const isNext = batch.index === index && digestInFrameFollows(record.body, batch, digest, this.#hash);
    if (isNext) push(group, batch, record.position);
    else group.orphans.push(batch.index);
  }
}

/** A group whose list of unflushed batches is empty, and begins at `end`. */
export function replayedGroup(
  logNumber: number,
  state: ReplayedState,
  end: LogPosition,
  orphans: number[] = [],
): ReplayedGroup {
  return { logNumber, state, unflushed: new UnflushedBatches(end.index), end, expectedEnd: undefined, orphans };
}

function batchIn({ body, group }: FrameRecord): BatchHeader {
  const batch = readHeaderInFrame(body, group);
  return present(batch, `a valid journal frame has a corrupt batch of group ${group}`);
}

/**
 * Applies a record of the replica's hard state. That state outlives a replaced log, so the log number is ignored.
 * Returns false for other records.
 */
function applyHardState(group: ReplayedGroup, { kind, body }: FrameRecord): boolean {
  switch (kind) {
    case RecordKind.vote:
      group.state.vote = readVote(body);
      return true;
    case RecordKind.life:
      group.state.generation = viewOf(body).getUint32(generationBody.generationAt, true);
      return true;
    case RecordKind.floor:
      group.state.floor = readFloor(body);
      return true;
    case RecordKind.note:
      group.state.note = readNote(body);
      return true;
    default:
      return false;
  }
}

function push(group: ReplayedGroup, batch: BatchHeader, ringPosition: number): void {
  group.unflushed.push({
    ringPosition,
    bytes: batchBytes(batch),
    baseOffset: batch.baseOffset,
    appendTimeMicros: batch.appendTimeMicros,
    kind: batch.kind,
  });
  group.end = positionAfter(batch);
  if (group.expectedEnd && group.end.index >= group.expectedEnd.index) group.expectedEnd = undefined;
}

/**
 * Whether a snapshot came between two frames of one relocation. If so, the remaining batches follow in later frames.
 */
function isPartlyRelocated({ unflushed, state }: ReplayedGroup): boolean {
  return unflushed.count > 0 && unflushed.startIndex === state.flushed.end.index;
}

/** Truncates the log. If the truncation reaches into the segments, it must still be applied to the files. */
function truncate(group: ReplayedGroup, flushed: SegmentPosition, intoSegments: boolean): void {
  group.end = flushed.end;
  group.expectedEnd = undefined;
  // Orphans are truncated, too.
  group.orphans = [];
  if (!intoSegments) {
    // The list of unflushed batches may begin above the new end: earlier batches may no longer be in the journal, or
    // may have been relocated to a later frame.
    if (flushed.end.index < group.unflushed.startIndex) group.unflushed = new UnflushedBatches(flushed.end.index);
    else if (flushed.end.index < group.unflushed.endIndex) group.unflushed.truncateTo(flushed.end.index);
    return;
  }
  group.unflushed = new UnflushedBatches(flushed.end.index);
  group.state.flushed = flushed;
  group.state.openTruncation = flushed;
}

/** Applies a `log` record, which replaces the group's log with a new one. */
function replaceLog(group: ReplayedGroup, record: FrameRecord): void {
  const { base, flushed } = readLogBegin(record.body);
  group.logNumber = record.logNumber;
  // rule new-log-has-no-tail: the old log's unflushed batches don't carry over to the new log
  group.unflushed = new UnflushedBatches(flushed.end.index);
  group.end = flushed.end;
  group.expectedEnd = undefined;
  group.orphans = [];
  group.state.base = base;
  group.state.flushed = flushed;
  group.state.hasFiles = true;
  group.state.openTruncation = undefined;
}

/** The flushed position has advanced. Batches below it are in segments. */
function flushedMoved(group: ReplayedGroup): void {
  const { end } = group.state.flushed;
  if (end.index > group.unflushed.startIndex) group.unflushed.removeBefore(end.index);
  if (end.index >= group.end.index) group.end = end;
  if (group.expectedEnd && end.index >= group.expectedEnd.index) group.expectedEnd = undefined;
  if (group.orphans.length > 0) group.orphans = group.orphans.filter((index) => index >= end.index);
}
