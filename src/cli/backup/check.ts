/**
 * `tailrace restore --check`: reads and verifies all data of a backup.
 * @module
 */

import { bytesOf, type CopiedLog, countOf } from "../../archive/manifest.ts";
import type { Store } from "../../archive/store.ts";
import { damagedObjectsOf } from "../../backup/archived-part.ts";
import { type ChoiceOptions, chooseBackup } from "../../backup/choice.ts";
import { damageJson, damageLines, reportFiles, salvageHint } from "../../backup/damage-report.ts";
import { allDamageOf, type PartChoice, type Survey, surveyLog } from "../../backup/survey.ts";
import { type Tally, withProgress } from "../../backup/tally.ts";
import { forEachLog } from "../../base/concurrently.ts";
import { counted, formatBytes } from "../../base/units.ts";
import { keptBytesOf } from "../../model/archive-list.ts";
import { CommandError } from "../common/exit.ts";
import { printResult } from "../common/output.ts";
import { jsonOf } from "./manifest-json.ts";
import { openStore } from "./open-store.ts";

export interface CheckOptions extends ChoiceOptions {
  readonly part: PartChoice;
  readonly json?: boolean;
}

export async function checkBackup(place: string, options: CheckOptions): Promise<void> {
  const store = openStore(place);
  const manifest = await chooseBackup(store, options);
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
  const hint = await reportFiles(store, manifest, damaged);
  await printResult(options, facts, damageLines(damaged, options.part).join("\n"));
  const files = counted(damaged.flatMap(allDamageOf).length, "damaged file");
  throw new CommandError(
    `Backup ${manifest.name} of cluster ${manifest.clusterId} has ${files}. ${hint}. Otherwise restore the rest with --accept-loss. ${salvageHint}.`,
  );
}

async function checkLog(store: Store, log: CopiedLog, tally: Tally): Promise<Survey> {
  const survey = await surveyLog(store, log, ({ bytes, start, end }) =>
    tally.add(bytes.length, end.offset - start.offset),
  );
  const archiveDamage = await damagedObjectsOf(store, log, ({ start, end }) =>
    tally.add(end.bytes - start.bytes, end.offset - start.offset),
  );
  return { ...survey, archiveDamage };
}
