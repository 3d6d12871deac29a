/**
 * Turns offsets into batches: finds the batches for a read, and the requested records in each.
 * @module
 */
import type { Replica } from "../replica/replica.ts";
import type { BatchSlice, ReadRequest, ReadResult } from "./types.ts";

/**
 * Serves one read without waiting for new records. `request.startOffset` must be within the log. Control batches are
 * skipped unless they are requested.
 */
export async function readSlices(replica: Pick<Replica, "commit" | "read">, request: ReadRequest): Promise<ReadResult> {
  const { startOffset, startIndex, endOffset, maxRecords, maxBytes, controlBatches } = request;
  const { index: belowIndex, offset: highWatermark } = replica.commit;
  const end = Math.min(endOffset ?? highWatermark, highWatermark);
  const isOver = controlBatches ? startOffset > end || startOffset === endOffset : startOffset >= end;
  const batches: BatchSlice[] = [];
  let nextOffset = startOffset;
  let recordsLeft = maxRecords ?? Number.POSITIVE_INFINITY;
  if (isOver || recordsLeft === 0) return { batches, nextOffset };

  let from: { index: number } | { offset: number } =
    startIndex === undefined || !controlBatches ? { offset: startOffset } : { index: startIndex };
  while (batches.length === 0 && ("offset" in from || from.index < belowIndex)) {
    const stored = await replica.read({ from, belowIndex, maxBytes, skipsControls: !controlBatches });
    for (const batch of stored) {
      if (batch.index < (startIndex ?? 0)) continue;
      if (batch.recordCount === 0) {
        if (endOffset !== undefined && batch.baseOffset >= endOffset) return { batches, nextOffset };
        if (controlBatches) batches.push({ batch, skip: 0, take: 0 });
        continue;
      }
      if (batch.baseOffset >= end) return { batches, nextOffset };
      const skip = Math.max(nextOffset - batch.baseOffset, 0);
      const take = Math.min(batch.recordCount - skip, end - batch.baseOffset - skip, recordsLeft);
      if (take <= 0) continue;
      batches.push({ batch, skip, take });
      nextOffset = batch.baseOffset + skip + take;
      recordsLeft -= take;
      if (recordsLeft === 0) return { batches, nextOffset };
    }
    const last = stored.at(-1);
    if (last === undefined) break;
    // If this read found only batches that were not requested, the loop looks for records after them.
    from = { index: Math.max(last.index + 1, startIndex ?? 0) };
  }
  return { batches, nextOffset };
}
