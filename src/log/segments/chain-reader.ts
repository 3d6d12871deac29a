/**
 * Walks the chain of batches in a segment file (docs/internals/format.md, "Segments"). Recovery and the offline tools
 * both use this walk, so they agree on where a log ends.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import type { DiskFile } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { type BatchHeader, BatchKind, type StoredBatch } from "../../model/batch.ts";
import { FileWindow } from "../disk/file-window.ts";
import { type ChainEnd, whyNotAfter } from "../format/batch-chain.ts";
import { batchBytes, readHeader, whyNoHeader, withPayload } from "../format/batch-reader.ts";
import { batchHeader } from "../format/format.ts";
import { positionAfter } from "../format/stored-batch.ts";
import type { LogPosition } from "../state/types.ts";

/** An open segment file. */
export interface OpenSegment {
  readonly file: DiskFile;
  readonly group: number;
  readonly firstIndex: number;
  readonly sizeBytes: number;
  readonly hash: Hash;
  /**
   * Returns the digests of the journal's batches with this index. The journal takes precedence over the segment. Only a
   * corrupt journal can have more than one such batch.
   */
  readonly journaled: (index: number) => Promise<readonly Uint8Array[]>;
}

/** Why the bytes at a position don't continue the chain. `header` is set if they begin with a valid header. */
export interface InvalidBatch {
  readonly why: string;
  readonly header?: BatchHeader;
}

/** Optional callbacks of a walk. */
export interface ChainVisitor {
  /** An additional check of a batch that continues the chain. Returns the reason to reject the batch. */
  readonly whyInvalid?: (batch: StoredBatch) => string | undefined;
  /** Called for each valid batch. If it returns false, the walk stops after that batch. */
  readonly visit?: (batch: StoredBatch, position: number) => boolean;
}

const windowBytes = 1 << 20;

/** Reads the batches of one segment file. */
export class ChainReader {
  readonly #segment: OpenSegment;
  readonly #window: FileWindow;

  constructor(segment: OpenSegment) {
    this.#segment = segment;
    this.#window = new FileWindow(segment.file, segment.sizeBytes, windowBytes);
  }

  /**
   * Reads batches from `position` on, as long as each one continues the chain that ends at `after`. Returns the
   * position and the chain's end after the last valid batch. `invalid` is set if an invalid batch stopped the walk.
   * @throws {DataFolderError} A batch was written by a newer version.
   */
  async walk<End extends ChainEnd>(
    position: number,
    after: End,
    { whyInvalid, visit }: ChainVisitor = {},
  ): Promise<{ position: number; end: End | LogPosition; invalid?: InvalidBatch }> {
    const { sizeBytes, hash } = this.#segment;
    let end: End | LogPosition = after;
    for (let goesOn = true; goesOn && position < sizeBytes;) {
      const batch = await this.#read(position);
      if ("why" in batch) return { position, end, invalid: batch };
      const why =
        whyMisplaced(batch, position) ??
        whyNotAfter(end, batch, hash) ??
        whyReplaced(batch, await this.#segment.journaled(batch.index)) ??
        whyInvalid?.(batch);
      if (why !== undefined) return { position, end, invalid: { why, header: batch } };
      goesOn = visit?.(batch, position) ?? true;
      position += batchBytes(batch);
      end = positionAfter(batch);
    }
    return { position, end };
  }

  async #read(position: number): Promise<StoredBatch | InvalidBatch> {
    const { group, sizeBytes, hash } = this.#segment;
    const start = await this.#window.bytesAt(position, batchHeader.bytes);
    if (!start) return { why: `the file ends after ${sizeBytes - position} bytes of a header` };
    const header = readHeader(start, group, hash);
    if (!header) return { why: whyNoHeader(start, group, hash) };
    const bytes = await this.#window.bytesAt(position, batchBytes(header));
    if (!bytes) return { why: `the file ends within batch ${header.index}`, header };
    const batch = withPayload(bytes, header, hash);
    return batch ?? { why: `the payload of batch ${header.index} does not match its checksum`, header };
  }
}

function whyMisplaced({ kind }: StoredBatch, position: number): string | undefined {
  const isCheckpoint = kind === BatchKind.checkpoint;
  // rule segments-begin-with-checkpoint: a checkpoint is at position 0, and nowhere else
  if (isCheckpoint !== (position === 0)) {
    return isCheckpoint
      ? "a checkpoint is in the middle of the segment"
      : "the segment does not begin with a checkpoint";
  }
  return undefined;
}

function whyReplaced({ index, digest }: StoredBatch, journaled: readonly Uint8Array[]): string | undefined {
  // rule journal-outranks-segments: a failed flush may have left a stale batch in the segment, and the journal may hold
  // an acknowledged batch with the same index
  const agrees = journaled.length === 0 || journaled.some((other) => sameBytes(other, digest));
  return agrees ? undefined : `the journal has a different batch with index ${index}`;
}
