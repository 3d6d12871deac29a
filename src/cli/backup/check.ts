/**
 * `tailrace restore --check`: reads and verifies all data of a backup.
 * @module
 */

import { bytesOf, type CopiedLog, countOf } from "../../archive/manifest.ts";
import { checkLog } from "../../backup/check-log.ts";
import { type ChoiceOptions, chooseBackup } from "../../backup/choice.ts";
import { damageJson, damageLines, reportFiles, salvageHint } from "../../backup/damage-report.ts";
import { forEachLog } from "../../backup/for-each-log.ts";
import { allDamageOf, type PartChoice } from "../../backup/survey.ts";
import { counted, formatBytes } from "../../base/units.ts";
import { keptBytesOf } from "../../model/archive-list.ts";
import { CommandError } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { printResult } from "../common/output.ts";
import { jsonOf } from "./manifest-json.ts";
import { openStore } from "./open-store.ts";
import { withProgress } from "./progress.ts";

export interface CheckOptions extends ChoiceOptions {
  readonly part: PartChoice;
  readonly json?: boolean;
}

export async function checkBackup(place: string, options: CheckOptions): Promise<void> {
  const store = openStore(place);
  const manifest = await chooseBackup(store, options, notice);
  const totalBytesOf = (log: CopiedLog) => bytesOf(log) + (log.archived ? keptBytesOf(log.archived) : 0);
  const { surveys, bytes } = await withProgress(async (tally) => {
    const surveys = await forEachLog(manifest.logs, totalBytesOf, (log) => checkLog(store, log, tally));
    return { surveys, bytes: tally.bytes };
  });
  const damaged = surveys.filter((survey) => allDamageOf(survey).length > 0);
  const facts = { ...jsonOf(manifest), checkedBytes: bytes, damaged: damageJson(damaged, options.part) };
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
