/**
 * The state that the journal keeps for a group besides its batches, and its encoding in records
 * (docs/internals/format.md, "Records"). The format calls a segment position a *mark*, and a truncation a *cut*. A
 * group's *note* holds its voters, and is opaque to the log. For the *floor*, see `Floor`.
 * @module
 */
import { allZero, getU64, putU32, putU64, roundUp, viewOf } from "../../base/bytes.ts";
import { newerVersion } from "../format/batch-reader.ts";
import {
  baseBody,
  digestBytes,
  floorBody,
  logBody,
  noteBody,
  positionBody,
  segmentPositionBody,
  stateBody,
  voteBody,
} from "../format/format.ts";
import type { Floor, LogPosition, Replica, Vote } from "./types.ts";

/**
 * A position between two batches of a log, and its location in the segments. A log's *flushed position* is such a
 * position: the segments are synced at least up to there.
 */
export interface SegmentPosition {
  readonly end: LogPosition;
  /** First index of the segment. */
  readonly segment: number;
  /** Position in the segment's file. */
  readonly position: number;
  readonly commitIndex: number;
}

/** The state of a group, as stored in the snapshot at the start of each journal file. */
export interface GroupState {
  readonly vote: Vote;
  readonly generation: number;
  readonly floor: Floor;
  readonly base: { readonly index: number; readonly offset: number };
  readonly hasFiles: boolean;
  readonly flushed: SegmentPosition;
  /**
   * End of the journaled batches. If older journal frames hold batches beyond this end, those batches were dropped and
   * must be ignored.
   */
  readonly end: LogPosition;
  readonly note: Uint8Array;
  /** A truncation of segments that might not have been applied to the files yet. */
  readonly openTruncation: SegmentPosition | undefined;
}

/** The position before the first batch of a log. */
export function logBeginning(startOffset: number): LogPosition {
  return { index: 0, offset: startOffset, appendTimeMicros: 0, term: 0, digest: noDigest };
}

/** The flushed position of a log that has no segment yet. */
export function nothingFlushed({ index, offset }: Base): SegmentPosition {
  return { end: { ...logBeginning(offset), index }, segment: index, position: 0, commitIndex: index };
}

/** The state of a group before its batch 0. */
export function newGroupState(
  startOffset: number,
  note: Uint8Array,
  vote: Vote = { term: 0 },
): Omit<GroupState, "end"> {
  const base = { index: 0, offset: startOffset };
  const flushed = nothingFlushed(base);
  return {
    vote,
    generation: 0,
    floor: noFloor,
    base,
    hasFiles: false,
    flushed,
    note,
    openTruncation: undefined,
  };
}

const noDigest = new Uint8Array(digestBytes);

/** The floor of a replica that never discarded batches. */
export const noFloor: Floor = { term: 0, index: 0 };

export function writeSegmentPosition(into: Uint8Array, at: number, position: SegmentPosition): void {
  putU64(into, at + segmentPositionBody.endAt, position.end.index);
  putU64(into, at + segmentPositionBody.segmentAt, position.segment);
  putU64(into, at + segmentPositionBody.positionAt, position.position);
  putU64(into, at + segmentPositionBody.nextOffsetAt, position.end.offset);
  putU64(into, at + segmentPositionBody.appendTimeAt, position.end.appendTimeMicros);
  putU64(into, at + segmentPositionBody.termAt, position.end.term);
  putU64(into, at + segmentPositionBody.commitAt, position.commitIndex);
  into.set(position.end.digest, at + segmentPositionBody.digestAt);
}

// Recovery reads thousands of states, so their fields are decoded in place through a single view.

export function readSegmentPosition(body: Uint8Array, at = 0, view = viewOf(body)): SegmentPosition {
  const index = getU64(view, at + segmentPositionBody.endAt);
  return {
    end: {
      index,
      offset: getU64(view, at + segmentPositionBody.nextOffsetAt),
      appendTimeMicros: getU64(view, at + segmentPositionBody.appendTimeAt),
      term: getU64(view, at + segmentPositionBody.termAt),
      digest:
        index === 0
          ? noDigest
          : body.slice(at + segmentPositionBody.digestAt, at + segmentPositionBody.digestAt + digestBytes),
    },
    segment: getU64(view, at + segmentPositionBody.segmentAt),
    position: getU64(view, at + segmentPositionBody.positionAt),
    commitIndex: getU64(view, at + segmentPositionBody.commitAt),
  };
}

/** Index and offset of a log's first batch. */
type Base = GroupState["base"];

export function writeBase(into: Uint8Array, at: number, base: Base): void {
  putU64(into, at + baseBody.indexAt, base.index);
  putU64(into, at + baseBody.offsetAt, base.offset);
}

export function readBase(body: Uint8Array, at = 0, view = viewOf(body)): Base {
  return { index: getU64(view, at + baseBody.indexAt), offset: getU64(view, at + baseBody.offsetAt) };
}

export function writeLogBegin(into: Uint8Array, at: number, base: Base, flushed: SegmentPosition): void {
  writeSegmentPosition(into, at + logBody.flushedAt, flushed);
  writeBase(into, at + logBody.baseAt, base);
}

export function readLogBegin(body: Uint8Array): { base: Base; flushed: SegmentPosition } {
  return { flushed: readSegmentPosition(body, logBody.flushedAt), base: readBase(body, logBody.baseAt) };
}

