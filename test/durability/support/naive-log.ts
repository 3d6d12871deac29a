/**
 * The producers, fence and end of a stream, computed from its whole log. This model is slow, but simple enough to be
 * obviously right. Tests compare the responses of real streams with it.
 * @module
 */

import { sameBytes } from "../../../src/base/bytes.ts";
import { BatchKind, type ProducerPosition, type StoredBatch } from "../../../src/model/batch.ts";
import { checkpointPrefixBytes, decodeCheckpoint } from "../../../src/wire/checkpoint.ts";
import { controlKinds } from "../../../src/wire/control-kinds.ts";

/** The conditions of an append. */
export interface Conditions {
  readonly producer?: ProducerPosition;
  readonly fence?: Uint8Array;
  readonly expectedOffset?: number;
}

/** The expected response to an append. */
export type Expected =
  | { readonly kind: "taken" }
  | { readonly kind: "duplicate"; readonly first: StoredBatch }
  | {
      readonly kind: "rejected";
      readonly reason: "unknown_producer" | "stale_epoch" | "sequence_gap";
      readonly producer: ProducerPosition;
    }
  | { readonly kind: "rejected"; readonly reason: "fenced"; readonly fence: Uint8Array }
  | { readonly kind: "rejected"; readonly reason: "offset_taken"; readonly nextOffset: number };

interface NaiveProducer {
  readonly id: Uint8Array;
  readonly epoch: number;
  /** The batches of this epoch, by sequence number. */
  readonly batches: StoredBatch[];
}

/** A producer is forgotten by the first checkpoint after this much idle time. */
const forgetAfterMicros = 7 * 86_400 * 1e6;

/** The state after a prefix of a log. */
export class NaiveState {
  readonly producers = new Map<string, NaiveProducer>();
  fence: Uint8Array = new Uint8Array(0);
  logStart = 0;
  nextOffset = 0;
  /** Index of the newest checkpoint. */
  checkpointIndex = 0;

  constructor(log: readonly StoredBatch[]) {
    log.forEach((batch, at) => {
      this.#add(batch, log[at - 1]);
    });
  }

  /** The expected response to the next append. */
  expect({ producer, fence = new Uint8Array(0), expectedOffset }: Conditions): Expected {
    const byProducer = producer && this.#expectProducer(producer);
    if (byProducer) return byProducer;
    if (!sameBytes(fence, this.fence)) return { kind: "rejected", reason: "fenced", fence: this.fence };
    if (expectedOffset !== undefined && expectedOffset !== this.nextOffset) {
      return { kind: "rejected", reason: "offset_taken", nextOffset: this.nextOffset };
    }
    return { kind: "taken" };
  }

  #expectProducer({ id, epoch, sequence }: ProducerPosition): Expected | undefined {
    const known = this.producers.get(keyOf(id));
    const rejected = (
      reason: "unknown_producer" | "stale_epoch" | "sequence_gap",
      next: [number, number],
    ): Expected => {
      return { kind: "rejected", reason, producer: { id, epoch: next[0], sequence: next[1] } };
    };
    if (known === undefined) return sequence === 0 ? undefined : rejected("unknown_producer", [epoch, 0]);
    const next = known.batches.length;
    if (epoch < known.epoch) return rejected("stale_epoch", [known.epoch, next]);
    if (epoch > known.epoch) return sequence === 0 ? undefined : rejected("sequence_gap", [epoch, 0]);
    if (sequence > next) return rejected("sequence_gap", [epoch, next]);
    const first = known.batches[sequence];
    return first && { kind: "duplicate", first };
  }

  #add(batch: StoredBatch, before: StoredBatch | undefined): void {
    this.nextOffset = batch.baseOffset + batch.recordCount;
    switch (batch.kind) {
      case BatchKind.records:
        this.#addRecords(batch);
        return;
      case BatchKind.checkpoint:
        this.#addCheckpoint(batch, before);
        return;
      case BatchKind.trim:
        this.logStart = Math.max(this.logStart, controlKinds.trim.decode(batch.payload).logStart);
        return;
      case BatchKind.fence:
        this.fence = controlKinds.fence.decode(batch.payload);
        return;
      default:
        return;
    }
  }

  #addRecords(batch: StoredBatch): void {
    const { producer } = batch;
    if (producer === undefined) return;
    const { id, epoch } = producer;
    const known = this.producers.get(keyOf(id));
    if (known?.epoch === epoch) known.batches.push(batch);
    else this.producers.set(keyOf(id), { id, epoch, batches: [batch] });
  }

  #addCheckpoint(batch: StoredBatch, before: StoredBatch | undefined): void {
    this.checkpointIndex = batch.index;
    const sinceMicros = (before?.appendTimeMicros ?? 0) - forgetAfterMicros;
    for (const [key, { batches }] of this.producers) {
      if ((batches.at(-1)?.appendTimeMicros ?? 0) < sinceMicros) this.producers.delete(key);
    }
  }
}

/** The contents of a checkpoint, in comparable form. */
export function summaryOfCheckpoint(checkpoint: StoredBatch): unknown {
  const { producers, fence, logStart } = decodeCheckpoint(checkpoint.payload.subarray(checkpointPrefixBytes));
  const lines = producers.map((one) =>
    lineOf({ ...one, start: one.startOffset, count: one.recordCount, micros: one.appendTimeMicros }),
  );
  return { producers: lines.sort(), fence: hex(fence), logStart };
}

/** The expected contents of a state's next checkpoint, in the same form. */
export function summaryOfState({ producers, fence, logStart }: NaiveState): unknown {
  const lines = [...producers.values()].flatMap(({ id, epoch, batches }) => {
    const last = batches.at(-1);
    if (last === undefined) return [];
    const { index, baseOffset: start, recordCount: count, appendTimeMicros: micros, digest } = last;
    return [lineOf({ id, epoch, sequence: batches.length - 1, index, start, count, micros, digest })];
  });
  return { producers: lines.sort(), fence: hex(fence), logStart };
}

function lineOf(last: {
  readonly id: Uint8Array;
  readonly epoch: number;
  readonly sequence: number;
  readonly index: number;
  readonly start: number;
  readonly count: number;
  readonly micros: number;
  readonly digest: Uint8Array;
}): string {
  const { id, digest, epoch, sequence, index, start, count, micros } = last;
  return [hex(id), epoch, sequence, index, start, count, micros, hex(digest)].join(" ");
}

function keyOf(id: Uint8Array): string {
  return hex(id);
}

export function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}
