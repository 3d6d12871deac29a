/**
 * Assigns positions to the batches of a log. A new batch gets the next index and offset. A batch from the leader
 * already has its position, which must be the next one.
 * @module
 */

import { assert } from "../../base/assert.ts";
import type { StoredBatch } from "../../model/batch.ts";
import { writeBatchHeader } from "../format/batch-writer.ts";
import { batchHeader, digestBytes, RecordKind, voteBody } from "../format/format.ts";
import type { FrameBuilder } from "../format/frame-writer.ts";
import { BatchRejectedError, type VerifiedBatch } from "../format/stored-batch.ts";
import { noteBytes, writeNote, writeVote } from "../state/group-state.ts";
import type { LogState } from "../state/log-state.ts";
import type { LogPosition } from "../state/types.ts";
import type { LogContext } from "./context.ts";
import type { PendingAppend } from "./queued-appends.ts";
import type { Rolling } from "./rolling.ts";

/** The buffers that hold a batch while it is written. `whole` is set if header and payload are contiguous. */
interface BatchBytes {
  readonly header: Uint8Array;
  readonly payload: Uint8Array;
  readonly whole?: Uint8Array;
}

/** Assigns the positions of one log. */
export class PositionAssigner {
  readonly #state: LogState;
  readonly #context: LogContext;
  readonly #rolling: Rolling;

  constructor(state: LogState, context: LogContext, rolling: Rolling) {
    this.#state = state;
    this.#context = context;
    this.#rolling = rolling;
  }

  /** Returns the error if the batch may not be appended at the next position; `undefined` if it may. */
  errorOf({ batch, stored, made }: PendingAppend): Error | undefined {
    const { assigned, machine } = this.#state;
    if (stored) return this.mismatch(stored, assigned);
    return made ? undefined : machine.admit(batch, assigned);
  }

  /** The error if a replicated batch doesn't continue a log that ends at `end`. */
  mismatch(stored: VerifiedBatch, end: LogPosition): BatchRejectedError | undefined {
    // rule stored-batch-fits-end: a batch stored after the wrong predecessor would make the replicas diverge
    if (stored.fits(end)) return undefined;
    const { index } = stored.batch;
    const why =
      end.index === index
        ? "it follows a different batch than the last one in this log"
        : `the log ends at ${end.index}`;
    return new BatchRejectedError(this.#state.group, { index, why });
  }

  /** Whether a frame (one journal write) has space for the batch, and any vote or note (voter list) saved with it. */
  fits(pending: PendingAppend, frame: FrameBuilder): boolean {
    if (!pending.journaled) return frame.fits(pending.bytes);
    const vote = pending.batch.begins || this.#hasFirstVote(pending) ? [voteBody.bytes] : [];
    const note = this.#noteOf(pending);
    return frame.fits(...vote, pending.bytes, ...(note ? [noteBytes(note)] : []));
  }

  /** Assigns the next position, and adds the batch to a frame. */
  assignInFrame(pending: PendingAppend, frame: FrameBuilder): void {
    const { batch, bytes, stored } = pending;
    const { group, logNumber } = this.#state;
    if (batch.begins) {
      writeVote(frame.bytes, frame.add(RecordKind.vote, group, logNumber, voteBody.bytes), batch.begins);
    }
    const at = frame.add(pending.made ? RecordKind.made : RecordKind.batch, group, logNumber, bytes);
    pending.ringPosition = this.#context.journal.ringPosition(at);
    const whole = frame.bytes.subarray(at, at + bytes);
    whole.set(batch.payload, batchHeader.bytes);
    const header = whole.subarray(0, batchHeader.bytes);
    if (stored) header.set(stored.batch.header);
    this.#assign(pending, { header, payload: whole.subarray(batchHeader.bytes), whole });
    const note = this.#noteOf(pending);
    if (note) writeNote(frame.bytes, frame.add(RecordKind.note, group, logNumber, noteBytes(note)), note);
    // rule first-vote-with-creation: after a restart, the replica could otherwise vote again in term 1
    if (this.#hasFirstVote(pending)) {
      writeVote(frame.bytes, frame.add(RecordKind.vote, group, logNumber, voteBody.bytes), this.#state.vote);
    }
  }

  /** Whether this is batch 0 of a group that is created with a vote. */
  #hasFirstVote({ made }: PendingAppend): boolean {
    return made !== undefined && this.#state.vote.term > 0;
  }

  /**
   * Assigns the next position, and returns header and payload for a write that bypasses the journal. The payload is not
   * copied.
   */
  assignForSegment(pending: PendingAppend): readonly [header: Uint8Array, payload: Uint8Array] {
    const { payload } = pending.batch;
    const header = pending.stored?.batch.header ?? new Uint8Array(batchHeader.bytes);
    this.#assign(pending, { header, payload });
    return [header, payload];
  }

  #noteOf({ made, batch }: PendingAppend): Uint8Array | undefined {
    return made ? this.#state.note : batch.note;
  }

  #assign(pending: PendingAppend, bytes: BatchBytes): void {
    const { batch, stored } = pending;
    const state = this.#state;
    const positioned = stored ? stored.batch : this.#writeHeader(pending, bytes);
    const { index, baseOffset, recordCount, appendTimeMicros, term } = positioned;
    const nextOffset = baseOffset + recordCount;
    const digest = stored ? stored.end.digest : positioned.digest;
    state.assigned = stored?.end ?? { index: index + 1, offset: nextOffset, appendTimeMicros, term, digest };
    pending.appended = { index, baseOffset, nextOffset, appendTimeMicros, term, digest };
    pending.positioned = positioned;
    batch.trace?.writing(state.group, pending.appended);
    this.#rolling.assigned(positioned, pending.bytes);
    state.machine.apply(positioned, batch.payload, !stored && !pending.made);
  }

  /** Writes the header of a new batch with its position, append time and digest. */
  #writeHeader({ batch, made }: PendingAppend, { header, payload, whole }: BatchBytes): StoredBatch {
    const { clock, hash } = this.#context;
    const { group, assigned } = this.#state;
    // Append times never decrease, even if the clock is set back.
    const nowMicros = made?.appendTimeMicros ?? clock.nowMicros();
    const appendTimeMicros = Math.max(nowMicros, assigned.appendTimeMicros);
    const term = batch.begins?.term ?? assigned.term;
    if (term < assigned.term)
      assert(false, `group ${group} begins term ${term}, below its current term ${assigned.term}`);
    const { index, offset: baseOffset } = assigned;
    const { kind, flags, recordCount, producer } = batch;
    const fields = {
      kind,
      codec: 0,
      flags,
      payloadBytes: payload.length,
      group,
      index,
      baseOffset,
      recordCount,
      term,
      appendTimeMicros,
      producer,
      digest: assigned.digest,
      header,
      payload: batch.payload,
    };
    writeBatchHeader(header, payload, fields, assigned.digest, hash, whole);
    fields.digest = header.slice(batchHeader.digestAt, batchHeader.digestAt + digestBytes);
    return fields;
  }
}
