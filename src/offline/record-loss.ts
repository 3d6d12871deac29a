/**
 * Records that streams lose records, before they do: a killed repair must not leave a log that is intact, but shorter
 * than the cluster knows. Only streams without other voters can lose records in one folder.
 * @module
 */
import { present } from "../base/assert.ts";
import { concurrently } from "../base/concurrently.ts";
import { encodeMetaChange, type MetaChange } from "../catalogue/change.ts";
import { streamsPerChangeMax } from "../catalogue/change-kinds.ts";
import type { NewEnds } from "../consumer/rewind.ts";
import type { Disk } from "../host/disk.ts";
import type { RepairableFolder } from "../log/data-folder.ts";
import { markRepaired } from "../log/repaired-marker.ts";
import { stateless } from "../log/state/log-state.ts";
import type { GroupLog } from "../log/state/types.ts";
import { BatchKind } from "../model/batch.ts";
import { metaGroup } from "../model/stream-name.ts";
import { resumeLog } from "../replica/sole-voter.ts";
import { isOwnLog, isSuccessor, votersIn } from "../wire/own-log.ts";

/** Concurrent changes share a sync. */
const logsAtOnce = 500;

/**
 * A node that is its whole cluster records the branches itself. Any other node gives up its votes in these streams, and leaves
 * the rest to a recovery (`cluster/start/resume-repaired.ts`), which prefers an observer's longer copy.
 */
export async function recordLoss(
  folder: RepairableFolder,
  ends: NewEnds,
  { disk, path, hasObservers }: { disk: Disk; path: string; hasObservers: boolean },
): Promise<void> {
  if (ends.size === 0) return;
  const meta = folder.log(metaGroup);
  // rule repair-asks-observers
  if (meta && isOwnLog(meta, [folder.diskId]) && !hasObservers) return await appendBranches(meta, ends);
  const groups = [...ends.keys()];
  await markRepaired(disk, path, groups);
  await concurrently(groups, logsAtOnce, async (group) => {
    // A new journal has reset the generation.
    for (let log = folder.peek(group); log && !isSuccessor(log); log = folder.peek(group))
      await folder.nextGeneration(group);
  });
}

async function appendBranches(meta: GroupLog, ends: NewEnds): Promise<void> {
  // Another node may have fetched a batch of the last term that this disk never synced.
  await resumeLog(meta, present(votersIn(meta.note)[0], "the catalogue has one voter"));
  meta.attach(stateless);
  const append = (change: MetaChange) =>
    meta.append({ kind: BatchKind.records, recordCount: 1, payload: encodeMetaChange(change), freesSpace: true });
  await append({ kind: "featureUsed", feature: "branches" });
  const all = [...ends];
  for (let at = 0; at < all.length; at += streamsPerChangeMax)
    await append({ kind: "branched", ends: new Map(all.slice(at, at + streamsPerChangeMax)) });
}
