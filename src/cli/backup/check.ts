/**
 * `tailrace restore --check`: reads and verifies all data of a backup.
 * @module
 */

import { bytesOf, countOf } from "../../archive/manifest.ts";
import type { Verified } from "../../archive/pieces.ts";
import { counted, formatBytes } from "../../base/units.ts";
import { forEachLog } from "../common/concurrently.ts";
import { CommandError } from "../common/exit.ts";
import { printResult } from "../common/output.ts";
import { openBar } from "../common/progress.ts";
import { type ChoiceOptions, chooseBackup } from "./choice.ts";
import { damageJson, damageLines, reportFiles, salvageHint } from "./damage-report.ts";
import { jsonOf } from "./manifest-json.ts";
import { openStore } from "./open-store.ts";
import { type PartChoice, surveyLog } from "./survey.ts";

export interface CheckOptions extends ChoiceOptions {
  readonly part: PartChoice;
  readonly json?: boolean;
}

export async function checkBackup(place: string, options: CheckOptions): Promise<void> {
  const store = openStore(place);
  const manifest = await chooseBackup(store, options);
  const { result: surveys, bytes } = await withProgress((count) =>
    forEachLog(manifest.logs, bytesOf, (log) => surveyLog(store, log, count)),
  );
  const damaged = surveys.filter(({ damage }) => damage.length > 0);
  const facts = { ...jsonOf(manifest), checkedBytes: bytes, damaged: damageJson(damaged, options.part) };
  if (damaged.length === 0) {
    const content = `${countOf(manifest)}, ${formatBytes(bytes)}, of cluster ${manifest.clusterId}`;
    return await printResult(options, facts, `backup ${manifest.name} is intact: ${content}`);
  }
  const hint = await reportFiles(store, manifest, damaged);
  await printResult(options, facts, damageLines(damaged, options.part).join("\n"));
  const files = counted(damaged.flatMap(({ damage }) => damage).length, "damaged file");
  throw new CommandError(
    `Backup ${manifest.name} of cluster ${manifest.clusterId} has ${files}. ${hint}. Otherwise restore the rest with --accept-loss. ${salvageHint}.`,
  );
}

/** Runs `work` with a progress bar. Also returns the total bytes that `work` reported through `count`. */
export async function withProgress<T>(
  work: (count: (run: Verified) => void) => Promise<T>,
): Promise<{ result: T; bytes: number }> {
  const progress = await openBar(Number.NaN, false);
  let [bytes, records] = [0, 0];
  try {
    const result = await work((run) => {
      bytes += run.bytes.length;
      records += run.end.offset - run.start.offset;
      progress.update(bytes, records);
    });
    return { result, bytes };
  } finally {
    progress.stop();
  }
}
