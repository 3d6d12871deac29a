/**
 * A tail's position in one stream. It decides when the stream's history must be checked (`history.ts`), but reads nothing.
 * @module
 */

import { type Branch, branchedMicros } from "../../../model/branch.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { type CheckedPosition, noDigest } from "../history.ts";

export class TailPosition {
  nextOffset: number;
  /** Control batches have no offset, so the tail also tracks the index of the next batch to send. */
  nextIndex: number | undefined;
  /** The digest of `nextOffset`. Undefined if the client didn't ask for digests: no check is made then. */
  digest: Uint8Array | undefined;
  /**
   * The outcome of the latest check.
   * - `deferred`: the check must be repeated before a record or the close is sent.
   * - `unknown`: the reader continues without a check.
   */
  lastCheck: "verified" | "deferred" | "unknown" | undefined;
  /** The term and the index of the last batch that was sent or checked. */
  #lastTerm: number | undefined;
  #lastIndex: number | undefined;
  /** The time of the newest branch that the position has been compared with. */
  #branchedMicros: number;

  constructor(offset: number, digest: Uint8Array | undefined, branches: readonly Branch[]) {
    this.nextOffset = offset;
    this.digest = digest;
    this.#branchedMicros = branchedMicros(branches);
  }

  /** Whether a recovery may have happened before these batches. It always adds control batches in a new term. */
  needsCheck(slices: readonly BatchSlice[], branches: readonly Branch[]): boolean {
    if (branchedMicros(branches) !== this.#branchedMicros) return true;
    const first = slices[0]?.batch;
    if (first === undefined || !this.digest?.length) return false;
    return this.lastCheck === "deferred" || first.term !== this.#lastTerm || first.index - 1 !== this.#lastIndex;
  }

  /** Returns a new branch that has removed records before the position. Needs no digest, so it covers every reader. */
  compareBranches(branches: readonly Branch[]): Branch | undefined {
    const lost = branches.find(({ offset, micros }) => micros > this.#branchedMicros && offset < this.nextOffset);
    if (lost === undefined) this.#branchedMicros = branchedMicros(branches);
    return lost;
  }

  /** Takes the outcome of a check. @param skippedArchive The check has not waited for the archive. */
  checked({ digest, batch, unchecked }: CheckedPosition, skippedArchive: boolean): void {
    if (!unchecked) this.lastCheck = "verified";
    else this.lastCheck = skippedArchive && digest.length > 0 ? "deferred" : "unknown";
    this.digest = digest;
    this.#lastTerm = batch?.term;
    this.#lastIndex = batch?.index;
  }

  /** Moves past these batches. The caller updates `digest`, so that a read of many frames copies it only once. */
  advance(slices: readonly BatchSlice[]): void {
    for (const { batch, skip, take } of slices) {
      if (take > 0) this.nextOffset = batch.baseOffset + skip + take;
      this.nextIndex = batch.index + 1;
      this.#lastTerm = batch.term;
      this.#lastIndex = batch.index;
    }
  }

  /** Moves past trimmed records. */
  skipTo(logStart: number): void {
    this.nextOffset = logStart;
    this.nextIndex = undefined;
    this.digest &&= noDigest;
  }
}
