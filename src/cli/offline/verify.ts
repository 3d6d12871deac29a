/**
 * `tailrace verify DIR`: checks a stopped node's folder for corruption.
 * @module
 */

import { shellWord } from "../../base/shell-word.ts";
import { systemClock } from "../../host/clock.ts";
import { systemHash } from "../../host/hash.ts";
import { isDiskFailure } from "../../log/disk/files.ts";
import { type BeginStep, unshownStep } from "../../model/begin-step.ts";
import { diskAdvice } from "../../model/disk-advice.ts";
import { type CheckedFolder, type CheckOptions, checkFolder } from "../../offline/check/folder-check.ts";
import { type ReadFolder, readingFolder } from "../../offline/check/open-folder.ts";
import {
  corruptionsIn,
  findingLines,
  isCorrupt,
  jsonOfCheck,
  startFirstLines,
  summaryLine,
} from "../../offline/report.ts";
import { smallFileFindings } from "../../offline/small-files.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { standardOutput } from "../common/output.ts";
import { openBar, type Progress } from "../common/progress.ts";

export interface VerifyOptions {
  readonly json?: boolean;
  readonly quiet?: boolean;
}

/** Runs the command. Resolves with the exit code: 0 if the folder is intact, 1 if it is corrupt. */
export async function verifyFolder(folder: string, options: VerifyOptions): Promise<number> {
  const startMs = systemClock.monotonicMs();
  const wanted = { quiet: options.quiet === true, takeFaultless() {} };
  return await checkWithProgress(folder, wanted, async (ofLogs, { disk }) => {
    const checked = { ...ofLogs, findings: [...ofLogs.findings, ...(await smallFileFindings(disk, ofLogs))] };
    await printReport(checked, systemClock.monotonicMs() - startMs, options, isCorrupt(ofLogs));
    return isCorrupt(checked) ? exitCodes.failed : exitCodes.ok;
  });
}

async function printReport(
  checked: CheckedFolder,
  elapsedMs: number,
  options: VerifyOptions,
  needsRepair: boolean,
): Promise<void> {
  const output = standardOutput();
  if (options.json) {
    await output.write(`${JSON.stringify(jsonOfCheck(checked, elapsedMs))}\n`);
    return;
  }
  const shown = options.quiet ? corruptionsIn(checked) : checked.findings;
  const lines = shown.flatMap((finding) => findingLines(checked, finding));
  if (isCorrupt(checked) || !options.quiet) lines.push(summaryLine(checked, elapsedMs));
  if (needsRepair)
    lines.push(
      ...startFirstLines(checked),
      `"tailrace repair ${shellWord(checked.path)}" shows what can be kept. It changes nothing`,
    );
  if (lines.length > 0) await output.write(`${lines.join("\n")}\n`);
}

/** Locks and checks a stopped node's folder, and shows a progress bar until it calls `use`. */
export async function checkWithProgress<T>(
  folder: string,
  {
    quiet = false,
    ...options
  }: Pick<CheckOptions, "visit" | "visitFrame" | "wants" | "takeFaultless"> & { quiet?: boolean },
  use: (checked: CheckedFolder, folder: ReadFolder) => Promise<T>,
): Promise<T> {
  let bar: Progress | undefined = await openBar(Number.NaN, quiet, { hasRecords: false });
  let done = 0;
  const step: BeginStep = (name, total) => (bar?.step ?? unshownStep)(name, total);
  const sized = async (bytes: number) => {
    bar?.stop();
    bar = await openBar(bytes, quiet);
  };
  const progress = (bytes: number) => {
    done += bytes;
    bar?.update(done, 0);
  };
  const stopBar = () => {
    bar?.stop();
    bar = undefined;
  };
  const check = (read: ReadFolder) =>
    checkFolder(read, { ...options, hash: systemHash, step, sized, progress }, (checked) => {
      stopBar();
      return use(checked, read);
    });
  return await withDiskHints(() => readingFolder(folder, check)).finally(stopBar);
}

/** Turns disk errors into messages with a hint. */
export async function withDiskHints<T>(work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (!isDiskFailure(error)) throw error;
    const isForbidden = error.code === "EACCES" || error.code === "EPERM";
    const hint = isForbidden ? "Run this command as the user that runs the node" : diskAdvice(error.code).todo;
    throw new CommandError(`${error.message}. ${hint}.`);
  }
}
