/**
 * `tailrace verify DIR`: checks a stopped node's folder for corruption.
 * @module
 */
import { diskAdvice } from "../../base/disk-advice.ts";
import { DiskError, NoRoomError } from "../../base/disk-errors.ts";
import { systemClock } from "../../host/clock.ts";
import { systemHash } from "../../host/hash.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { standardOutput } from "../output.ts";
import { openBar, type Progress } from "../progress.ts";
import { type CheckedFolder, checkFolder } from "./folder-check.ts";
import { readingFolder } from "./open-folder.ts";
import { findingLines, isCorrupt, jsonOfCheck, summaryLine } from "./report.ts";

export interface VerifyOptions {
  readonly json?: boolean;
  readonly quiet?: boolean;
}

/** Runs the command. Resolves with the exit code: 0 if the folder is intact, 1 if it is corrupt. */
export async function verifyFolder(folder: string, options: VerifyOptions): Promise<number> {
  const startMs = systemClock.monotonicMs();
  return await withDiskHints(() =>
    readingFolder(folder, (read) =>
      withProgress(options.quiet === true, ({ stop, ...shown }) =>
        checkFolder(read, { hash: systemHash, ...shown }, async (checked) => {
          stop();
          await printReport(checked, systemClock.monotonicMs() - startMs, options);
          return isCorrupt(checked) ? exitCodes.failed : exitCodes.ok;
        }),
      ),
    ),
  );
}

async function printReport(checked: CheckedFolder, elapsedMs: number, options: VerifyOptions): Promise<void> {
  const output = standardOutput();
  if (options.json) {
    await output.write(`${JSON.stringify(jsonOfCheck(checked, elapsedMs))}\n`);
    return;
  }
  const shown = checked.findings.filter(({ kind }) => kind === "damage" || !options.quiet);
  const lines = shown.flatMap((finding) => findingLines(checked, finding));
  if (isCorrupt(checked) || !options.quiet) lines.push(summaryLine(checked, elapsedMs));
  if (isCorrupt(checked)) lines.push(`"tailrace repair ${checked.path}" shows what can be kept. It changes nothing`);
  if (lines.length > 0) await output.write(`${lines.join("\n")}\n`);
}

/** Callbacks for the progress bar of a check. */
interface ShownProgress {
  readonly sized: (bytes: number) => Promise<void>;
  readonly progress: (bytes: number) => void;
  /** Removes the bar, so that other output can follow. */
  readonly stop: () => void;
}

/** Shows a progress bar until `work` ends or calls `stop`. */
export async function withProgress<T>(isQuiet: boolean, work: (shown: ShownProgress) => Promise<T>): Promise<T> {
  let bar: Progress | undefined;
  let done = 0;
  const sized = async (bytes: number) => {
    bar = await openBar(bytes, isQuiet);
  };
  const progress = (bytes: number) => {
    done += bytes;
    bar?.update(done, 0);
  };
  const stop = () => {
    bar?.stop();
    bar = undefined;
  };
  try {
    return await work({ sized, progress, stop });
  } finally {
    stop();
  }
}

/** Turns disk errors into messages with a hint. */
export async function withDiskHints<T>(work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (!(error instanceof NoRoomError || error instanceof DiskError)) throw error;
    const isForbidden = error.code === "EACCES" || error.code === "EPERM";
    const hint = isForbidden ? "Run this command as the user that runs the node" : diskAdvice(error.code).todo;
    throw new CommandError(`${error.message}. ${hint}.`);
  }
}
