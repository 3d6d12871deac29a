import { BatchKind, closeReasonOf, type StoredBatch } from "../../model/batch.ts";
import type { CloseReason } from "../../model/close-reason.ts";
import type { BatchPlace } from "../../offline/check/log-findings.ts";
import type { CheckpointState } from "../../wire/checkpoint.ts";
import { checkpointPrefixBytes, decodeCheckpoint } from "../../wire/checkpoint.ts";
import { controlKinds } from "../../wire/control-kinds.ts";
import { controlPayloadJson } from "../../wire/control-payload.ts";
import { fromMicros } from "../../wire/timestamp.ts";
import { isoOf } from "../common/iso-of.ts";

export function kindName(kind: BatchKind): string {
  // Scripts know this kind by its name in the protocol.
  if (kind === BatchKind.deleting) return "closed";
  return Object.entries(BatchKind).find(([, value]) => value === kind)?.[0] ?? String(kind);
}

/** Formats an append time; `undefined` for 0. */
export function timeOf(micros: number): string | undefined {
  return micros === 0 ? undefined : isoOf(fromMicros(micros));
}

/** A checkpoint and its location. */
export interface CheckpointPlace {
  readonly index: number;
  readonly offset: number;
  readonly time: string | undefined;
  readonly file: string;
  readonly position: number;
}

/** The last batch of a producer. */
export interface ProducerPlace {
  /** In hexadecimal. */
  readonly id: string;
  readonly epoch: number;
  readonly sequence: number;
  readonly index: number;
  readonly offset: number;
}

/** Collects a log's state from its batches, which must come in order. */
export class LogSummary {
  readonly checkpoints: CheckpointPlace[] = [];
  /** The number of batches of each kind. */
  readonly kinds: Record<string, number> = {};
  /** The last checkpoint. */
  #checkpoint: StoredBatch | undefined;
  /** The control batches after the last checkpoint. */
  #later: StoredBatch[] = [];
  #producers = new Map<string, ProducerPlace>();
  lastMicros = 0;
  closeReason: CloseReason | undefined;

  visit(batch: StoredBatch, { file, position }: BatchPlace): void {
    const name = kindName(batch.kind);
    this.kinds[name] = (this.kinds[name] ?? 0) + 1;
    this.lastMicros = batch.appendTimeMicros;
    this.closeReason ??= batch.kind === BatchKind.checkpoint ? stateIn(batch)?.closeReason : closeReasonOf(batch);
    const { producer } = batch;
    if (producer) {
      const { epoch, sequence } = producer;
      const id = hex(producer.id);
      this.#producers.set(id, { id, epoch, sequence, index: batch.index, offset: batch.baseOffset });
    }
    if (batch.recordCount > 0) return;
    const { index, baseOffset: offset, appendTimeMicros } = batch;
    // Copy the bytes, so that the large read buffer is not retained.
    const kept = {
      ...batch,
      header: batch.header.slice(),
      payload: batch.kind === BatchKind.snapshot ? withoutValue(batch.payload) : batch.payload.slice(),
      digest: batch.digest.slice(),
    };
    if (batch.kind !== BatchKind.checkpoint) {
      this.#later.push(kept);
      return;
    }
    this.checkpoints.push({ index, offset, time: timeOf(appendTimeMicros), file, position });
    this.#checkpoint = kept;
    this.#later = [];
    this.#producers = producersIn(kept);
  }

  /** The last batch of each producer that is known at the end of the log. */
  get producers(): ProducerPlace[] {
    return [...this.#producers.values()];
  }

  /** The decoded payload of the last checkpoint. */
  get checkpoint(): unknown {
    return this.#checkpoint && messageOf(this.#checkpoint);
  }

  /** The control batches after the last checkpoint, each with its decoded payload. */
  get later(): object[] {
    return this.#later.map((batch) => ({ index: batch.index, kind: kindName(batch.kind), says: messageOf(batch) }));
  }
}

/** A snapshot's value may have megabytes, so only `--batch` shows it. */
function withoutValue(payload: Uint8Array): Uint8Array {
  const { encode, decode } = controlKinds.snapshot;
  try {
    return encode({ ...decode(payload), value: new Uint8Array(0) });
  } catch {
    return payload.slice();
  }
}

/** The state in a checkpoint; undefined if it can't be decoded. */
function stateIn({ payload }: StoredBatch): CheckpointState | undefined {
  try {
    return decodeCheckpoint(payload.subarray(checkpointPrefixBytes));
  } catch {
    return undefined;
  }
}

function producersIn(checkpoint: StoredBatch): Map<string, ProducerPlace> {
  return new Map(
    (stateIn(checkpoint)?.producers ?? []).map(({ epoch, sequence, index, startOffset: offset, ...producer }) => {
      const id = hex(producer.id);
      return [id, { id, epoch, sequence, index, offset }];
    }),
  );
}

/** The decoded payload of a control batch, or its bytes in hexadecimal if it can't be decoded. */
export function messageOf({ kind, payload }: StoredBatch): unknown {
  try {
    return controlPayloadJson(kind, payload) ?? {};
  } catch {
    return hex(payload);
  }
}

export function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}
