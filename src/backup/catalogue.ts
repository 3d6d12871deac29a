import type { CopiedLog } from "../archive/manifest.ts";
import type { Store } from "../archive/store.ts";
import { present } from "../base/assert.ts";
import { metaName } from "../model/stream-name.ts";
import { StreamsSeen } from "../offline/check/streams-seen.ts";
import type { LogRange, LogSource } from "./log-source.ts";
import { type Survey, surveyLog } from "./survey.ts";

/** Reads the streams and the access policy from the intact batches of a copy of `_meta`. */
export async function readCatalogue(store: Store, meta: CopiedLog): Promise<Survey & { readonly seen: StreamsSeen }> {
  const seen = new StreamsSeen();
  const survey = await surveyLog(store, meta, ({ batches }, isConnected) => {
    for (const batch of batches) seen.visit(batch, isConnected);
  });
  seen.endCatalogue();
  return { ...survey, seen };
}

/** The append time of the newest batch of the cluster's catalogue. */
export async function lastChangeMicros(source: LogSource): Promise<number> {
  const range = await rangeOfMeta(source);
  return (await source.positionAt(range, range.endIndex))?.appendTimeMicros ?? 0;
}

/** Adds the changes that the cluster's catalogue has got since it was copied. */
export async function readOn(source: LogSource, copy: CopiedLog, seen: StreamsSeen): Promise<void> {
  const range = await rangeOfMeta(source);
  const copiedEnd = copy.pieces.at(-1)?.endIndex ?? 0;
  if (range.endIndex <= copiedEnd) return;
  // A catalogue that was trimmed or rebuilt since then begins with a checkpoint.
  let startIndex = Math.max(copiedEnd, range.startIndex);
  let after = startIndex > range.startIndex ? await source.positionAt(range, startIndex) : undefined;
  while (startIndex < range.endIndex) {
    const { batches, end } = await source.batches(range, { startIndex, endIndex: range.endIndex }, after);
    for (const batch of batches) seen.visit(batch, true);
    [startIndex, after] = [end.index, end];
  }
}

async function rangeOfMeta(source: LogSource): Promise<LogRange> {
  return present(await source.rangeOf(metaName), "the cluster has no catalogue");
}
