/**
 * The expected contents of one group's log: every batch that was acknowledged or read, unchanged, and no batch that was
 * rejected or truncated.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import type { Hash } from "../../host/hash.ts";
import { digestFollows } from "../../log/format/batch-reader.ts";
import { checkpointPayload } from "../../log/format/batch-writer.ts";
import { digestBytes } from "../../log/format/format.ts";
import type { AppendedBatch, LogReadRequest, NewGroup } from "../../log/state/types.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { must } from "../common/must.ts";
import { GroupAppends, type Submission } from "./group-appends.ts";
import { GroupPromises } from "./group-promises.ts";
import { checkpointState, type Fold, foldIn, foldOver, noFold, sameFold } from "./state-fold.ts";

/** An in-flight truncation or replacement of a log. */
export type Change =
  | { readonly kind: "truncate suffix"; readonly index: number }
  | { readonly kind: "truncate prefix"; readonly checkpointIndex: number }
  | { readonly kind: "install"; readonly checkpoint: StoredBatch }
  | {
      readonly kind: "rebuild";
      readonly group: NewGroup;
      readonly checkpoint: StoredBatch;
      readonly generation: number;
    };

/** The stages of a group, from its creation to its removal. */
export type Stage = "making" | "made" | "rejected" | "removing" | "gone";

/** A durable batch that was read, and the state of the state machine after that batch. */
interface KnownBatch {
  readonly batch: StoredBatch;
  readonly after: Fold;
}

/** Bytes of a stored batch. */
export function storedBytes(batch: StoredBatch): number {
  return batch.header.length + batch.payload.length;
}

/** The model of one group. */
export class GroupModel {
  readonly group: number;
  readonly startOffset: number;
  readonly checkpointState: Uint8Array;
  readonly promises: GroupPromises;
  readonly appends: GroupAppends;
  /**
   * Whether this is a follower's log. If so, the commit index lags behind the end of the log, and batches above it may
   * be truncated.
   */
  readonly isFollower: boolean;
  stage: Stage = "making";
  /** A removal was requested, whether or not it succeeded. Concurrent reads may have failed because of it. */
  wasRemoved = false;
  /** Some of the log's files were corrupted on purpose. Reads must report that. */
  isCorrupted = false;
  /** The commit index that was passed to the log. */
  commit = 0;
  /** The replica generation: how many times the log was rebuilt. */
  generation = 0;
  /** The change in flight, perhaps interrupted by the end of the process. */
  change: Change | undefined;
  /** Incremented when a change begins or ends. A read can't be checked if this counter changed while it ran. */
  changes = 0;
  /** The highest term of any batch, truncated ones included. */
  termSeen = 0;
  /** The next batch must begin a term, because the log was replaced or its suffix was truncated. */
  mustBeginTerm = false;
  /** The *known* batches: the durable batches that were read, from index `base` on. They must stay in the log. */
  #known: KnownBatch[] = [];
  #base = 0;
  readonly #hash: Hash;
  /** The durable end may never be below this index. */
  #leastEnd = 0;
  /** State machine states computed from a checkpoint, by index. Each is checked once the batch before it is read. */
  readonly #expectedFolds = new Map<number, Fold>();

  constructor(
    group: number,
    options: {
      startOffset: number;
      checkpointState: Uint8Array;
      hash: Hash;
      isFollower: boolean;
      note: Uint8Array;
    },
  ) {
    this.group = group;
    this.startOffset = options.startOffset;
    this.checkpointState = options.checkpointState;
    this.isFollower = options.isFollower;
    this.promises = new GroupPromises(group, options.note);
    this.appends = new GroupAppends(group);
    this.#hash = options.hash;
  }

  /** Index of the first batch. */
  get base(): number {
    return this.#base;
  }

  /** Index after the last batch that was read. */
  get end(): number {
    return this.#base + this.#known.length;
  }

  /** Batches that are known, in order. */
  get batches(): readonly StoredBatch[] {
    return this.#known.map(({ batch }) => batch);
  }

  /** Number of known batches. */
  get count(): number {
    return this.#known.length;
  }

