/**
 * An archive of all committed batches of a run. Each batch is added before its file is deleted. The clients' histories
 * are checked against this archive.
 * @module
 */

import type { GroupLog } from "../../log/state/types.ts";
import { BatchKind, type ProducerPosition } from "../../model/batch.ts";
import { hexOf } from "../../replica/core-batch.ts";
import type { LogBatch } from "../history/history.ts";
import { valueIn } from "./payload.ts";

export class Archive {
  readonly #groups = new Map<number, Map<string, LogBatch>>();
  /** By group: all committed batches below this index are known. */
  readonly #readTo = new Map<number, number>();

  /** Reads the committed batches of a log up to an index, skipping those already archived. */
  async readCommitted(log: GroupLog, to: number): Promise<void> {
    const known = this.#readTo.get(log.group) ?? 0;
    const from = Math.max(known, log.base.index);
    const end = await this.#read(log, from, to);
    // Don't advance past a gap: if this log begins above the archived end, another replica may still have the batches
    // in between.
    if (from <= (this.#readTo.get(log.group) ?? 0)) this.#readTo.set(log.group, Math.max(end, known));
  }

  /** Reads all durable batches of a log, skipping those already archived. */
  async readAll(log: GroupLog): Promise<void> {
    const from = Math.max(this.#readTo.get(log.group) ?? 0, log.base.index);
    await this.#read(log, from, log.durableEnd.index);
  }

  async #read(log: GroupLog, from: number, to: number): Promise<number> {
    const known = this.#batchesOf(log.group);
    let next = from;
    while (next < to) {
      const batches = await log.read({ from: { index: next }, belowIndex: to, maxBytes: 1 << 20 });
      for (const { index, baseOffset, recordCount, kind, payload, producer, digest } of batches) {
        const hex = hexOf(digest);
        const value = kind === BatchKind.records ? { value: valueIn(payload) } : {};
        const produced = producer ? { producer: recordedProducer(producer) } : {};
        known.set(hex, { index, baseOffset, count: recordCount, digest: hex, ...value, ...produced });
        next = index + 1;
      }
      if (batches.length === 0) return next;
    }
    return next;
  }

  /** Finds a batch by its digest. */
  find(group: number, digest: string): LogBatch | undefined {
    return this.#batchesOf(group).get(digest);
  }

  #batchesOf(group: number): Map<string, LogBatch> {
    const known = this.#groups.get(group);
    if (known) return known;
    const batches = new Map<string, LogBatch>();
    this.#groups.set(group, batches);
    return batches;
  }
}

/** A batch's producer in the form that histories record. */
export function recordedProducer({ id, epoch, sequence }: ProducerPosition): {
  id: string;
  epoch: number;
  sequence: number;
} {
  return { id: hexOf(id), epoch, sequence };
}
