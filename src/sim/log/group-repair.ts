/**
 * Repairs a log whose files were corrupted. The batches that were read earlier stand in for another replica.
 * @module
 */
import { sameBytes } from "../../base/bytes.ts";
import { must } from "../common/must.ts";
import type { GroupLoad } from "./group-load.ts";
import { outcomeOf, type ProcessContext } from "./world.ts";

/** An upper bound for the number of corrupt ranges in a run. */
const placesMax = 20;

/** Verifies the log, and repairs each corrupt batch, unless its file is missing. */
export async function repairLog(load: GroupLoad, context: ProcessContext): Promise<void> {
  const { model, log } = load;
  const { disk, trace } = context.world;
  const { changes, group } = model;
  const isOver = () => changes !== model.changes || model.change || load.hasEnded || context.hasFailed();
  try {
    for (let places = 0; places < placesMax && !isOver(); places++) {
      const corrupt = await log.selfCheck();
      if (isOver()) return;
      if (!corrupt) {
        await confirmIntact(load, isOver);
        return;
      }
      trace?.(`batch ${corrupt.index} of group ${group} is corrupt`);
      disk.count("corruption: found by a self-check");
      const known = model.batches.slice(corrupt.index - model.base);
      const bytes = Buffer.concat(known.flatMap(({ header, payload }) => [header, payload]));
      const { belowIndex } = await log.repair(corrupt.index, bytes);
      trace?.(`batches ${corrupt.index} to ${belowIndex - 1} of group ${group} are repaired`);
      disk.count("corruption: repaired");
    }
  } catch (error) {
    // The repair may fail if the log has changed, or if a file is missing.
    if (!isOver()) outcomeOf(error, `repairing group ${group}`, context, model);
  }
}

/** Called when the digest chain is valid. Marks the log as intact again if no batch is missing. */
async function confirmIntact({ model, log, reads }: GroupLoad, isOver: () => unknown): Promise<void> {
  const { end, group } = model;
  const last = model.batchAt(end - 1);
  if (log.corruption !== undefined || log.durableEnd.index < end || !last) return;
  const digest = await log.digestAt(end - 1);
  if (isOver()) return;
  const isSame = digest !== undefined && sameBytes(digest, last.digest);
  must(isSame, `group ${group}: the chain of digests is valid up to ${end}, but differs from the original`);
  model.isCorrupted = false;
  reads.unblock();
}