  /** The batch at an index, if it is known. */
  batchAt(index: number): StoredBatch | undefined {
    return this.#known[index - this.#base]?.batch;
  }

  /** The newest checkpoint that is known. */
  get lastCheckpoint(): StoredBatch | undefined {
    return this.#known.findLast(({ batch }) => batch.kind === BatchKind.checkpoint)?.batch;
  }

  /** The state before `index`, if all earlier batches are known. */
  foldBefore(index: number): Fold | undefined {
    return index === 0 ? noFold : this.#known[index - 1 - this.#base]?.after;
  }

  /**
   * Records the state before `index` as computed from a checkpoint. Replaying the whole log must give the same state.
   */
  expectFold(index: number, fold: Fold): void {
    const known = this.foldBefore(index);
    if (known) this.#checkFold(index, known, fold);
    else this.#expectedFolds.set(index, fold);
  }

  /** An append was acknowledged. */
  acknowledge(submission: Submission, appended: AppendedBatch): void {
    this.appends.acknowledge(submission, appended);
    this.#leastEnd = Math.max(this.#leastEnd, appended.index + 1);
    const seen = this.batchAt(appended.index);
    if (seen) this.appends.checkReceipt(seen);
  }

  /** The log reports this durable end. */
  endSeen(end: { index: number }): void {
    const { group } = this;
    must(
      end.index >= this.#leastEnd,
      `group ${group}: the log ends at ${end.index}, but was durable up to ${this.#leastEnd}`,
    );
    this.#leastEnd = end.index;
  }

  /** A change begins. */
  begin(change: Change): void {
    must(!this.change, `group ${this.group}: two changes at once`);
    if (change.kind === "rebuild") this.promises.begin({ note: change.group.note });
    this.change = change;
    this.changes += 1;
  }

  /** The change was rejected, or had no effect. */
  aborted(): void {
    if (this.change?.kind === "rebuild") this.promises.rejected();
    this.change = undefined;
    this.changes += 1;
  }

  /** The change is complete. */
  done(): void {
    const { change } = this;
    must(change !== undefined, `group ${this.group}: a change completed without having begun`);
    switch (change.kind) {
      case "truncate suffix":
        this.#truncateTo(change.index);
        break;
      case "truncate prefix":
        this.#known = this.#known.slice(change.checkpointIndex - this.#base);
        this.#base = change.checkpointIndex;
        break;
      case "install":
        this.#beginWith(change.checkpoint);
        break;
      case "rebuild":
        this.#beginWith(change.checkpoint);
        this.promises.done({ note: change.group.note });
        this.generation = change.generation;
        break;
    }
    this.change = undefined;
    this.changes += 1;
  }

  /** Adds the batches of a read that began at index `from`. Batches that are already known must be unchanged. */
  take(from: number, read: readonly StoredBatch[]): void {
    for (const [i, batch] of read.entries()) {
      must(batch.index === from + i, `group ${this.group}: read batch ${batch.index}, expected ${from + i}`);
      const known = this.batchAt(batch.index);
      if (known) this.#checkSame(known, batch);
      else this.#takeNew(batch);
    }
  }

  /** The expected result of a read, if all batches below `belowIndex` are known. */
  expectedRead({ from, belowIndex, maxBytes }: LogReadRequest): StoredBatch[] {
    const isRequested = (batch: StoredBatch) =>
      "index" in from
        ? batch.index >= from.index
        : batch.baseOffset >= from.offset || batch.baseOffset + batch.recordCount > from.offset;
    const expected: StoredBatch[] = [];
    let bytes = 0;
    for (const { batch } of this.#known) {
      if (batch.index >= belowIndex) break;
      if (!isRequested(batch)) continue;
      if (expected.length > 0 && bytes + storedBytes(batch) > maxBytes) break;
      expected.push(batch);
      bytes += storedBytes(batch);
    }
    return expected;
  }

