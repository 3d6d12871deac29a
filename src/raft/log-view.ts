/**
 * The part of its log that a replica keeps in memory: the starts of its terms, the voters, and the latest digests.
 * - `end` advances when a batch is appended, `durable` when it is synced.
 * - Each truncation or replacement starts a new `generation`. A sync that began in an earlier generation is ignored: it
 *   says nothing about the current batches.
 * @module
 */
import { assert, present } from "../base/assert.ts";
import { sameBytes } from "../base/bytes.ts";
import { type BatchInfo, endsBefore, type LogEnd, type PreviousBatch, type ReplicaId } from "./types.ts";

/** The first batch of a term. */
export interface TermStart {
  readonly term: number;
  readonly index: number;
}

/** A set of voters, in force from the batch at `index` on. */
export interface VoterSet {
  readonly index: number;
  readonly voters: readonly ReplicaId[];
}

/**
 * The other voters in a more recent log, which ends at `last`. They replace the sole voter of a log from an old disk
 * until it has caught up, so that its replica follows them instead of leading.
 */
export interface LaterVoters {
  readonly voters: readonly ReplicaId[];
  readonly last: LogEnd;
}

/** @param stored The voters according to the batches of `log`. */
export function votersInForce(
  stored: readonly ReplicaId[],
  log: { readonly last: LogEnd },
  later: LaterVoters | undefined,
): readonly ReplicaId[] {
  return later && stored.length === 1 && endsBefore(log.last, later.last) ? later.voters : stored;
}

/** The stored state of a log. */
export interface OpenedLog {
  /** The checkpoint with which the log begins, and the batch before it. */
  readonly base: { readonly index: number; readonly before: PreviousBatch };
  /** The terms from the base on. The first entry is the term of the base. */
  readonly terms: readonly TermStart[];
  /** The end of the log. All batches below it are durable. */
  readonly end: number;
  /** Digests of the batches from index `commit - 1` to the end of the log. */
  readonly digests: readonly Uint8Array[];
  /** The stored commit index. It is always above the base. */
  readonly commit: number;
  /** The set of voters in force at the commit index, and all later sets. */
  readonly voterSets: readonly VoterSet[];
  readonly laterVoters?: LaterVoters | undefined;
}

export class LogView {
  base: OpenedLog["base"];
  #terms: TermStart[];
  #sets: VoterSet[];
  readonly #later: LaterVoters | undefined;
  end: number;
  durable: number;
  commit: number;
  /** Upper bound on any commit index that this replica reported in an earlier run, before the log was opened. */
  reportedEnd: number;
  generation = 0;
  /** Digests from `#digestsFrom` to the end. Those before the last committed batch are dropped. */
  #digests: Uint8Array[];
  #digestsFrom: number;

  constructor({ base, terms, end, digests, commit, voterSets, laterVoters }: OpenedLog) {
    this.#later = laterVoters;
    this.base = base;
    this.#terms = [...terms];
    this.#sets = [...voterSets];
    this.end = end;
    this.durable = end;
    this.commit = commit;
    this.reportedEnd = end;
    this.#digests = [...digests];
    this.#digestsFrom = commit - 1;
    assert(
      commit <= end && commit > base.index,
      `the commit index is ${commit}, in a log from ${base.index} to ${end}`,
    );
    assert(digests.length === end - commit + 1, `there are ${digests.length} digests from ${commit - 1} to ${end}`);
  }

