/**
 * Changes of a log other than appends: truncating the suffix or the prefix, and replacing the log. A record in the
 * journal commits each change. The files are changed after that. The exception is a replacement, which writes the new
 * log's file first.
 * @module
 */

import { assert, present } from "../../base/assert.ts";
import { sameBytes } from "../../base/bytes.ts";
import type { Disk } from "../../host/disk.ts";
import { BatchKind } from "../../model/batch.ts";
import { DiskError, NoSpaceError } from "../../model/disk-errors.ts";
import { createFile } from "../disk/files.ts";
import { readBatches } from "../format/batch-reader.ts";
import { baseBody, logBody, RecordKind, recordHeader, segmentName } from "../format/format.ts";
import { positionAfter } from "../format/stored-batch.ts";
import type { LogReader } from "../read/log-reader.ts";
import { truncateFiles } from "../segments/segment-truncation.ts";
import type { Segments } from "../segments/segments.ts";
import { type SegmentPosition, writeBase, writeLogBegin } from "../state/group-state.ts";
import { type LogState, setEnd } from "../state/log-state.ts";
import { UnflushedBatches } from "../state/unflushed.ts";
import type { LogContext } from "./context.ts";
import { saveHardState, setNote } from "./hard-state.ts";
import { noteRecord, positionRecord, writeRecords } from "./log-records.ts";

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
  assertAboveBase(state, index);
  assert(index >= state.committed, `group ${state.group} is truncated to ${index}, below its commit index`);
  if (index >= state.durable.index) {
    if (note && !sameBytes(note, state.note)) await saveHardState(state, context, { note });
    return;
  }
  const end = positionAfter(present(await reader.batchAt(index - 1), `batch ${index - 1} does not exist`));
  const isUnflushed = index >= state.unflushed.startIndex;
  const place = isUnflushed
    ? state.flushed
    : { ...(await segments.placeAfter(index - 1)), commitIndex: state.committed };
  const to: SegmentPosition = { ...place, end };
  const truncation = positionRecord(RecordKind.cut, to, isUnflushed ? 0 : recordHeader.cutsSegments);
  // The note (the group's voters) goes into the same journal frame as the truncation. If it were written separately, it
  // could be lost in a crash or overwrite a later note.
  await writeRecords(log, note ? [noteRecord(note), truncation] : [truncation], () => {
    setEnd(state, end);
    state.machine.truncate(index);
    if (note) setNote(state, context, note);
    if (isUnflushed) state.unflushed.truncateTo(index);
    else openTruncation(log, to);
  });
  if (isUnflushed) return;
  await segments.truncateTo(to);
  try {
    await finishTruncation(log);
  } catch (error) {
    // The truncation is committed. The next flush or recovery completes it.
    if (!(error instanceof NoSpaceError)) throw error;
  }
}

/**
 * Truncates a corrupt log at `to`, where its valid batches end. This may remove committed batches: the operator has
 * accepted the loss.
 */
export async function truncateCorrupt(log: ChangedLog, to: SegmentPosition): Promise<void> {
  const { state, segments } = log;
  const { end } = to;
  assertAboveBase(state, end.index);
  const position: SegmentPosition = { ...to, commitIndex: Math.min(end.index, state.committed) };
  await writeRecords(log, [positionRecord(RecordKind.cut, position, recordHeader.cutsSegments)], () => {
    setEnd(state, end);
    state.machine.truncate(end.index);
    openTruncation(log, position);
    state.committed = position.commitIndex;
    if (state.commit.index > end.index) state.commit = { index: end.index, offset: end.offset };
    state.corruption = undefined;
  });
  await segments.truncateTo(position);
  await finishTruncation(log);
}

function assertAboveBase({ group, base }: LogState, index: number): void {
  assert(index > base.index, `group ${group} is truncated to ${index}, at or below its base ${base.index}`);
}

/** Applies a durable truncation of segments to the log's state. `finishTruncation` applies it to the files. */
function openTruncation({ state, context }: ChangedLog, to: SegmentPosition): void {
  state.unflushed = new UnflushedBatches(to.end.index);
  state.flushed = to;
  state.openTruncation = to;
  // Drop a flushed position that the journal hasn't recorded yet, because it would be beyond the new end.
  context.flushedPositions.drop(state.group);
}

/**
 * Applies a recorded truncation to the files, and records that it is complete.
 * @throws {NoSpaceError}
 */
