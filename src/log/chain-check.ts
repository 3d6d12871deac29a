import { present } from "../base/assert.ts";
import type { StoredBatch } from "../base/batch.ts";
import { sameBytes } from "../base/bytes.ts";
import { type ChainEnd, predecessorOf, whyNotAfter } from "./batch-chain.ts";
import type { LogContext } from "./context.ts";
import { isCorruption } from "./corruption-errors.ts";
import type { LogReader } from "./log-reader.ts";
import type { LogState } from "./log-state.ts";
import { positionAfter } from "./stored-batch.ts";

/** Number of bytes to read at a time. */
const pieceBytes = 1 << 20;

/**
 * Reads all bytes of a log from a checkpoint on, and verifies the digest chain up to the last durable batch. Returns
 * the index of the first corrupt batch; `undefined` if there is none.
 */
export async function firstCorruptBatch(
  { state, reader, context }: { state: LogState; reader: LogReader; context: LogContext },
  checkpointIndex: number,
): Promise<number | undefined> {
  const { durable } = state;
  let end: ChainEnd = { index: checkpointIndex, offset: 0, term: 0, appendTimeMicros: 0, digest: undefined };
  while (end.index < durable.index) {
    const batches = await readOrNothing(reader, end.index, durable.index);
    if (batches.length === 0) return end.index;
    for (const batch of batches) {
      // The first batch can be verified only if it is the checkpoint, which contains the previous digest.
      const isAnchored = end.digest !== undefined || (batch.index === end.index && predecessorOf(batch) !== undefined);
      if (!isAnchored || whyNotAfter(end, batch, context.hash) !== undefined) return end.index;
      end = positionAfter(batch);
    }
  }
  return sameBytes(present(end.digest, "the log has no batch"), durable.digest) ? undefined : durable.index - 1;
}

/** Reads batches from `index` on; empty if the first one is corrupt. */
async function readOrNothing(reader: LogReader, index: number, belowIndex: number): Promise<StoredBatch[]> {
  try {
    return await reader.read({ from: { index }, belowIndex, maxBytes: pieceBytes });
  } catch (error) {
    if (!isCorruption(error)) throw error;
    return [];
  }
}
