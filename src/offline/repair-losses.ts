/**
 * The plan that `repair --save-plan` writes, and its comparison with a later repair.
 * @module
 */
import { DataFolderError } from "../model/disk-errors.ts";
import { type Loss, type LossPlan, newPlanHint, whyBeyondPlan } from "../model/loss-plan.ts";
import { metaGroup } from "../model/stream-name.ts";
import { hexOf } from "../replica/core-batch.ts";
import { isNeeded, type RepairPlan, votersOf } from "./repair-plan.ts";
import { isCorrupt } from "./report.ts";

export function lossPlanOf(plan: RepairPlan): LossPlan {
  const { checked, logs, catalogue, emptied } = plan;
  const isAlone = plan.kind === "new cluster";
  const lossOf = (id: number, from = 0): Loss => ({ id, stream: checked.names.of(id) ?? "", from });
  const losses = [
    ...(catalogue ? [lossOf(metaGroup, catalogue.old?.end?.offset)] : []),
    ...logs
      .filter(({ outcome }) => isAlone || outcome !== "kept")
      .map(({ log, end }) => lossOf(log.known.group, end?.offset)),
    ...emptied.map((id) => lossOf(id)),
  ];
  const subject = checked.id.id ? hexOf(checked.id.id.diskId) : "";
  // An emptied stream may have a log too. The later row lists more.
  const byId = new Map(losses.map((loss) => [loss.id, loss]));
  const command = isAlone ? "repair --alone" : "repair";
  return { command, subject, lostNodes: [], losses: [...byId.values()], epoch: plan.repairCount };
}

/**
 * Whether a repair was completed after the plan was saved, and has left nothing for the plan to do.
 * @throws {DataFolderError} One was completed, but the folder has changed since.
 */
export function isCarriedOut(plan: RepairPlan, saved: LossPlan): boolean {
  const { checked, kind, repairCount, members, formerDisks } = plan;
  const isOwn = [lossPlanOf(plan).subject, ...formerDisks.map(hexOf)].includes(saved.subject);
  if (!isOwn || repairCount <= (saved.epoch ?? 0)) return false;
  // `--alone` replaces the disk id, and removes `members` until the next start.
  const isNewCluster =
    saved.subject !== lossPlanOf(plan).subject && members === undefined && votersOf(checked).length === 1;
  if (!isCorrupt(checked) && (kind === "new cluster" ? isNewCluster : !isNeeded(plan))) return true;
  const what = `Cannot repair ${checked.path}: this plan or a later one was already carried out, and the folder has changed since`;
  throw new DataFolderError(
    what,
    `Nothing was changed. If the folder needs another repair: ${newPlanHint.toLowerCase()}`,
  );
}

/** @throws {DataFolderError} The saved plan is for another folder, or lists fewer losses. */
export function checkWithinPlan(plan: RepairPlan, saved: LossPlan): void {
  const { checked, formerDisks, kind } = plan;
  const { subject, losses } = lossPlanOf(plan);
  // An interrupted repair may have replaced the disk id. But a new cluster that has grown since must not be split again.
  const former = kind === "new cluster" && votersOf(checked).length > 1 ? [] : formerDisks.map(hexOf);
  const isOther = saved.subject !== subject && !former.includes(saved.subject);
  const why = isOther ? "the plan is for another data folder" : whyBeyondPlan(saved.losses, losses);
  if (why !== undefined) throw new DataFolderError(`Cannot repair ${checked.path}: ${why}`, newPlanHint);
}
