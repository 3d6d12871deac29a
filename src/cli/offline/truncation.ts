/**
 * Truncates corrupt logs and files. If the journal is intact, each log truncation is recorded in the journal as usual.
 * @module
 */

import type { Disk } from "../../host/disk.ts";
import type { RepairableFolder } from "../../log/data-folder.ts";
import { shortenFile } from "../../log/files.ts";
import type { Excess } from "./log-findings.ts";
import { isChanged, type LogPlan } from "./repair-plan.ts";

/** Truncates each sealed segment after its last batch. The excess bytes must be in quarantine already. */
export async function truncateExcess(disk: Disk, path: string, excess: readonly Excess[]): Promise<void> {
  for (const { file: name, position } of excess) await shortenFile(disk, `${path}/${name}`, position);
}

/** Truncates or removes each changed log according to its plan. The dropped data must be in quarantine already. */
export async function truncateLogs(folder: RepairableFolder, plans: readonly LogPlan[]): Promise<void> {
  for (const plan of plans) {
    const { log, end, inSegments, lost } = plan;
    const { group } = log.known;
    if (!isChanged(plan) || folder.log(group) === undefined) continue;
    if (end === undefined || inSegments === undefined) await folder.remove(group);
    else if (lost !== undefined || log.excess.length === 0) await folder.truncateCorrupt(group, inSegments);
  }
}
