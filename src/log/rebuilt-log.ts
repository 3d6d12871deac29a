/**
 * Rebuilds a replica whose log was lost on this disk. It gets an empty log with a new batch 0, and the next generation
 * (`life`). Term, vote and floor are kept, because the old replica may have reported them to others.
 * @module
 */
import { assert } from "../base/assert.ts";
import { BatchKind } from "../base/batch.ts";
import { putU32 } from "../base/bytes.ts";
import type { NoRoomError } from "../base/disk-errors.ts";
import type { Hash } from "../host/hash.ts";
import { checkpointPayload, writeBatchHeader } from "./batch-writer.ts";
import { batchHeader, digestBytes, floorBody, lifeBody, noteMaxBytes, RecordKind, voteBody } from "./format.ts";
import type { FrameBuilder } from "./frame-writer.ts";
import { logBeginning, noteBytes, writeFloor, writeNote, writeVote } from "./group-state.ts";
import type { Contributor, Journal } from "./journal.ts";
import { type LogState, logStateOf } from "./log-state.ts";
import type { LogPosition, NewGroup } from "./types.ts";
import { UnflushedBatches } from "./unflushed.ts";

/** Writes the records of a rebuilt log in one frame, so that recovery finds all or none of them. */
export class RebuiltLog implements Contributor {
  readonly urgent = true;
  readonly repeats = true;
  readonly #old: LogState;
  readonly #logNumber: number;
  readonly #life: number;
  readonly #group: NewGroup;
  readonly #journal: Journal;
  readonly #settle: { created(state: LogState): void; rejected(error: NoRoomError): void };
  readonly #batch0: Uint8Array;
  readonly #end: LogPosition;
  #ringPosition = 0;

  /**
   * @param old The lost log.
   * @param settle `created` is called as soon as the new log is durable, before the next snapshot.
   */
  constructor(
    old: LogState,
    group: NewGroup,
    on: { journal: Journal; hash: Hash },
    settle: { created(state: LogState): void; rejected(error: NoRoomError): void },
  ) {
    assert(group.note.length <= noteMaxBytes, `the note of group ${group.group} is too long`);
    this.#old = old;
    // The lost log's files and journal records must not be mistaken for this log's. One number is skipped, because an
    // interrupted or rejected installation may have left files under it.
    // rule new-log-number
    this.#logNumber = old.logNumber + 2;
    // rule new-replica-generation
    this.#life = old.life + 1;
    this.#group = group;
    this.#journal = on.journal;
    this.#settle = settle;
    [this.#batch0, this.#end] = firstBatch(group, on.hash);
  }

  contribute(frame: FrameBuilder): boolean {
    const { group, note } = this.#group;
    const { vote, floor } = this.#old;
    const bodies = [this.#batch0.length, lifeBody.bytes, voteBody.bytes, floorBody.bytes, noteBytes(note)];
    if (!frame.fits(...bodies)) return false;
    const add = (kind: RecordKind, bytes: number) => frame.add(kind, group, this.#logNumber, bytes);
    const at = add(RecordKind.made, this.#batch0.length);
    frame.bytes.set(this.#batch0, at);
    this.#ringPosition = this.#journal.ringPosition(at);
    const lifeAt = add(RecordKind.life, lifeBody.bytes);
    frame.bytes.fill(0, lifeAt, lifeAt + lifeBody.bytes);
    putU32(frame.bytes, lifeAt + lifeBody.lifeAt, this.#life);
    writeVote(frame.bytes, add(RecordKind.vote, voteBody.bytes), vote);
    writeFloor(frame.bytes, add(RecordKind.floor, floorBody.bytes), floor);
    writeNote(frame.bytes, add(RecordKind.note, noteBytes(note)), note);
    return true;
  }

  written(): void {
    const { group, startOffset, note } = this.#group;
    const { vote, floor } = this.#old;
    const start = logBeginning(startOffset);
    const flushed = { end: start, segment: 0, position: 0, commitIndex: 0 };
    const base = { index: 0, offset: startOffset };
    const unflushed = new UnflushedBatches(0);
    const groupState = { vote, life: this.#life, floor, base, hasFiles: false, flushed, end: this.#end, note };
    const state = logStateOf(group, this.#logNumber, { ...groupState, openTruncation: undefined }, unflushed);
    const { appendTimeMicros } = this.#end;
    const [ringPosition, bytes] = [this.#ringPosition, this.#batch0.length];
    unflushed.push({ ringPosition, bytes, baseOffset: startOffset, appendTimeMicros, kind: BatchKind.checkpoint });
    state.durable = this.#end;
    state.assigned = this.#end;
    this.#settle.created(state);
  }

  rejected(error: NoRoomError): void {
    this.#settle.rejected(error);
  }
}

/** Batch 0 of a group, header included, and the end of the log after it. */
function firstBatch(
  { group, checkpointState, startOffset, appendTimeMicros }: NewGroup,
  hash: Hash,
): [bytes: Uint8Array, end: LogPosition] {
  const { digest: before } = logBeginning(startOffset);
  const payload = checkpointPayload(0, before, checkpointState);
  const bytes = new Uint8Array(batchHeader.bytes + payload.length);
  bytes.set(payload, batchHeader.bytes);
  const place = { index: 0, baseOffset: startOffset, recordCount: 0, term: 0, appendTimeMicros };
  writeBatchHeader(bytes, payload, { kind: BatchKind.checkpoint, group, ...place }, before, hash);
  const digest = bytes.slice(batchHeader.digestAt, batchHeader.digestAt + digestBytes);
  return [bytes, { index: 1, offset: startOffset, appendTimeMicros, term: 0, digest }];
}
