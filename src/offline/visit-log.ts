import { present } from "../base/assert.ts";
import type { GroupLog } from "../log/state/types.ts";
import type { StoredBatch } from "../model/batch.ts";

const readMaxBytes = 1 << 20;

/** Visits the durable batches of an open log, in order. */
export async function visitFrom(
  log: GroupLog,
  firstIndex: number,
  seen: { visit(batch: StoredBatch): void },
): Promise<void> {
  const belowIndex = log.durableEnd.index;
  for (let index = firstIndex; index < belowIndex;) {
    const batches = await log.read({ from: { index }, belowIndex, maxBytes: readMaxBytes });
    for (const batch of batches) seen.visit(batch);
    index = present(batches.at(-1), "durable batches can be read").index + 1;
  }
}
