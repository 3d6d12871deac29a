/**
 * `tailrace restore --check`, which the workload of backups and the operator run.
 * @module
 */
import type { Manifest } from "../../archive/manifest.ts";
import type { Store } from "../../archive/store.ts";
import { checkLog } from "../../backup/check-log.ts";
import { damageJson, damageLines, reportFiles } from "../../backup/damage-report.ts";
import { allDamageOf, type PartChoice, type Survey } from "../../backup/survey.ts";
import { unshownStep } from "../../model/begin-step.ts";

export const noTally = { bytes: 0, add() {}, step: unshownStep };

export interface DamagedLog {
  readonly name: string;
  readonly lost?: readonly { readonly firstOffset?: number }[];
}

/** Notes the damage for the next backup, and returns it. */
export async function checkBackup(store: Store, manifest: Manifest, part: PartChoice, notify: (line: string) => void) {
  const surveys: Survey[] = [];
  for (const log of manifest.logs) surveys.push(await checkLog(store, log, noTally));
  const damaged = surveys.filter((survey) => allDamageOf(survey).length > 0);
  if (damaged.length > 0) await reportFiles(store, manifest, damaged, notify);
  for (const line of damageLines(damaged, part)) notify(line);
  return damageJson(damaged, part) as readonly DamagedLog[];
}
