/**
 * The state of one log's check: how far it has come, its findings, and the batches that are lost. Corruption opens a
 * *gap*, and the next valid batch closes it.
 * @module
 */

import type { ChainEnd } from "../../log/format/batch-chain.ts";
import { batchBytes } from "../../log/format/batch-reader.ts";
import { positionAfter } from "../../log/format/stored-batch.ts";
import type { LogPosition } from "../../log/state/types.ts";
import type { StoredBatch } from "../../model/batch.ts";
import type { Finding, Lost } from "./finding.ts";

/** Location of a valid batch: a path within the data folder, and a position. */
export interface BatchPlace {
  readonly file: string;
  readonly position: number;
  /** All earlier batches of the log are intact. */
  readonly isConnected: boolean;
}

/** Bytes that don't belong to the log: those after the last batch of a sealed segment, or a whole file. */
export interface Excess {
  readonly file: string;
  readonly position: number;
}

export interface BatchVisitor {
  /** Called for each valid batch, in order. The batch is a view of a large buffer: copy what you keep. */
  readonly visit?: (batch: StoredBatch, place: BatchPlace) => void;
  /** Called with the number of bytes that were checked since the last call. */
  readonly progress?: (bytes: number) => void;
}

/** A run of missing batches, which ends at the next valid batch. */
interface Gap {
  /** Whether the log is intact before this gap. */
  readonly isFirst: boolean;
  readonly from: { readonly index: number; readonly offset: number };
  readonly finding: Finding & { lost?: Lost };
}

export class LogFindings {
  readonly all: Finding[] = [];
  /** Valid batches, before and after corruption. */
  readonly counts = { batches: 0, records: 0, bytes: 0 };
  readonly excess: Excess[] = [];
  /** The log position that the check has reached. The next batch should continue from here. */
  end: ChainEnd;
  /** End of the intact prefix; `undefined` if it is empty. */
  intactEnd: LogPosition | undefined;
  readonly #group: number;
  readonly #visitor: BatchVisitor;
  #isIntact = true;
  #gap: Gap | undefined;

  constructor(group: number, start: ChainEnd, visitor: BatchVisitor) {
    this.#group = group;
    this.end = start;
    this.#visitor = visitor;
  }

  /** Whether the log is intact so far. */
  get isIntact(): boolean {
    return this.#isIntact;
  }

  /** Whether corruption was found, and no valid batch has been found after it yet. */
  get isInGap(): boolean {
    return this.#gap !== undefined;
  }

  /** Adds the next valid batch. */
  take(batch: StoredBatch, file: string, position: number): void {
    this.closeGap({ index: batch.index, offset: batch.baseOffset });
    this.#visitor.visit?.(batch, { file, position, isConnected: this.#isIntact });
    this.counts.batches += 1;
    this.counts.records += batch.recordCount;
    this.counts.bytes += batchBytes(batch);
    this.#visitor.progress?.(batchBytes(batch));
    const end = positionAfter(batch);
    this.end = end;
    if (this.#isIntact) this.intactEnd = end;
  }

  /** Reports corruption, and opens a gap. */
  corruption(file: string, position: number, what: string): void {
    const finding = { kind: "damage" as const, file, position, group: this.#group, what };
    this.all.push(finding);
    this.#gap ??= { isFirst: this.#isIntact, finding, from: { index: this.end.index, offset: this.end.offset } };
    this.#isIntact = false;
  }

  /** Adds a finding that is not corruption. */
  note(kind: "crash" | "note", file: string, position: number, what: string): void {
    this.all.push({ kind, file, position, group: this.#group, what });
  }

  /** Closes the gap at the next valid position, and records the loss in its finding. */
  closeGap(at: { readonly index: number; readonly offset: number }): void {
    if (!this.#gap) return;
    const { finding, from, isFirst } = this.#gap;
    this.#gap = undefined;
    if (at.index <= from.index) {
      // No batch is missing: the corrupt bytes come after the last batch of their file, and the log continues in the
      // next file.
      this.#isIntact = isFirst && this.end.digest !== undefined;
      if (this.#isIntact) this.excess.push({ file: finding.file, position: finding.position });
      return;
    }
    finding.lost = { firstIndex: from.index, endIndex: at.index, firstOffset: from.offset, endOffset: at.offset };
  }

  /** Closes the gap without recording a loss, because its size is unknown. */
  forgetGap(): void {
    this.#gap = undefined;
  }
}
