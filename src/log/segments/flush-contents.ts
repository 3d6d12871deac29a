/**
 * Assembles the contents of one flush, and derives its index entries and flushed position from the batch headers.
 * @module
 */

import { assert, present } from "../../base/assert.ts";
import { readU32, readU64 } from "../../base/bytes.ts";
import { BatchKind } from "../../model/batch.ts";
import { batchHeader as at } from "../format/format.ts";
import type { SegmentPosition } from "../state/group-state.ts";
import type { IndexedBatch } from "./segment-index.ts";

/**
 * Large appends that are written to a segment without being journaled. The parts are header, payload, header, payload
 * and so on.
 */
export interface DirectWrite {
  readonly parts: readonly Uint8Array[];
  readonly bytes: number;
  readonly batches: number;
  /** Called when the batches are durable. */
  written(): void;
  /** Called when the batches are written and their sync begins. */
  syncing(): void;
}

/** The contents of one flush. */
export interface FlushContents {
  readonly startIndex: number;
  readonly position: number;
  readonly parts: readonly Uint8Array[];
  readonly direct: DirectWrite | undefined;
  /** The batches, for the segment's index. */
  readonly index: readonly IndexedBatch[];
  /** The log's flushed position after the write: the point up to which its segments are synced. */
  readonly flushed: SegmentPosition;
}

/** Where a flush begins. */
export interface FlushStart extends Omit<SegmentPosition, "end"> {
  readonly group: number;
  readonly startIndex: number;
}

/** Composes a flush: contiguous batches from the journal, then a direct write. */
export function flushContents(start: FlushStart, unflushedBytes: Uint8Array, direct?: DirectWrite): FlushContents {
  const { group, startIndex, segment, commitIndex } = start;
  const directParts = direct?.parts ?? [];
  const headers = [...headersIn(unflushedBytes), ...directParts.filter((_, i) => i % 2 === 0)];
  const index: IndexedBatch[] = [];
  let { position } = start;
  for (const header of headers) {
    const found = readU64(header, at.indexAt);
    const expected = startIndex + index.length;
    if (found !== expected) assert(false, `batch ${found} of group ${group} is flushed instead of batch ${expected}`);
    index.push({
      baseOffset: readU64(header, at.baseOffsetAt),
      index: found,
      appendTimeMicros: readU64(header, at.appendTimeAt),
      position,
      isControl: header[at.kindAt] !== BatchKind.records,
    });
    position += at.bytes + readU32(header, at.payloadBytesAt);
  }
  const last = present(headers.at(-1), "a flush has no batch");
  const end = {
    index: startIndex + index.length,
    offset: readU64(last, at.baseOffsetAt) + readU32(last, at.offsetSpanAt),
    appendTimeMicros: readU64(last, at.appendTimeAt),
    term: readU64(last, at.termAt),
    digest: last.slice(at.digestAt, at.bytes),
  };
  const parts = unflushedBytes.length > 0 ? [unflushedBytes, ...directParts] : directParts;
  return {
    startIndex,
    position: start.position,
    parts,
    direct,
    index,
    flushed: { end, segment, position, commitIndex },
  };
}

/** Headers of contiguous batches. */
function* headersIn(bytes: Uint8Array): Generator<Uint8Array> {
  for (let start = 0; start < bytes.length; start += at.bytes + readU32(bytes, start + at.payloadBytesAt)) {
    yield bytes.subarray(start, start + at.bytes);
  }
}