export function writeVote(into: Uint8Array, at: number, vote: Vote): void {
  into.fill(0, at, at + voteBody.bytes);
  putU64(into, at + voteBody.termAt, vote.term);
  if (!vote.votedFor) return;
  into.set(vote.votedFor.diskId, at + voteBody.diskIdAt);
  putU32(into, at + voteBody.generationAt, vote.votedFor.generation);
}

export function readVote(body: Uint8Array, at = 0, view = viewOf(body)): Vote {
  const term = getU64(view, at + voteBody.termAt);
  const diskId = body.slice(at + voteBody.diskIdAt, at + voteBody.diskIdAt + 16);
  if (allZero(diskId)) return { term };
  const votedFor: Replica = { diskId, generation: view.getUint32(at + voteBody.generationAt, true) };
  return { term, votedFor };
}

function writePosition(into: Uint8Array, at: number, position: LogPosition): void {
  putU64(into, at + positionBody.indexAt, position.index);
  putU64(into, at + positionBody.offsetAt, position.offset);
  putU64(into, at + positionBody.timeAt, position.appendTimeMicros);
  putU64(into, at + positionBody.termAt, position.term);
  into.set(position.digest, at + positionBody.digestAt);
}

function readPosition(body: Uint8Array, at: number, view: DataView): LogPosition {
  return {
    index: getU64(view, at + positionBody.indexAt),
    offset: getU64(view, at + positionBody.offsetAt),
    appendTimeMicros: getU64(view, at + positionBody.timeAt),
    term: getU64(view, at + positionBody.termAt),
    digest: body.slice(at + positionBody.digestAt, at + positionBody.digestAt + digestBytes),
  };
}

/** Length of the body of a state record. */
export function stateBytes({ note, openTruncation }: Pick<GroupState, "note" | "openTruncation">): number {
  return openTruncation ? openTruncationAt(note.length) + segmentPositionBody.bytes : stateBody.bytes + note.length;
}

/** Byte offset of `openTruncation` within a state record. */
function openTruncationAt(noteLength: number): number {
  return roundUp(stateBody.noteAt + noteLength, 8);
}

export function writeState(into: Uint8Array, at: number, state: GroupState): void {
  into.fill(0, at, at + stateBytes(state));
  const flags = (state.hasFiles ? stateBody.placed : 0) | (state.openTruncation ? stateBody.openCut : 0);
  putU32(into, at + stateBody.flagsAt, flags);
  putU32(into, at + stateBody.generationAt, state.generation);
  writeVote(into, at + stateBody.voteAt, state.vote);
  writeFloor(into, at + stateBody.floorAt, state.floor);
  writeBase(into, at + stateBody.baseAt, state.base);
  writeSegmentPosition(into, at + stateBody.flushedAt, state.flushed);
  writePosition(into, at + stateBody.endAt, state.end);
  putU32(into, at + stateBody.noteBytesAt, state.note.length);
  into.set(state.note, at + stateBody.noteAt);
  if (state.openTruncation) writeSegmentPosition(into, at + openTruncationAt(state.note.length), state.openTruncation);
}

/** @throws {DataFolderError} The record has unknown flags, so a newer version wrote it. */
export function readState(body: Uint8Array): GroupState {
  const view = viewOf(body);
  const flags = view.getUint32(stateBody.flagsAt, true);
  if ((flags & ~(stateBody.placed | stateBody.openCut)) !== 0) {
    throw newerVersion(`A journal state record with the flags ${flags}`);
  }
  const noteBytes = view.getUint32(stateBody.noteBytesAt, true);
  return {
    vote: readVote(body, stateBody.voteAt, view),
    generation: view.getUint32(stateBody.generationAt, true),
    floor: readFloor(body, stateBody.floorAt, view),
    base: readBase(body, stateBody.baseAt, view),
    hasFiles: (flags & stateBody.placed) !== 0,
    openTruncation:
      (flags & stateBody.openCut) !== 0 ? readSegmentPosition(body, openTruncationAt(noteBytes), view) : undefined,
    flushed: readSegmentPosition(body, stateBody.flushedAt, view),
    end: readPosition(body, stateBody.endAt, view),
    note: body.slice(stateBody.noteAt, stateBody.noteAt + noteBytes),
  };
}

export function writeFloor(into: Uint8Array, at: number, floor: Floor): void {
  putU64(into, at + floorBody.termAt, floor.term);
  putU64(into, at + floorBody.indexAt, floor.index);
}

export function readFloor(body: Uint8Array, at = 0, view = viewOf(body)): Floor {
  const floor = { term: getU64(view, at + floorBody.termAt), index: getU64(view, at + floorBody.indexAt) };
  return floor.term === 0 && floor.index === 0 ? noFloor : floor;
}

/** Length of the body of a note record. */
export function noteBytes(note: Uint8Array): number {
  return noteBody.noteAt + note.length;
}

export function writeNote(into: Uint8Array, at: number, note: Uint8Array): void {
  putU32(into, at + noteBody.bytesAt, note.length);
  into.set(note, at + noteBody.noteAt);
}

export function readNote(body: Uint8Array): Uint8Array {
  const bytes = viewOf(body).getUint32(noteBody.bytesAt, true);
  return body.slice(noteBody.noteAt, noteBody.noteAt + bytes);
}
