/**
 * Assembles the contents of one flush, and derives its index entries and flushed position from the batch headers.
 * @module
 */
import { assert, present } from "../base/assert.ts";
import { BatchKind } from "../base/batch.ts";
import { getU64, viewOf } from "../base/bytes.ts";
import { batchHeader, digestBytes } from "./format.ts";
import type { SegmentPosition } from "./group-state.ts";
import type { LogState } from "./log-state.ts";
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
  /** The log's flushed position after the write. */
  readonly flushed: SegmentPosition;
}

/** Headers of contiguous batches. */
function* headersIn(bytes: Uint8Array): Generator<{ view: DataView; header: Uint8Array }> {
  for (let at = 0; at < bytes.length; ) {
    const header = bytes.subarray(at, at + batchHeader.bytes);
    const view = viewOf(header);
    yield { view, header };
    at += batchHeader.bytes + view.getUint32(batchHeader.payloadBytesAt, true);
  }
}

/** Headers of a direct write. */
function* directHeaders(direct: DirectWrite | undefined): Generator<{ view: DataView; header: Uint8Array }> {
  for (let i = 0; direct && i < direct.parts.length; i += 2) {
    const header = present(direct.parts[i], "a direct write lacks a header");
    yield { view: viewOf(header), header };
  }
}

/**
 * Composes a flush: unflushed batches of the journal from `startIndex` on, then a direct write.
 * @param place Segment and position of the first batch, and the end position.
 */
export function flushContents(
  log: LogState,
  startIndex: number,
  { unflushedBytes, direct }: { unflushedBytes: Uint8Array; direct: DirectWrite | undefined },
  place: { segment: number; position: number; endPosition: number },
): FlushContents {
  const parts = unflushedBytes.length > 0 ? [unflushedBytes, ...(direct?.parts ?? [])] : (direct?.parts ?? []);
  const headers = [...headersIn(unflushedBytes), ...directHeaders(direct)];
  return { startIndex, position: place.position, parts, direct, ...describe(startIndex, headers, place, log) };
}

function describe(
  startIndex: number,
  headers: readonly { view: DataView; header: Uint8Array }[],
  { segment, position, endPosition }: { segment: number; position: number; endPosition: number },
  log: LogState,
): { index: IndexedBatch[]; flushed: SegmentPosition } {
  const index: IndexedBatch[] = [];
  let at = position;
  let expected = startIndex;
  for (const { view } of headers) {
    const here = getU64(view, batchHeader.indexAt);
    assert(here === expected, `batch ${here} of group ${log.group} is flushed instead of batch ${expected}`);
    expected += 1;
    index.push({
      baseOffset: getU64(view, batchHeader.baseOffsetAt),
      index: here,
      appendTimeMicros: getU64(view, batchHeader.appendTimeAt),
      position: at,
      isControl: view.getUint8(batchHeader.kindAt) !== BatchKind.records,
    });
    at += batchHeader.bytes + view.getUint32(batchHeader.payloadBytesAt, true);
  }
  const last = present(headers.at(-1), "a flush without a batch");
  const end = {
    index: getU64(last.view, batchHeader.indexAt) + 1,
    offset: getU64(last.view, batchHeader.baseOffsetAt) + last.view.getUint32(batchHeader.offsetSpanAt, true),
    appendTimeMicros: getU64(last.view, batchHeader.appendTimeAt),
    term: getU64(last.view, batchHeader.termAt),
    digest: last.header.slice(batchHeader.digestAt, batchHeader.digestAt + digestBytes),
  };
  return { index, flushed: { end, segment, position: endPosition, commitIndex: log.flushed.commitIndex } };
}
