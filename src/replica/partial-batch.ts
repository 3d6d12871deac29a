import { crc32 } from "node:zlib";
import { batchHeader } from "../log/format/format.ts";
import type { StoredBatch } from "../model/batch.ts";
import { sliceRecords } from "../model/records.ts";

/**
 * A batch without its first `count` records, for readers only: it no longer matches its digest.
 *
 * The header gets the counts and checksums of the remaining records, and keeps its digest. This is the first batch that
 * can be read, so verifiers check its checksums, and begin their chain with that digest.
 */
export function withoutTrimmed(batch: StoredBatch, count: number): StoredBatch {
  const [baseOffset, recordCount] = [batch.baseOffset + count, batch.recordCount - count];
  const payload = sliceRecords(batch.payload, count, recordCount);
  const header = new Uint8Array(batch.header);
  // Another node sends no header in the form PAYLOAD.
  if (header.length > 0) {
    const view = new DataView(header.buffer);
    view.setUint32(batchHeader.payloadBytesAt, payload.length, true);
    view.setBigUint64(batchHeader.baseOffsetAt, BigInt(baseOffset), true);
    view.setUint32(batchHeader.recordsAt, recordCount, true);
    view.setUint32(batchHeader.offsetSpanAt, recordCount, true);
    view.setUint32(batchHeader.payloadCrcAt, crc32(payload), true);
    view.setUint32(batchHeader.crcAt, crc32(header.subarray(batchHeader.magicAt)), true);
  }
  return { ...batch, header, payload, payloadBytes: payload.length, baseOffset, recordCount };
}
