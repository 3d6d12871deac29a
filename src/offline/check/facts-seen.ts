import { type ArchiveList, endOf } from "../../model/archive-list.ts";
import { BatchKind, closeReasonOf, type StoredBatch } from "../../model/batch.ts";
import type { SnapshotPointer } from "../../model/snapshot.ts";
import { checkpointPrefixBytes, decodeCheckpoint } from "../../wire/checkpoint.ts";
import { controlKindOf, factsIn, type StreamFacts } from "../../wire/control-kinds.ts";

/** Replays the control batches of one log by the rules of a node. */
export class FactsSeen {
  /** Undefined before the first checkpoint. */
  facts: StreamFacts | undefined;
  isClosed = false;
  #baseOffset: number | undefined;

  /** The batches must be visited in order. Throws if a payload can't be decoded. */
  visit(batch: StoredBatch): void {
    const { kind, payload } = batch;
    this.#baseOffset ??= batch.baseOffset;
    const state = kind === BatchKind.checkpoint ? decodeCheckpoint(payload.subarray(checkpointPrefixBytes)) : undefined;
    if (state) this.facts = factsIn(state);
    else this.facts &&= controlKindOf(kind)?.apply?.(this.facts, payload, batch) ?? this.facts;
    if (state?.closeReason ?? closeReasonOf(batch)) this.isClosed = true;
  }

  /** Undefined if the stream was never archived. */
  get list(): ArchiveList | undefined {
    return this.facts?.archive;
  }

  /** Without an archive, a log that has lost its first segments starts at its base. */
  get snapshot(): SnapshotPointer | undefined {
    const snapshot = this.facts?.snapshot;
    return snapshot && (this.list !== undefined || snapshot.offset > (this.#baseOffset ?? 0)) ? snapshot : undefined;
  }

  /** For the report of a loss. */
  get keptSnapshotText(): string {
    return this.snapshot ? `the snapshot at offset ${this.snapshot.offset} is kept` : "no snapshot is kept";
  }

  get logStart(): number {
    return this.facts?.logStart ?? 0;
  }

  /** Whether the list has all records below this offset that are not trimmed, and at least one. */
  reaches(offset: number): boolean {
    return (this.offsets?.endOffset ?? -1) >= offset;
  }

  /** The offsets of the archived records that are not trimmed. Undefined if there are none. */
  get offsets(): { readonly firstOffset: number; readonly endOffset: number } | undefined {
    if (this.list?.first === undefined) return undefined;
    const [firstOffset, endOffset] = [Math.max(this.logStart, this.list.first.offset), endOf(this.list).offset];
    return firstOffset < endOffset ? { firstOffset, endOffset } : undefined;
  }
}
