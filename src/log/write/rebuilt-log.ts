/**
 * Rebuilds a replica whose log was lost on this disk. The replica gets an empty log with a new batch 0, and its
 * generation is incremented. The term, the vote and the floor (see `Floor`) are kept, because the old replica may have
 * reported them to others.
 * @module
 */

import { assert } from "../../base/assert.ts";
import { putU32 } from "../../base/bytes.ts";
import { BatchKind } from "../../model/batch.ts";
import { firstCheckpoint } from "../format/batch-writer.ts";
import { batchHeader, generationBody, noteMaxBytes, RecordKind } from "../format/format.ts";
import type { FrameBuilder } from "../format/frame-writer.ts";
import { newGroupState } from "../state/group-state.ts";
import { type LogState, logStateOf, setEnd } from "../state/log-state.ts";
import type { NewGroup } from "../state/types.ts";
import { UnflushedBatches } from "../state/unflushed.ts";
import type { LogContext } from "./context.ts";
import {
  addRecords,
  floorRecord,
  type LogRecord,
  noteRecord,
  voteRecord,
  writeRecords,
  writeUrgent,
} from "./log-records.ts";

/**
 * Writes the journal records of a rebuilt log in one write (a frame), so that recovery finds all or none of them.
 * @param old The lost log.
 * @param created Called as soon as the new log is durable, before the journal next writes a snapshot of all groups.
 * The callback's result is returned.
 */
export function writeRebuiltLog<T>(
  { journal, hash }: LogContext,
  old: LogState,
  { group, checkpointState, startOffset: baseOffset, appendTimeMicros, note }: NewGroup,
  created: (state: LogState) => T,
): Promise<T> {
  assert(note.length <= noteMaxBytes, `the note of group ${group} is too long`);
  // rule new-log-number: the lost log's files and journal records must not be mistaken for this log's. One number is
  // skipped, because a failed `installLog` may have left files under it
  const logNumber = old.logNumber + 2;
  // rule new-replica-generation: otherwise peers would take this replica for the lost one, and count on its batches
  const generation = old.generation + 1;
  const batch0 = firstCheckpoint({ group, index: 0, baseOffset, term: 0, appendTimeMicros }, checkpointState, hash);
  let ringPosition = 0;
  const made: LogRecord = {
    kind: RecordKind.made,
    bodyBytes: batch0.length,
    write: (into, at) => {
      into.set(batch0, at);
      ringPosition = journal.ringPosition(at);
    },
  };
  const add = (frame: FrameBuilder) => {
    const records = [
      made,
      generationRecord(generation),
      voteRecord(old.vote),
      floorRecord(old.floor),
      noteRecord(note),
    ];
    return addRecords(frame, { group, logNumber }, records);
  };
  return writeUrgent(journal, add, () => {
    const unflushed = new UnflushedBatches(0);
    unflushed.push({ ringPosition, bytes: batch0.length, baseOffset, appendTimeMicros, kind: BatchKind.checkpoint });
    const { vote, floor } = old;
    const state = logStateOf(
      group,
      logNumber,
      { ...newGroupState(baseOffset, note), vote, generation, floor },
      unflushed,
    );
    const digest = batch0.slice(batchHeader.digestAt, batchHeader.bytes);
    setEnd(state, { index: 1, offset: baseOffset, appendTimeMicros, term: 0, digest });
    return created(state);
  });
}

/** Makes a log a new replica that keeps the old one's batches. */
export function writeNextGeneration(log: { state: LogState; context: LogContext }): Promise<void> {
  const generation = log.state.generation + 1;
  return writeRecords(log, [generationRecord(generation)], () => {
    log.state.generation = generation;
  });
}

function generationRecord(generation: number): LogRecord {
  const write = (into: Uint8Array, at: number) => {
    into.fill(0, at, at + generationBody.bytes);
    putU32(into, at + generationBody.generationAt, generation);
  };
  return { kind: RecordKind.life, bodyBytes: generationBody.bytes, write };
}