  /** Checks the result of a read. */
  checkSameBatches(read: readonly StoredBatch[], expected: readonly StoredBatch[], what: string): void {
    const indexes = (batches: readonly StoredBatch[]) => batches.map(({ index }) => index).join(" ");
    must(
      read.length === expected.length,
      `group ${this.group}: ${what} returned ${indexes(read)}, expected ${indexes(expected)}`,
    );
    for (const [i, batch] of read.entries()) {
      const other = expected[i];
      if (other) this.#checkSame(other, batch);
    }
  }

  /** Truncated batches must never come back. */
  #truncateTo(end: number): void {
    const removed = this.#known.splice(Math.max(end - this.#base, 0));
    this.appends.truncateFrom(
      end,
      removed.map(({ batch }) => batch),
    );
    this.#expectedFolds.clear();
    this.#leastEnd = Math.min(this.#leastEnd, end);
    this.mustBeginTerm = true;
  }

  #beginWith(checkpoint: StoredBatch): void {
    this.#truncateTo(0);
    this.#base = checkpoint.index;
    this.termSeen = Math.max(this.termSeen, checkpoint.term);
    this.#known = [{ batch: checkpoint, after: foldIn(checkpoint.payload) }];
    this.#leastEnd = checkpoint.index + 1;
    this.commit = checkpoint.index + 1;
    this.isCorrupted = false;
  }

  #checkSame(known: StoredBatch, batch: StoredBatch): void {
    const same =
      known.index === batch.index && sameBytes(known.header, batch.header) && sameBytes(known.payload, batch.payload);
    must(same, `group ${this.group}: batch ${batch.index} has changed`);
  }

  #takeNew(batch: StoredBatch): void {
    const { group } = this;
    const before = this.#known.at(-1)?.batch;
    const name = `group ${group}: batch ${batch.index}`;
    must(batch.index === this.end, `${name} leaves a gap after ${this.end - 1}`);
    const offset = before ? before.baseOffset + before.recordCount : this.startOffset;
    must(batch.baseOffset === offset, `${name} is at offset ${batch.baseOffset}, not ${offset}`);
    must(batch.term >= (before?.term ?? 0), `${name} has a lower term than its predecessor`);
    must(batch.appendTimeMicros >= (before?.appendTimeMicros ?? 0), `${name} has an earlier time than its predecessor`);
    const digest = before?.digest ?? new Uint8Array(digestBytes);
    must(digestFollows(batch, digest, this.#hash), `${name} breaks the chain of digests`);
    const fold = this.foldBefore(batch.index);
    must(fold !== undefined, `${name} was read before its predecessor`);
    if (batch.kind === BatchKind.checkpoint) this.#checkCheckpoint(batch, before, fold);
    else this.appends.take(batch);
    const after = foldOver(fold, batch, this.#hash);
    this.#known.push({ batch: copyOf(batch), after });
    this.termSeen = Math.max(this.termSeen, batch.term);
    const expected = this.#expectedFolds.get(batch.index + 1);
    if (expected) this.#checkFold(batch.index + 1, after, expected);
    this.#leastEnd = Math.max(this.#leastEnd, batch.index + 1);
    this.appends.checkReceipt(batch);
  }

  #checkFold(index: number, known: Fold, worked: Fold): void {
    const [a, b] = [`${known.count} batches (${known.sum})`, `${worked.count} (${worked.sum})`];
    must(
      sameFold(known, worked),
      `group ${this.group}: the state before ${index} is ${a} by a full replay, but ${b} from the last checkpoint`,
    );
  }

  #checkCheckpoint(batch: StoredBatch, before: StoredBatch | undefined, fold: Fold): void {
    const state = before ? checkpointState(fold, this.group, batch.index) : this.checkpointState;
    const payload = checkpointPayload(before?.term ?? 0, before?.digest ?? new Uint8Array(digestBytes), state);
    must(sameBytes(batch.payload, payload), `group ${this.group}: checkpoint ${batch.index} has the wrong content`);
  }
}

function copyOf(batch: StoredBatch): StoredBatch {
  const header = batch.header.slice();
  return { ...batch, header, digest: batch.digest.slice(), payload: batch.payload.slice() };
}
