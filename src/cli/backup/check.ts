/**
 * `tailrace restore --check` and `--save-plan`: reads and verifies all data of a backup.
 * @module
 */

import { bytesOf, type CopiedLog, countOf } from "../../archive/manifest.ts";
import { checkLog } from "../../backup/check-log.ts";
import { type ChoiceOptions, chooseBackup } from "../../backup/choice.ts";
import { damageJson, damageLines, lossesOf, reportFiles, salvageHint } from "../../backup/damage-report.ts";
import { forEachLog } from "../../backup/for-each-log.ts";
import { flagsOf, selectionOf } from "../../backup/selection.ts";
import { allDamageOf, type PartChoice } from "../../backup/survey.ts";
import { shellWord } from "../../base/shell-word.ts";
import { counted, formatBytes } from "../../base/units.ts";
import { keptBytesOf } from "../../model/archive-list.ts";
import { CommandError } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { printResult } from "../common/output.ts";
import { type PlanOptions, printPreview, savePlan } from "../common/plan-file.ts";
import { jsonOf } from "./manifest-json.ts";
import { openStore } from "./open-store.ts";
import { withProgress } from "./progress.ts";

export interface CheckOptions extends ChoiceOptions, PlanOptions {
  readonly part: PartChoice;
}

/** A plan is for one backup, and the flags that choose what is restored. */
export function subjectOf(backup: string, options: CheckOptions): string {
  return [backup, flagsOf(selectionOf(options)), options.part !== "largest" && `--part ${options.part}`]
    .filter(Boolean)
    .join(" ");
}

export async function checkBackup(place: string, options: CheckOptions): Promise<void> {
  const store = openStore(place);
  const manifest = await chooseBackup(store, options, notice);
  const totalBytesOf = (log: CopiedLog) => bytesOf(log) + (log.archived ? keptBytesOf(log.archived) : 0);
  const { damaged, bytes } = await withProgress(async (tally) => {
    const check = async (log: CopiedLog) => {
      const survey = await checkLog(store, log, tally);
      return allDamageOf(survey).length > 0 ? survey : undefined;
    };
    const countDone = tally.step("checking streams", manifest.logs.length);
    const surveys = await forEachLog(manifest.logs, totalBytesOf, check, countDone);
    return { damaged: surveys.filter((survey) => survey !== undefined), bytes: tally.bytes };
  });
  const facts = {
    ...(options.json && jsonOf(manifest)),
    checkedBytes: bytes,
    damaged: damageJson(damaged, options.part),
  };
  if (options.savePlan !== undefined) {
    // A backup that is only cold, or was just removed, must not be given up.
    if (damaged.length > 0) await reportFiles(store, manifest, damaged, notice);
    const losses = damaged.flatMap((survey) => lossesOf(survey, options.part));
    const subject = subjectOf(manifest.name, options);
    const file = await savePlan(options.savePlan, { command: "restore", subject, lostNodes: [], losses });
    const flags = subject.split(" ").slice(1).map(shellWord);
    const command = [`tailrace restore ${shellWord(place)} DIR`, ...flags, `--plan ${shellWord(file)}`].join(" ");
    const lines = [
      ...damageLines(damaged, options.part),
      `A restore of backup ${manifest.name} of cluster ${manifest.clusterId} has ${countOf(manifest)}, and loses all later records`,
      `Nothing was changed. Next: stop all nodes of the old cluster, and run "${command}" with an empty folder`,
    ];
    return await printPreview(options, [facts], lines.join("\n"));
  }
  if (damaged.length === 0) {
    const content = `${countOf(manifest)}, ${formatBytes(bytes)}, of cluster ${manifest.clusterId}`;
    return await printResult(options, facts, `backup ${manifest.name} is intact: ${content}`);
  }
  const hint = await reportFiles(store, manifest, damaged, notice);
  await printResult(options, facts, damageLines(damaged, options.part).join("\n"));
  const files = counted(damaged.flatMap(allDamageOf).length, "damaged file");
  throw new CommandError(
    `Backup ${manifest.name} of cluster ${manifest.clusterId} has ${files}. ${hint}. Otherwise restore the rest with --accept-loss. ${salvageHint}.`,
  );
}
