/**
 * Recomputes the digests of the stored batches that a node sends. This module follows docs/internals/format.md and
 * shares no code with the log, so that the check is independent of the log's implementation.
 * @module
 */
import { createHash } from "node:crypto";
import { crc32 } from "node:zlib";
import { type Batch, BatchKind } from "../../wire/gen/tailrace/v1/record_pb.ts";

/** The size of a batch header, and the byte positions of its fields. */
const header = {
  bytes: 128,
  magicAt: 4,
  groupAt: 16,
  indexAt: 24,
  offsetAt: 32,
  offsetsAt: 44,
  payloadCrcAt: 92,
  digestAt: 96,
};
const [checkpointKind, kindAt, magic] = [1, 7, 0x5254];

/** The last batch of a chain. */
export interface ChainBatch {
  readonly index: number;
  readonly nextOffset: number;
  readonly digest: Uint8Array;
}

/** Verifies consecutive batches of one stream. */
export class DigestChain {
  readonly #streamId: number;
  #last: ChainBatch | undefined;
  #firstIndex: number | undefined;
  #hasRestarted = false;

  constructor(streamId: number) {
    this.#streamId = streamId;
  }

  /** Index of the first batch whose digest was recomputed; `undefined` if there is none yet. */
  get firstIndex(): number | undefined {
    return this.#firstIndex;
  }

  /** Whether the node has withheld a snapshot, so that the chain began again with the digest that it stated. */
  get hasRestarted(): boolean {
    return this.#hasRestarted;
  }

  /** The batch that was added last. */
  get last(): ChainBatch | undefined {
    return this.#last;
  }

  /** Adds the next batch. Returns the reason if it doesn't continue the chain. */
  add(batch: Batch): string | undefined {
    const { header: head, payload } = batch;
    if (head.length === 0 && batch.kind === BatchKind.SNAPSHOT) return this.#restartAfter(batch);
    if (head.length !== header.bytes) return "the node sent a batch without its header";
    const view = new DataView(head.buffer, head.byteOffset, head.byteLength);
    const index = Number(view.getBigUint64(header.indexAt, true));
    const baseOffset = Number(view.getBigUint64(header.offsetAt, true));
    const isValid =
      view.getUint16(header.magicAt, true) === magic &&
      view.getUint32(0, true) === crc32(head.subarray(header.magicAt)) &&
      view.getUint32(header.payloadCrcAt, true) === crc32(payload);
    if (!isValid) return `batch ${index} does not match its checksums`;
    if (Number(view.getBigUint64(header.groupAt, true)) !== this.#streamId)
      return `batch ${index} belongs to another stream`;
    const last = this.#last;
    if (last && (index !== last.index + 1 || baseOffset !== last.nextOffset)) {
      return `batch ${index} at offset ${baseOffset} comes after batch ${last.index}, which ends at ${last.nextOffset}`;
    }
    const digest = copyOf(head, header.digestAt);
    const before = last?.digest ?? digestBefore(index, head, payload);
    if (before) {
      if (!digestOf(head, payload, before).equals(digest))
        return `the digest of batch ${index} does not match its bytes`;
      this.#firstIndex ??= index;
    }
    this.#last = { index, nextOffset: baseOffset + view.getUint32(header.offsetsAt, true), digest };
    return undefined;
  }

  #restartAfter(batch: Batch): string | undefined {
    const [index, nextOffset, last] = [Number(batch.index), Number(batch.startOffset), this.#last];
    if (last && (index !== last.index + 1 || nextOffset !== last.nextOffset))
      return `the withheld batch ${index} does not follow batch ${last.index}`;
    this.#last = { index, nextOffset, digest: copyOf(batch.digest, 0) };
    this.#firstIndex = undefined;
    this.#hasRestarted = true;
    return undefined;
  }
}

/**
 * The digest that precedes the first batch of a chain: zeros for batch 0, or the digest that a checkpoint batch stores.
 * Undefined for any other batch.
 */
function digestBefore(index: number, head: Uint8Array, payload: Uint8Array): Uint8Array | undefined {
  if (index === 0) return new Uint8Array(32);
  return head[kindAt] === checkpointKind ? copyOf(payload, 8, 40) : undefined;
}

function digestOf(head: Uint8Array, payload: Uint8Array, before: Uint8Array): Buffer {
  const covered = copyOf(head, header.magicAt);
  covered.set(before, header.digestAt - header.magicAt);
  return createHash("sha256").update(covered).update(payload).digest();
}

/** Copies a range of bytes. `slice` won't do: a transport may return a Buffer, whose `slice` returns a view. */
function copyOf(bytes: Uint8Array, start: number, end?: number): Uint8Array {
  return Uint8Array.from(bytes.subarray(start, end));
}
