/**
 * Changes of a log other than appends: truncating the suffix or the prefix, and replacing the log. A record in the
 * journal commits each change. The files are changed after that, except that the new file of a replaced log is written
 * first.
 * @module
 */
import { assert, present } from "../base/assert.ts";
import { BatchKind } from "../base/batch.ts";
import { sameBytes } from "../base/bytes.ts";
import { DiskError, NoRoomError } from "../base/disk-errors.ts";
import type { Disk } from "../host/disk.ts";
import { readBatch } from "./batch-reader.ts";
import type { LogContext } from "./context.ts";
import { baseBody, logBody, markBody, RecordKind, recordHeader, segmentName } from "./format.ts";
import {
  noteBytes,
  type SegmentPosition,
  writeBase,
  writeLogBegin,
  writeNote,
  writeSegmentPosition,
} from "./group-state.ts";
import { saveHardState, setNote } from "./hard-state.ts";
import type { LogReader } from "./log-reader.ts";
import type { LogState } from "./log-state.ts";
import { truncateFiles } from "./segment-truncation.ts";
import type { Segments } from "./segments.ts";
import { positionAfter } from "./stored-batch.ts";
import type { LogPosition } from "./types.ts";
import { UnflushedBatches } from "./unflushed.ts";
import { writeRecord } from "./urgent-record.ts";

/** The parts of a log that a change needs. No write is in progress or begins during the change. */
export interface ChangedLog {
  readonly state: LogState;
  readonly segments: Segments;
  readonly reader: LogReader;
  readonly context: LogContext;
}

/**
 * Removes all batches from `index` on. If only unflushed batches are removed, one journal record is enough. If segments
 * are affected, that record is synced first. Then the files are shortened and synced, and a second record marks the
 * truncation as complete. Nothing is written to the segments until then.
 */
export async function truncateSuffix(log: ChangedLog, index: number, note?: Uint8Array): Promise<void> {
  const { state, segments, reader, context } = log;
  assert(
    index > state.base.index,
    `group ${state.group} is truncated to ${index}, at or below its base ${state.base.index}`,
  );
  assert(index >= state.committed, `group ${state.group} is truncated to ${index}, below its commit index`);
  if (index >= state.durable.index) {
    if (note && !sameBytes(note, state.note)) await saveHardState(state, context, { note });
    return;
  }
  const end = await positionBefore(reader, index);
  const isUnflushed = index >= state.unflushed.startIndex;
  const place = isUnflushed
    ? state.flushed
    : { ...(await segments.placeAfter(index - 1)), commitIndex: state.committed };
  const to: SegmentPosition = { ...place, end };
  await writeRecord(context, state.group, {
    // The note goes into the same frame. Written separately, it could be lost in a crash or overwrite a later note.
    fits: (frame) => frame.fits(markBody.bytes, ...(note ? [noteBytes(note)] : [])),
    add: (frame) => {
      if (note) writeNote(frame.bytes, frame.add(RecordKind.note, state.group, state.logNumber, noteBytes(note)), note);
      const flags = isUnflushed ? 0 : recordHeader.cutsSegments;
      writeSegmentPosition(
        frame.bytes,
        frame.add(RecordKind.cut, state.group, state.logNumber, markBody.bytes, flags),
        to,
      );
    },
    written: () => {
      state.durable = end;
      state.assigned = end;
      state.machine.truncate(index);
      if (note) setNote(state, context, note);
      if (isUnflushed) {
        state.unflushed.truncateTo(index);
        return;
      }
      state.unflushed = new UnflushedBatches(index);
      state.flushed = to;
      state.openTruncation = to;
      // A flushed position that is not written yet would be beyond the new end.
      context.dropFlushedPosition(state.group);
    },
  });
  if (isUnflushed) return;
  await segments.truncateTo(to);
  try {
    await finishTruncation(log);
  } catch (error) {
    // The truncation is committed. The next flush or recovery completes it.
    if (!(error instanceof NoRoomError)) throw error;
  }
}

/**
 * Truncates a corrupt log at `to`, where its valid batches end. This may remove committed batches: the operator has
 * accepted the loss.
 */
export async function truncateCorrupt(
  { state, segments, context }: Omit<ChangedLog, "reader">,
  to: SegmentPosition,
): Promise<void> {
  const { end } = to;
  assert(
    end.index > state.base.index,
    `group ${state.group} is truncated to ${end.index}, at or below its base ${state.base.index}`,
  );
  const position: SegmentPosition = { ...to, commitIndex: Math.min(end.index, state.committed) };
  await writeRecord(context, state.group, {
    fits: (frame) => frame.fits(markBody.bytes),
    add: (frame) => {
      const at = frame.add(RecordKind.cut, state.group, state.logNumber, markBody.bytes, recordHeader.cutsSegments);
      writeSegmentPosition(frame.bytes, at, position);
    },
    written: () => {
      state.durable = end;
      state.assigned = end;
      state.machine.truncate(end.index);
      state.unflushed = new UnflushedBatches(end.index);
      state.flushed = position;
      state.openTruncation = position;
      state.committed = position.commitIndex;
      if (state.commit.index > end.index) state.commit = { index: end.index, offset: end.offset };
      state.corruption = undefined;
      context.dropFlushedPosition(state.group);
    },
  });
  await segments.truncateTo(position);
  await finishTruncation({ state, segments, context });
}

/**
 * Applies a recorded truncation to the files, and records that it is complete.
 * @throws {NoRoomError}
 */
