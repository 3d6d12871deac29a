/**
 * The state machine of simulated logs: the number of batches before an index, and a running checksum of them. This
 * state is called a fold. Each checkpoint contains a fold, which can be checked against the preceding batches.
 * @module
 */

import { putU32, viewOf } from "../../base/bytes.ts";
import type { Hash } from "../../host/hash.ts";
import { checkpointPrefixBytes } from "../../log/format/format.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";

/** The state of a log before an index. */
export interface Fold {
  readonly count: number;
  readonly sum: number;
}

export const noFold: Fold = { count: 0, sum: 0 };

/** The state after one more batch with this payload. */
function foldOn({ count, sum }: Fold, payload: Uint8Array, hash: Hash): Fold {
  return { count: count + 1, sum: hash.crc32(payload, sum) };
}

/** The state after a batch of any kind. Checkpoints don't change it. */
export function foldOver(fold: Fold, batch: StoredBatch, hash: Hash): Fold {
  return batch.kind === BatchKind.checkpoint ? fold : foldOn(fold, batch.payload, hash);
}

const foldBytes = 8;

/** Serializes the state for a checkpoint: the fold, then filler bytes that depend on the group and the index. */
export function checkpointState(fold: Fold, group: number, index: number): Uint8Array {
  const state = new Uint8Array(foldBytes + ((group * 131 + index * 977) % 1500));
  state.fill((group + index) & 0xff);
  putU32(state, 0, fold.count);
  putU32(state, 4, fold.sum);
  return state;
}

/** The state that a checkpoint's payload holds. */
export function foldIn(payload: Uint8Array): Fold {
  const view = viewOf(payload);
  return {
    count: view.getUint32(checkpointPrefixBytes, true),
    sum: view.getUint32(checkpointPrefixBytes + 4, true),
  };
}

export function sameFold(a: Fold, b: Fold): boolean {
  return a.count === b.count && a.sum === b.sum;
}

/** Tracks the state at the end of a log while batches are appended. */
export class FoldTracker {
  readonly #hash: Hash;
  readonly #known: (index: number) => Fold | undefined;
  /** The state after each appended batch, in order. */
  #folds: { index: number; fold: Fold }[] = [];

  /**
   * @param known Returns the state before an index that precedes all tracked batches. This is needed after a
   *   truncation, for example.
   */
  constructor(hash: Hash, known: (index: number) => Fold | undefined) {
    this.#hash = hash;
    this.#known = known;
  }

  /** Sets the state before `index`, and forgets all states that were tracked so far. */
  begin(index: number, fold: Fold): void {
    this.#folds = [{ index: index - 1, fold }];
  }

  /**
   * Records that a batch was assigned `index`. Any batches tracked earlier at or above `index` were rejected or
   * truncated.
   */
  appended(index: number, payload: Uint8Array): void {
    const before = this.before(index);
    if (before) this.#folds.push({ index, fold: foldOn(before, payload, this.#hash) });
  }

  /** The state before `index`. Undefined if it is unknown. */
  before(index: number): Fold | undefined {
    while ((this.#folds.at(-1)?.index ?? -1) >= index) this.#folds.pop();
    const last = this.#folds.at(-1)?.fold;
    const known = last ?? this.#known(index);
    if (!last && known) this.#folds.push({ index: index - 1, fold: known });
    return known;
  }
}
