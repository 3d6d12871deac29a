/**
 * Writes a log's non-batch records, such as truncations and votes, to the journal. They may use the journal's reserved
 * space, because some of them release disk space.
 * @module
 */

import { floorBody, RecordKind, segmentPositionBody, voteBody } from "../format/format.ts";
import type { FrameBuilder } from "../format/frame-writer.ts";
import type { Journal } from "../journal/journal.ts";
import {
  noteBytes,
  type SegmentPosition,
  stateBytes,
  writeFloor,
  writeNote,
  writeSegmentPosition,
  writeState,
  writeVote,
} from "../state/group-state.ts";
import { groupStateOf, type LogState } from "../state/log-state.ts";
import type { Floor, Vote } from "../state/types.ts";
import type { LogContext } from "./context.ts";

/** A record to write. */
export interface LogRecord {
  readonly kind: RecordKind;
  readonly bodyBytes: number;
  readonly flags?: number;
  /** By default, the number of the group's current log. */
  readonly logNumber?: number;
  /** Writes the body, if there is one. */
  readonly write?: (into: Uint8Array, at: number) => void;
}

export function voteRecord(vote: Vote): LogRecord {
  return { kind: RecordKind.vote, bodyBytes: voteBody.bytes, write: (into, at) => writeVote(into, at, vote) };
}

export function floorRecord(floor: Floor): LogRecord {
  return { kind: RecordKind.floor, bodyBytes: floorBody.bytes, write: (into, at) => writeFloor(into, at, floor) };
}

export function noteRecord(note: Uint8Array): LogRecord {
  return { kind: RecordKind.note, bodyBytes: noteBytes(note), write: (into, at) => writeNote(into, at, note) };
}

/** A record of a flushed position (how far the segments are synced) or of a truncation. */
export function positionRecord(kind: RecordKind, position: SegmentPosition, flags = 0): LogRecord {
  return {
    kind,
    bodyBytes: segmentPositionBody.bytes,
    flags,
    write: (into, at) => writeSegmentPosition(into, at, position),
  };
}

/** The logs that each frame lists. A second state would undo the records between the two. */
const listedBy = new WeakMap<FrameBuilder, Set<LogState>>();

/**
 * Writes records of a log in one frame (one atomic write to the journal). The log must be listed or admitted.
 * @param written Called as soon as the records are durable, before the journal next writes a snapshot of all groups.
 * @throws {NoSpaceError} None of the records were written.
 * @throws {Error} The data folder failed.
 */
export function writeRecords(
  { state, context }: { state: LogState; context: LogContext },
  records: readonly LogRecord[],
  written: () => void,
): Promise<void> {
  const add = (frame: FrameBuilder) => {
    // rule record-after-position: a pending flushed position describes the log as it was before these records, so it
    // must be written first
    if (!context.flushedPositions.writeOne(state.group, frame)) return false;
    // rule list-before-record: a replay skips the records of a group that it doesn't know
    if (state.listing === "admitted" && !addState(frame, state)) return false;
    return addRecords(frame, state, records);
  };
  return writeUrgent(context.journal, add, () => {
    state.listing = "listed";
    written();
  });
}

/** Lists an admitted log, and records its commit index. The record after the state only repeats a fact. */
export function listLog(log: { state: LogState; context: LogContext }): Promise<void> {
  return writeRecords(log, [{ kind: RecordKind.placed, bodyBytes: 0 }], () => {});
}

function addState(frame: FrameBuilder, log: LogState): boolean {
  const listed = listedBy.get(frame) ?? new Set();
  if (listed.has(log)) return true;
  const state = groupStateOf(log);
  const write = (into: Uint8Array, at: number) => writeState(into, at, state);
  if (!addRecords(frame, log, [{ kind: RecordKind.state, bodyBytes: stateBytes(state), write }])) return false;
  listedBy.set(frame, listed.add(log));
  log.savedCommit = log.committed;
  return true;
}

/** Adds all records to a frame. Adds none and returns false if they don't fit together. */
export function addRecords(
  frame: FrameBuilder,
  log: { readonly group: number; readonly logNumber: number },
  records: readonly LogRecord[],
): boolean {
  if (!frame.fits(...records.map(({ bodyBytes }) => bodyBytes))) return false;
  for (const { kind, bodyBytes, flags, logNumber = log.logNumber, write } of records) {
    const at = frame.add(kind, log.group, logNumber, bodyBytes, flags);
    write?.(frame.bytes, at);
  }
  return true;
}

/**
 * Offers each frame to `add` until it returns true. Calls `written` as soon as that frame is durable, and resolves with
 * the result of `written`.
 * @throws The same errors as `writeRecords`.
 */
export async function writeUrgent<T>(
  journal: Journal,
  add: (frame: FrameBuilder) => boolean,
  written: () => T,
): Promise<T> {
  let isInFrame = false;
  const settled = new Promise<T>((resolve, reject) => {
    journal.submit({
      urgent: true,
      repeats: true,
      contribute: (frame) => {
        isInFrame = add(frame);
        return isInFrame;
      },
      written: () => {
        // rule position-is-not-the-record: the frame may hold only the flushed position that `writeRecords` adds first.
        // Then wait for the frame that holds the records
        if (!isInFrame) return;
        journal.changes += 1;
        resolve(written());
      },
      rejected: reject,
    });
  });
  // If the journal has failed, `settled` stays pending. So also wait for `idle()`, which throws the failure.
  return await Promise.race([settled, journal.idle().then(() => settled)]);
}