export async function finishTruncation({ state, segments, context }: Omit<ChangedLog, "reader">): Promise<void> {
  const place = state.openTruncation;
  if (!place) return;
  const hasSegment = await truncateFiles(context.disk, segments.folder, place);
  // A read may have opened a file just before its removal, and writes through that handle would be lost.
  // rule close-truncated-segments
  await context.handles.closeBelow(segments.folder);
  if (!hasSegment)
    throw new DiskError(`Cannot truncate the log in ${segments.folder}: segment ${place.segment} is missing`);
  context.counters.syncs.other += 1;
  context.counters.syncs.folder += 1;
  await writeRecord(context, state.group, {
    fits: (frame) => frame.fits(0),
    add: (frame) => {
      frame.add(RecordKind.cutDone, state.group, state.logNumber, 0);
    },
    written: () => {
      state.openTruncation = undefined;
    },
  });
}

/** Moves the base to a committed checkpoint that begins a segment, then removes the files below it. */
export async function truncatePrefix(log: ChangedLog, checkpointIndex: number): Promise<void> {
  const { state, segments, reader, context } = log;
  // rule log-starts-below-commit
  assert(checkpointIndex < state.committed, `the checkpoint at ${checkpointIndex} is not committed`);
  if (checkpointIndex <= state.base.index) return;
  const segment = segments.beginningAt(checkpointIndex);
  // This read throws if the segment's file is missing. If it succeeds, no segment ever began at this index, and the
  // assertion below fails.
  if (!segment) await reader.read({ from: { index: checkpointIndex }, belowIndex: checkpointIndex + 1, maxBytes: 1 });
  assert(segment !== undefined, `no segment of group ${state.group} begins at ${checkpointIndex}`);
  const base = { index: checkpointIndex, offset: (await segment.first()).baseOffset };
  // rule record-base-before-removal
  await writeRecord(context, state.group, {
    fits: (frame) => frame.fits(baseBody.bytes),
    add: (frame) => {
      writeBase(frame.bytes, frame.add(RecordKind.base, state.group, state.logNumber, baseBody.bytes), base);
    },
    written: () => {
      state.base = base;
      if (state.commit.index < base.index) state.commit = base;
    },
  });
  await segments.removeBefore(checkpointIndex);
}

/**
 * Replaces the log with one that begins with a stored checkpoint. The new log is written beside the old one, and a
 * record switches to it. Then the old files are removed.
 */
export async function installLog(log: ChangedLog, checkpoint: Uint8Array): Promise<void> {
  const { state, segments, context } = log;
  const { disk, hash, groupsFolder, folderSyncs, counters } = context;
  const batch = readBatch(checkpoint, state.group, hash);
  assert(batch?.kind === BatchKind.checkpoint, `the batch to install is not a checkpoint of group ${state.group}`);
  const logNumber = state.logNumber + 1;
  const folder = `${groupsFolder}/${state.group}/${logNumber}`;
  const end: LogPosition = {
    index: batch.index + 1,
    offset: batch.baseOffset,
    appendTimeMicros: batch.appendTimeMicros,
    term: batch.term,
    digest: batch.digest.slice(),
  };
  const base = { index: batch.index, offset: batch.baseOffset };
  const position: SegmentPosition = { end, segment: batch.index, position: checkpoint.length, commitIndex: end.index };
  const oldFolder = segments.folder;
  // An interrupted installation may have left a file.
  await disk.remove(folder);
  try {
    await disk.makeFolder(folder);
    await writeFile(disk, `${folder}/${segmentName(batch.index)}`, checkpoint);
    counters.syncs.other += 1;
    // rule sync-new-log-name
    await folderSyncs.sync(folder);
    await folderSyncs.sync(`${groupsFolder}/${state.group}`);
    await folderSyncs.sync(groupsFolder);
    await writeRecord(context, state.group, {
      fits: (frame) => frame.fits(logBody.bytes),
      add: (frame) => {
        writeLogBegin(frame.bytes, frame.add(RecordKind.log, state.group, logNumber, logBody.bytes), base, position);
      },
      written: () => {
        state.logNumber = logNumber;
        state.base = base;
        state.flushed = position;
        state.openTruncation = undefined;
        state.hasFiles = true;
        state.unflushed = new UnflushedBatches(end.index);
        state.durable = end;
        state.assigned = end;
        state.machine.truncate(0);
        state.commit = { index: end.index, offset: end.offset };
        state.committed = end.index;
        state.corruption = undefined;
        segments.restart(folder, [{ firstIndex: batch.index, sizeBytes: checkpoint.length }]);
        context.dropFlushedPosition(state.group);
      },
    });
  } catch (error) {
    if (error instanceof NoRoomError) await disk.remove(folder);
    throw error;
  }
  await context.handles.closeBelow(oldFolder);
  await disk.remove(oldFolder);
  // A read may have reopened a file during the removal, and its handle would pin the disk space.
  await context.handles.closeBelow(oldFolder);
}

/**
 * Creates a file with these contents, and syncs it.
 * @throws {NoRoomError}
 */
async function writeFile(disk: Disk, path: string, bytes: Uint8Array): Promise<void> {
  const file = present(await disk.open(path, { create: true }), `${path} could not be created`);
  try {
    await file.write([bytes], 0);
    await file.truncate(bytes.length);
    // rule sync-new-log-file
    await file.sync();
  } finally {
    await file.close();
  }
}

/** The end of the log after a truncation to `index`. */
async function positionBefore(reader: LogReader, index: number): Promise<LogPosition> {
  const [before] = await reader.read({ from: { index: index - 1 }, belowIndex: index, maxBytes: 1 });
  const batch = present(before, `batch ${index - 1} does not exist`);
  return positionAfter(batch);
}
