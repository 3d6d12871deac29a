/**
 * Finds out why a serving node is degraded or not ready.
 * @module
 */

import { counted } from "../base/units.ts";
import type { DataFolder } from "../log/state/types.ts";
import { resumeHint } from "../model/branch.ts";
import { freeSpaceReserve } from "../model/disk-advice.ts";
import type { Limits } from "../model/limits.ts";
import { earlierRepairHint } from "../model/loss-plan.ts";
import type { Notice } from "../model/notice.ts";
import { repairStep } from "../model/repair-advice.ts";
import type { ServerHealth } from "../routing/cluster-view.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { metaGroup } from "../stream/meta-log.ts";
import { hasOtherVoters } from "../wire/own-log.ts";
import type { NodeContext } from "./context.ts";

export const corruptJournalAdvice =
  "The node serves the batches that it can verify, but may not start again. " +
  'Run "tailrace backup" now. Then, even if that fails, stop the node, and run "tailrace repair" on its data folder. ' +
  "Let each repaired node catch up before you stop the next";

const snapshotFull =
  "it can't store more streams, because its journal files are too small. Delete streams, or restart it with a larger " +
  "--journal-file-bytes. The journal takes at most 1/16 of its volume";

/** @param degradedFor A problem outside the data folder, if there is one. */
export function servingHealth(folder: DataFolder, degradedFor: string | undefined): ServerHealth {
  const { noSpace, journalCorruption } = folder;
  if (noSpace) {
    const what = noSpace.code === freeSpaceReserve ? "accepts no appends" : "rejects some appends";
    return { kind: "degraded", why: `it ${what}: ${noSpace.message}`, rejectsAppends: true };
  }
  if (journalCorruption !== undefined)
    return { kind: "degraded", why: `its journal is corrupt (${journalCorruption}). ${corruptJournalAdvice}` };
  if (folder.isSnapshotFull) return { kind: "degraded", why: snapshotFull };
  if (degradedFor !== undefined) return { kind: "degraded", why: degradedFor };
  const corruptCount = folder.corruptLogs;
  if (corruptCount === 0) return { kind: "serving" };
  const elsewhere = whyNotStandalone(folder) === undefined ? "" : `. ${earlierRepairHint}`;
  return {
    kind: "degraded",
    why: `corruption keeps ${corruptCount} of its streams from accepting appends. If this persists while all nodes run, ${repairStep({ folder: folder.path })}${elsewhere}`,
  };
}

/**
 * If the data folder belongs to a cluster, returns the reason why a standalone node must not serve it. The other nodes
 * may have more records, and may still accept appends.
 */
export function whyNotStandalone(folder: DataFolder): string | undefined {
  const catalogue = folder.log(metaGroup);
  if (!catalogue || !hasOtherVoters(catalogue, [folder.diskId])) return undefined;
  return "the data folder belongs to a cluster of several nodes. Start the node with --peer-listen and --seeds, as before";
}

/**
 * Explains that the node rejects appends, or soon will, because of `stored_max_bytes`. Undefined if the node's usage is
 * well below that limit.
 */
export function nearLimit({ storedBytes }: LocalStreams, { storedMaxBytes }: Limits): string | undefined {
  if (storedMaxBytes === 0 || storedBytes < almostFull * storedMaxBytes) return undefined;
  return `its streams hold ${storedBytes} bytes, and the limit stored_max_bytes is ${storedMaxBytes}: appends that don't fit are rejected`;
}

/** The node's problems with the archive. Empty until it serves. */
export function archiveNotices({ archive, status }: Pick<NodeContext, "archive" | "status">): Notice[] {
  if (status.state.kind !== "serving" || status.streams?.catalogue.facts.archiveId === undefined) return [];
  if (archive !== undefined) return archive.notices();
  const what = "archived records can't be read or uploaded, because there is no --archive";
  return [{ kind: "no_archive", severity: "problem", what, todo: "Restart with the same --archive on all nodes" }];
}

export function pauseNotices({ status }: Pick<NodeContext, "status">): Notice[] {
  const count = status.state.kind === "serving" ? status.state.streams.paused.size : 0;
  if (count === 0) return [];
  const what = `retention and expiry are paused for ${counted(count, "stream")} after a repair, a restore or a recovery, so disks and quotas may fill up`;
  return [
    {
      kind: "retention_paused",
      severity: "warning",
      what,
      todo: `${resumeHint}. With --dry-run, it lists the streams`,
    },
  ];
}

const almostFull = 0.95;
