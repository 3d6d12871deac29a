import { batchHeaderBytes, type StoredBatch } from "../base/batch.ts";
import type { VerifiedBatch } from "./stored-batch.ts";
import type { AppendedBatch, Proposal, StoredAppendOptions } from "./types.ts";

/** An append as the caller requested it. */
export interface RequestedAppend {
  readonly batch: Proposal;
  /** Set for a batch from the leader. Such a batch already has a position, and its header is copied. */
  readonly stored: VerifiedBatch | undefined;
  readonly bytes: number;
  /** The batch must go through the journal whatever the size of the write, because other records accompany it. */
  readonly journaled: boolean;
  /** Set for batch 0, which creates the group. All replicas give it the same append time. */
  readonly made: { readonly appendTimeMicros: number } | undefined;
  /** A checkpoint that the log added itself. It is valid for one position only. */
  readonly isDueCheckpoint: boolean;
}

/** An append that is queued or being written. */
export class PendingAppend implements RequestedAppend {
  readonly batch: Proposal;
  readonly stored: VerifiedBatch | undefined;
  readonly bytes: number;
  readonly journaled: boolean;
  readonly made: RequestedAppend["made"];
  readonly isDueCheckpoint: boolean;
  readonly resolve: (appended: AppendedBatch) => void;
  readonly reject: (error: Error) => void;
  /** The result, once the position is assigned. */
  appended: AppendedBatch | undefined = undefined;
  /** The batch as it is stored, once it has a position. */
  positioned: StoredBatch | undefined;
  /** Position of the batch in the journal. */
  ringPosition = 0;

  constructor(requested: RequestedAppend, resolve: PendingAppend["resolve"], reject: PendingAppend["reject"]) {
    this.batch = requested.batch;
    this.stored = requested.stored;
    this.positioned = requested.stored?.batch;
    this.bytes = requested.bytes;
    this.journaled = requested.journaled;
    this.made = requested.made;
    this.isDueCheckpoint = requested.isDueCheckpoint;
    this.resolve = resolve;
    this.reject = reject;
  }
}

/** An append of a replicated batch, whose position is known. */
export type PositionedAppend = PendingAppend & { readonly stored: VerifiedBatch };

/** A new batch, on the leader or a standalone node. */
export function proposedAppend(batch: Proposal, made?: RequestedAppend["made"]): RequestedAppend {
  const bytes = batchHeaderBytes + batch.payload.length;
  const journaled = made !== undefined || batch.begins !== undefined || batch.note !== undefined;
  return { batch, stored: undefined, bytes, journaled, made, isDueCheckpoint: false };
}

/** A batch from the leader, on a follower. */
export function replicatedAppend(stored: VerifiedBatch, { note, trace }: StoredAppendOptions): RequestedAppend {
  const { kind, payload, recordCount } = stored.batch;
  const batch: Proposal = { kind, payload, recordCount, trace, ...(note ? { note } : {}) };
  const bytes = batchHeaderBytes + payload.length;
  return { batch, stored, bytes, journaled: note !== undefined, made: undefined, isDueCheckpoint: false };
}
