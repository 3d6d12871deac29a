/**
 * The size of each stream under a quota, in a row of about 14 bytes. No log is read or woken for it.
 *
 * Each copy of a stream reports its size, and one report counts: that of the latest leader, or else of the longest log.
 * @module
 */
import { NumberRows } from "../../base/number-rows.ts";

/** The part of `CopyFacts` that quotas use. */
export interface Copy {
  readonly commit: { readonly index: number };
  readonly storedBytes: number;
  readonly leadingTerm: number | undefined;
}

/** The size of one copy. `bytes` and `endIndex` include the appends that are admitted, but not yet committed. */
export interface SizeReport {
  readonly id: number;
  readonly bytes: number;
  readonly endIndex: number;
  readonly commitIndex: number;
  /** 0 unless the node leads the stream. */
  readonly leadingTerm: number;
}

/** Other nodes are numbered from 1. */
const thisNode = 0;

export class StreamSize {
  readonly id: number;
  /** False until the stream is part of an account. */
  isCounted = false;
  // The report that counts, and its node.
  bytes = 0;
  endIndex = 0;
  node = thisNode;
  /** A copy that ends below this index is partial. */
  minEndIndex = 0;
  /** A leader of an earlier term is deposed. */
  term = 1;
  // This node's copy at its last `measure`, without and with the pending appends.
  storedBytes = 0;
  commitIndex = 0;
  ownBytes = 0;
  ownEndIndex = 0;
  pendingBytes = 0;
  pendingAppends = 0;

  constructor(id: number) {
    this.id = id;
  }

  /** Takes the size of this node's copy. Returns whether it has changed. */
  measure(copy: Copy | undefined, addedBytes = 0): boolean {
    const commitBefore = this.commitIndex;
    // A stream that has moved away keeps its size.
    this.storedBytes = copy?.storedBytes ?? this.storedBytes;
    this.commitIndex = copy?.commit.index ?? this.commitIndex;
    const { storedBytes } = this;
    // The log has any part of the pending appends.
    const bytes = Math.min(Math.max(this.ownBytes + addedBytes, storedBytes), storedBytes + this.pendingBytes);
    const endIndex = this.commitIndex + this.pendingAppends;
    if (bytes === this.ownBytes && endIndex === this.ownEndIndex && this.commitIndex === commitBefore) return false;
    this.ownBytes = bytes;
    this.ownEndIndex = endIndex;
    this.count(thisNode, this.ownReport(copy));
    return true;
  }

  ownReport(copy: Copy | undefined): SizeReport {
    const { id, ownBytes: bytes, ownEndIndex: endIndex, commitIndex } = this;
    return { id, bytes, endIndex, commitIndex, leadingTerm: copy?.leadingTerm ?? 0 };
  }

  /** Takes the size of another node's copy. */
  reported(node: number, report: SizeReport, copy: Copy | undefined): void {
    if (this.node !== thisNode || copy?.leadingTerm === undefined) this.count(node, report);
  }

  count(node: number, { bytes, endIndex, commitIndex, leadingTerm }: SizeReport): void {
    // Of two logs with the same end, the smaller one has carried out a trim.
    const isNewer = endIndex > this.endIndex || (endIndex === this.endIndex && bytes < this.bytes);
    const leads = leadingTerm >= (node === thisNode ? 1 : this.term);
    const isCorrection = node === this.node && endIndex >= this.minEndIndex;
    if (!leads && !isNewer && !isCorrection) return;
    this.term = Math.max(this.term, leadingTerm);
    this.minEndIndex = leads ? commitIndex : Math.max(this.minEndIndex, commitIndex);
    this.bytes = bytes;
    this.endIndex = endIndex;
    this.node = node;
  }
}

/** The report of a copy without pending appends. */
export function reportOf(id: number, { storedBytes, commit, leadingTerm = 0 }: Copy): SizeReport {
  return { id, bytes: storedBytes, endIndex: commit.index, commitIndex: commit.index, leadingTerm };
}

/** A stream without a row has the size of this node's copy. Its first `measure` counts as a change. */
export function firstSize(id: number, copy: Copy | undefined): StreamSize {
  const size = new StreamSize(id);
  if (copy) size.count(thisNode, reportOf(id, copy));
  return size;
}

/** The sizes of the streams without pending appends. */
export class SizeRows {
  readonly #rows = new NumberRows();

  get(id: number): StreamSize | undefined {
    const row = this.#rows.get(id);
    if (row === undefined) return undefined;
    const [first = 0, bytes = 0, endIndex = 0, minEndIndex = 0, term = 0, storedBytes = 0, commitIndex = 0] = row;
    const size = new StreamSize(id);
    size.isCounted = first % 2 === 1;
    size.node = first >> 1;
    size.bytes = bytes;
    size.endIndex = endIndex;
    size.minEndIndex = minEndIndex;
    size.term = term;
    size.storedBytes = size.ownBytes = storedBytes;
    size.commitIndex = size.ownEndIndex = commitIndex;
    return size;
  }

  set({ id, isCounted, node, bytes, endIndex, minEndIndex, term, storedBytes, commitIndex }: StreamSize): void {
    this.#rows.set(id, [2 * node + Number(isCounted), bytes, endIndex, minEndIndex, term, storedBytes, commitIndex]);
  }

  delete(id: number): void {
    this.#rows.delete(id);
  }
}