export async function finishTruncation({ state, segments, context }: Omit<ChangedLog, "reader">): Promise<void> {
  const place = state.openTruncation;
  if (!place) return;
  const hasSegment = await truncateFiles(context.disk, segments.folder, place);
  // rule close-truncated-segments: a read may have opened a file just before its removal, and later writes through that
  // cached handle would be lost
  await context.handles.closeBelow(segments.folder);
  if (!hasSegment)
    throw new DiskError(`Cannot truncate the log in ${segments.folder}: segment ${place.segment} is missing`);
  context.counters.syncs.other += 1;
  context.counters.syncs.folder += 1;
  await writeRecords({ state, context }, [{ kind: RecordKind.cutDone, bodyBytes: 0 }], () => {
    state.openTruncation = undefined;
  });
}

/**
 * Moves the log's start (its base) to a committed checkpoint that begins a segment, then removes the earlier segments.
 */
export async function truncatePrefix(log: ChangedLog, checkpointIndex: number): Promise<void> {
  const { state, segments, reader } = log;
  // rule log-starts-below-commit: a new leader may replace an uncommitted checkpoint, but the base can't be truncated
  assert(checkpointIndex < state.committed, `the checkpoint at ${checkpointIndex} is not committed`);
  if (checkpointIndex <= state.base.index) return;
  const segment = segments.beginningAt(checkpointIndex);
  // This read throws if the segment's file is missing. If it succeeds, no segment ever began at this index, and the
  // assertion below fails.
  if (!segment) await reader.batchAt(checkpointIndex);
  assert(segment !== undefined, `no segment of group ${state.group} begins at ${checkpointIndex}`);
  const base = { index: checkpointIndex, offset: (await segment.first()).baseOffset };
  const write = (into: Uint8Array, at: number) => writeBase(into, at, base);
  // rule record-base-before-removal: if the files went first, a crash could leave a log that looks corrupt
  await writeRecords(log, [{ kind: RecordKind.base, bodyBytes: baseBody.bytes, write }], () => {
    state.base = base;
    if (state.commit.index < base.index) state.commit = base;
  });
  await segments.removeBefore(checkpointIndex);
}

/**
 * Replaces the log with one that begins with a stored checkpoint. The new log is written beside the old one, and a
 * journal record makes it the current log. Then the old files are removed.
 */
export async function installLog(log: ChangedLog, checkpoint: Uint8Array): Promise<void> {
  const { state, segments, context } = log;
  const { disk, hash, groupsFolder, folderSyncs, counters } = context;
  const batches = readBatches(checkpoint, state.group, hash);
  const [batch] = batches;
  assert(batch?.kind === BatchKind.checkpoint, `the batch to install is not a checkpoint of group ${state.group}`);
  const logNumber = state.logNumber + 1;
  const folder = `${groupsFolder}/${state.group}/${logNumber}`;
  const end = positionAfter(batches.at(-1) ?? batch);
  const base = { index: batch.index, offset: batch.baseOffset };
  const position: SegmentPosition = { end, segment: batch.index, position: checkpoint.length, commitIndex: end.index };
  const oldFolder = segments.folder;
  // An interrupted installation may have left a file.
  await disk.remove(folder);
  try {
    await disk.makeFolder(folder);
    await writeFile(disk, `${folder}/${segmentName(batch.index)}`, checkpoint);
    counters.syncs.other += 1;
    // rule sync-new-log-name: after a power failure, the journal could refer to a file that doesn't exist
    await folderSyncs.sync(folder);
    await folderSyncs.sync(`${groupsFolder}/${state.group}`);
    await folderSyncs.sync(groupsFolder);
    const write = (into: Uint8Array, at: number) => writeLogBegin(into, at, base, position);
    await writeRecords(log, [{ kind: RecordKind.log, logNumber, bodyBytes: logBody.bytes, write }], () => {
      state.logNumber = logNumber;
      state.base = base;
      state.flushed = position;
      state.openTruncation = undefined;
      state.hasFiles = true;
      state.unflushed = new UnflushedBatches(end.index);
      setEnd(state, end);
      state.machine.truncate(0);
      state.commit = { index: end.index, offset: end.offset };
      state.committed = end.index;
      state.corruption = undefined;
      segments.restart(folder, [{ firstIndex: batch.index, sizeBytes: checkpoint.length }]);
      context.flushedPositions.drop(state.group);
    });
  } catch (error) {
    if (error instanceof NoSpaceError) await disk.remove(folder);
    throw error;
  }
  await context.handles.removeFolder(oldFolder, () => disk.remove(oldFolder));
}

/**
 * Creates a file with these contents, and syncs it.
 * @throws {NoSpaceError}
 */
async function writeFile(disk: Disk, path: string, bytes: Uint8Array): Promise<void> {
  const file = await createFile(disk, path);
  try {
    await file.write([bytes], 0);
    await file.truncate(bytes.length);
    // rule sync-new-log-file: after a power failure, the journal could refer to a file whose contents were lost
    await file.sync();
  } finally {
    await file.close();
  }
}
