import { batchHeaderBytes, type StoredBatch } from "../../model/batch.ts";
import type { VerifiedBatch } from "../format/stored-batch.ts";
import type { AppendedBatch, LogPosition, Proposal } from "../state/types.ts";

const ignore = () => {};

/** An append that is queued or being written. */
export class PendingAppend {
  readonly batch: Proposal;
  /** Set for a batch from the leader. Such a batch already has a position, and its header is copied. */
  readonly stored: VerifiedBatch | undefined;
  /** Set for batch 0, which creates the group. All replicas give it the same append time. */
  readonly made: { readonly appendTimeMicros: number } | undefined;
  readonly bytes: number;
  /** The batch must go through the journal however large the write is, because other journal records accompany it. */
  readonly journaled: boolean;
  /**
   * Whether this is a checkpoint that the log added itself. Such a checkpoint is valid for one position only, and no
   * caller waits for it.
   */
  isDueCheckpoint = false;
  resolve: (appended: AppendedBatch) => void = ignore;
  reject: (error: Error) => void = ignore;
  /** The result, once the position is assigned. */
  appended: AppendedBatch | undefined = undefined;
  /** The batch as it is stored, once it has a position. */
  positioned: StoredBatch | undefined;
  /** Position of the batch in the journal. */
  ringPosition = 0;

  constructor(batch: Proposal, stored?: VerifiedBatch, made?: PendingAppend["made"]) {
    this.batch = batch;
    this.stored = stored;
    this.made = made;
    this.bytes = batchHeaderBytes + batch.payload.length;
    this.journaled = made !== undefined || batch.begins !== undefined || batch.note !== undefined;
    this.positioned = stored?.batch;
  }
}

/** An append of a replicated batch, whose position is known. */
type PositionedAppend = PendingAppend & { readonly stored: VerifiedBatch };

/** The appends of a log that are not being written yet, in the order of the calls. */
export class QueuedAppends {
  #waiting: PendingAppend[] = [];
  #bytes = 0;
  /**
   * Number of appends at the front of the queue whose positions are known. These are the replicated batches before the
   * first locally proposed one.
   */
  #positioned = 0;

  get isEmpty(): boolean {
    return this.#waiting.length === 0;
  }

  get bytes(): number {
    return this.#bytes;
  }

  get first(): PendingAppend | undefined {
    return this.#waiting[0];
  }

  /** Whether the positions of all queued appends are known. */
  get allPositioned(): boolean {
    return this.#positioned === this.#waiting.length;
  }

  /** End of the appends with known positions; `undefined` if there are none. */
  get end(): LogPosition | undefined {
    return this.#waiting[this.#positioned - 1]?.stored?.end;
  }

  /** The appends with known positions. */
  positioned(): readonly PendingAppend[] {
    return this.#waiting.slice(0, this.#positioned);
  }

  add(pending: PendingAppend): void {
    if (pending.stored && this.allPositioned) this.#positioned += 1;
    this.#waiting.push(pending);
    this.#bytes += pending.bytes;
  }

  /**
   * Puts an automatic checkpoint (see `isDueCheckpoint`) at the front of the queue. The positions of the other queued
   * appends are then unknown.
   */
  putFirst(pending: PendingAppend): void {
    pending.isDueCheckpoint = true;
    this.#waiting.unshift(pending);
    this.#bytes += pending.bytes;
    this.#positioned = 0;
  }

  takeFirst(first: PendingAppend): PendingAppend {
    this.#waiting.shift();
    this.#bytes -= first.bytes;
    this.#positioned = Math.max(this.#positioned - 1, 0);
    return first;
  }

  /** Removes and returns the automatic checkpoint, if one is queued. It is always first. */
  takeDueCheckpoint(): PendingAppend | undefined {
    const { first } = this;
    return first?.isDueCheckpoint ? this.takeFirst(first) : undefined;
  }

  /** Removes and returns the replicated batches from `fromIndex` on. */
  takeStored(fromIndex: number): PositionedAppend[] {
    const isTaken = (pending: PendingAppend) => isPositioned(pending) && pending.stored.batch.index >= fromIndex;
    const stored = this.#waiting.filter(isPositioned).filter(isTaken);
    this.#waiting = this.#waiting.filter((pending) => !isTaken(pending));
    for (const { bytes } of stored) this.#bytes -= bytes;
    const others = this.#waiting.findIndex((pending) => !isPositioned(pending));
    this.#positioned = others < 0 ? this.#waiting.length : others;
    return stored;
  }

  takeAll(): PendingAppend[] {
    const all = this.#waiting;
    this.#waiting = [];
    this.#bytes = 0;
    this.#positioned = 0;
    return all;
  }
}

function isPositioned(pending: PendingAppend): pending is PositionedAppend {
  return pending.stored !== undefined;
}
