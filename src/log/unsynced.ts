/**
 * Batches that have a position but are not durable yet. They can be read while they are being written.
 * @module
 */
import type { StoredBatch } from "../base/batch.ts";
import { joinBytes } from "../base/bytes.ts";
import { batchHeader as at } from "./format.ts";

/**
 * The batches from `fromIndex` on that are not durable at the moment, in order. A batch's memory may be reused once the
 * batch is durable, so a caller that keeps a batch must copy it.
 */
export interface Unsynced {
  unsynced(fromIndex: number): Iterable<StoredBatch>;
}

export function copyOf(batch: StoredBatch): StoredBatch {
  const whole = joinBytes([batch.header, batch.payload]);
  return {
    ...batch,
    digest: whole.subarray(at.digestAt, at.bytes),
    header: whole.subarray(0, at.bytes),
    payload: whole.subarray(at.bytes),
  };
}