  get last(): LogEnd {
    return { term: this.#lastTerm.term, end: this.end };
  }

  /** The starts of the terms, from the base on. */
  get termStarts(): readonly TermStart[] {
    return this.#terms;
  }

  get before(): PreviousBatch {
    return { term: this.#lastTerm.term, digest: present(this.#digests.at(-1), "the last digest is known") };
  }

  /** The latest set of voters. It is in force even if it isn't committed. */
  get voters(): readonly ReplicaId[] {
    return votersInForce(this.storedVoters, this, this.#later);
  }

  /** Like `voters`, but ignores `LaterVoters`. */
  get storedVoters(): readonly ReplicaId[] {
    return present(this.#sets.at(-1), "a log has voters").voters;
  }

  /** The latest committed set of voters. */
  get committedVoters(): readonly ReplicaId[] {
    const set = this.#sets.findLast(({ index }) => index < this.commit) ?? this.#sets[0];
    return votersInForce(present(set, "a log has voters").voters, this, this.#later);
  }

  get votersAreCommitted(): boolean {
    return present(this.#sets.at(-1), "a log has voters").index < this.commit;
  }

  /**
   * Returns the term of a batch, or undefined if the log doesn't have it. Also works for the batch just before the
   * base.
   */
  termAt(index: number): number | undefined {
    if (index === this.base.index - 1) return this.base.before.term;
    if (index < this.base.index || index >= this.end) return undefined;
    return this.#terms.findLast((start) => start.index <= index)?.term;
  }

  /**
   * Whether this log's batch at `next - 1` matches `before`. For old batches only the terms are compared, because their
   * digests are no longer in memory. The follower still verifies the digest when it receives the next batch.
   */
  holds(next: number, before: PreviousBatch): boolean {
    if (this.termAt(next - 1) !== before.term) return false;
    const digest = next === this.base.index ? this.base.before.digest : this.#digests[next - 1 - this.#digestsFrom];
    return digest === undefined || sameBytes(digest, before.digest);
  }

  /** Whether this log's batch at `next - 1` has the same term as `before`, but a different digest. */
  contradicts(next: number, before: PreviousBatch): boolean {
    return this.termAt(next - 1) === before.term && !this.holds(next, before);
  }

  /** Returns the largest term that isn't above `term`, and its end. Undefined if all terms are above it. */
  endOfTermAtOrBelow(term: number): { readonly term: number; readonly end: number } | undefined {
    const at = this.#terms.findLastIndex((start) => start.term <= term);
    const found = this.#terms[at];
    return found && { term: found.term, end: this.#terms[at + 1]?.index ?? this.end };
  }

  append(batch: BatchInfo): void {
    // The messages are built only on failure, because this runs for every batch.
    if (batch.index !== this.end) assert(false, `batch ${batch.index} is appended at ${this.end}`);
    const { term } = this.#lastTerm;
    if (batch.term < term) assert(false, `batch ${batch.index} has term ${batch.term}, after term ${term}`);
    if (batch.term > term) this.#terms.push({ term: batch.term, index: batch.index });
    if (batch.voters) this.#sets.push({ index: batch.index, voters: batch.voters });
    this.#digests.push(batch.digest);
    this.end += 1;
  }

  /**
   * Records that batches below `end` are durable. Returns false if the log has been truncated since they were written.
   */
  synced(generation: number, end: number): boolean {
    // rule sync-of-this-generation: otherwise a sync from before a truncation would mark unsynced batches as durable
    if (generation !== this.generation) return false;
    this.durable = Math.max(this.durable, Math.min(end, this.end));
    return true;
  }

  /** Sets the commit index. All batches below it must be durable on this node. */
  commitTo(index: number): void {
    // rule committed-is-synced: otherwise a crash could erase batches that this replica has reported as committed
    if (!(index >= this.commit && index <= this.durable))
      assert(false, `the commit index moves from ${this.commit} to ${index}, and the durable end is ${this.durable}`);
    this.commit = index;
    while (this.#sets.length > 1 && present(this.#sets[1], "a second set").index < index) this.#sets.shift();
    const obsolete = index - 1 - this.#digestsFrom;
    // rule keep-newest-digests: drop old digests in bulk, because `splice()` moves the whole array
    if (obsolete >= 64 || index === this.end) {
      this.#digests.splice(0, obsolete);
      this.#digestsFrom += obsolete;
    }
  }

  /** Removes the batches from `index` on. */
  truncate(index: number): void {
    // rule truncate-above-commit: clients may have seen the committed batches, so these must never be removed
    assert(
      index > this.base.index && index >= this.commit,
      `the log is truncated to ${index}, and the commit index is ${this.commit}`,
    );
    this.end = index;
    this.durable = Math.min(this.durable, index);
    this.reportedEnd = Math.min(this.reportedEnd, index);
    this.generation += 1;
    this.#terms = this.#terms.filter((start) => start.index < index);
    // rule truncation-restores-voters: otherwise a change of voters would stay in force after its batch was truncated
    this.#sets = this.#sets.filter((set) => set.index < index);
    this.#digests.length = index - this.#digestsFrom;
  }

  /** Replaces the digests from `from` to the end after a repair. */
  repaired(from: number, digests: readonly Uint8Array[]): void {
    assert(
      from + digests.length === this.end,
      `a repair has digests from ${from} to ${from + digests.length}, and the log ends at ${this.end}`,
    );
    const first = Math.max(from, this.#digestsFrom);
    this.#digests.splice(first - this.#digestsFrom, this.end - first, ...digests.slice(first - from));
  }

  /** Replaces the log with a committed checkpoint. */
  restart(checkpoint: BatchInfo): void {
    const { index, term, digest } = checkpoint;
    this.base = { index, before: present(checkpoint.before, "a checkpoint names the batch before it") };
    this.#terms = [{ term, index }];
    this.#sets = [{ index, voters: present(checkpoint.voters, "a checkpoint has voters") }];
    this.#digests = [digest];
    this.#digestsFrom = index;
    this.end = index + 1;
    this.durable = 0;
    this.commit = index + 1;
    this.reportedEnd = index + 1;
    this.generation += 1;
  }

  /** Trims the log up to a committed checkpoint. */
  moveBase(index: number, before: PreviousBatch): void {
    if (index <= this.base.index) return;
    // rule base-below-commit: an uncommitted checkpoint may still be truncated, which would leave the log with no base
    assert(index < this.commit, `the base moves to ${index}, and the commit index is ${this.commit}`);
    const term = present(this.termAt(index), "the base has a term");
    this.base = { index, before };
    this.#terms = [{ term, index }, ...this.#terms.filter((start) => start.index > index && start.term > term)];
  }

  get #lastTerm(): TermStart {
    return present(this.#terms.at(-1), "a log has a term");
  }
}
