/**
 * `tailrace repair DIR`: shows which data of a corrupt folder can be kept, and repairs the folder on request.
 * @module
 */

import * as path from "node:path";
import { shellWord } from "../../base/shell-word.ts";
import { systemClock } from "../../host/clock.ts";
import { systemHash } from "../../host/hash.ts";
import { systemHost } from "../../host/host.ts";
import { nodeDisk } from "../../host/node-disk.ts";
import { isExchangeOpen } from "../../log/recovery/new-journal.ts";
import { checkFolder } from "../../offline/check/folder-check.ts";
import { changingFolder, noDataFolder, readingFolder } from "../../offline/check/open-folder.ts";
import { copyLines, copyRecordOf, keepDiskId } from "../../offline/copied-folder.ts";
import { type Print, planFor, type RepairOptions, repairOn } from "../../offline/repair.ts";
import { planLines } from "../../offline/repair-lines.ts";
import { lossPlanOf } from "../../offline/repair-losses.ts";
import { isNeeded, losesNothing, startingEmpty } from "../../offline/repair-plan.ts";
import { corruptionsIn, findingLines, isCorrupt, jsonOfCheck, startFirstLines } from "../../offline/report.ts";
import { checkBootstrap } from "../../offline/small-files.ts";
import { giveUpObservers } from "../../offline/without-observers.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { lossLines, type PlanOptions, printPreview, readPlan, savePlan } from "../common/plan-file.ts";
import { loggedProgress } from "../common/progress.ts";
import { withDiskHints } from "./verify.ts";

export interface RepairFlags extends RepairOptions, PlanOptions {
  /** Only show the plan, even with `alone` or `newDiskId`. */
  readonly dryRun?: boolean;
  /** Make this folder the original, even though it is marked as a copy of another node's folder. */
  readonly keepDiskId?: boolean;
  /** The observers for which the repaired node shall no longer wait. */
  readonly without?: readonly string[];
}

const endsNote = "Each offset is where this folder's copy ends. If no other node had more, nothing is lost.";

/** With thousands of streams, the lists don't show which of several folders is the best. */
const emptiedNote = (count: number) =>
  `Streams that start empty: ${count}. Repair the folder with the fewest, and keep the others: they may have these streams.`;

/** Receives the command's output. */
interface Report {
  readonly print: Print;
  /** The result of the check that the plan is based on, in the format of `verify --json`. */
  check?: object;
  hasPlan?: boolean;
}

/** Runs the command. Resolves with the exit code, which is 0 if the folder needs no further repair, or a plan was saved. */
export async function repairFolder(folder: string, flags: RepairFlags): Promise<number> {
  // Lines instead of a bar, because the report is printed between the steps.
  const progress = loggedProgress(systemClock, notice);
  return await runAndPrint(folder, { ...flags, step: progress.step }).finally(progress.stop);
}

async function runAndPrint(folder: string, options: RepairFlags): Promise<number> {
  if (!options.json)
    return await run(folder, options, { print: (lines) => printPreview(options, [], lines.join("\n")) });
  const lines: string[] = [];
  const report: Report = {
    print: async (more) => {
      for (const line of more) if (line !== "") lines.push(line);
    },
  };
  let exitCode: number | undefined;
  try {
    exitCode = await run(folder, options, report);
    return exitCode;
  } finally {
    // A failed repair may have made changes, so its report is printed, too.
    const facts = {
      folder: path.resolve(folder),
      needsRepair: exitCode !== exitCodes.ok || report.hasPlan === true,
      check: report.check,
      report: lines,
    };
    if (lines.length > 0) await printPreview(options, [facts], lines.join("\n"));
  }
}

async function run(folder: string, options: RepairFlags, report: Report): Promise<number> {
  return await withDiskHints(async () => {
    if (options.nodeId !== undefined && !options.newDiskId) {
      throw new CommandError("--node-id needs --new-disk-id: a data folder keeps its node id.", exitCodes.usage);
    }
    if (options.keepDiskId) {
      if (options.newDiskId || options.alone) {
        throw new CommandError("--keep-disk-id can't be combined with --new-disk-id or --alone.", exitCodes.usage);
      }
      return (await keepDiskId(systemHost, folder, options, report.print)) ? exitCodes.ok : exitCodes.failed;
    }
    const { without } = options;
    if (without) {
      const isDone = await giveUpObservers(systemHost, folder, { ...options, without }, report.print);
      return isDone ? exitCodes.ok : exitCodes.failed;
    }
    const saved =
      options.plan === undefined ? undefined : readPlan(options.plan, options.alone ? "repair --alone" : "repair");
    const isDryRun = options.dryRun || options.savePlan !== undefined;
    if (isDryRun || !(saved || options.acceptLoss || options.newDiskId || options.alone))
      return await showPlan(folder, options, report);
    const absolute = path.resolve(folder);
    if (!(await nodeDisk().list(absolute))?.includes("id")) throw noDataFolder(absolute);
    await changingFolder(systemHost, absolute, (host) => repairOn(host, absolute, { ...options, saved }, report.print));
    return exitCodes.ok;
  });
}

/** Prints what a repair would do, and changes nothing. */
async function showPlan(folder: string, options: RepairFlags, report: Report): Promise<number> {
  const { print } = report;
  const beginMs = systemClock.monotonicMs();
  return await readingFolder(folder, async (read) => {
    await checkBootstrap(read.disk, read.path);
    if (await isExchangeOpen(nodeDisk(), read.path)) {
      await print(["a repair of this folder was interrupted. Run it again with --accept-loss, or with its --plan"]);
      return exitCodes.failed;
    }
    return await checkFolder(read, { hash: systemHash, alone: options.alone, step: options.step }, async (checked) => {
      const plan = await planFor(checked, options, read.disk);
      report.check = jsonOfCheck(checked, systemClock.monotonicMs() - beginMs);
      const losses = lossPlanOf(plan);
      const file = options.savePlan === undefined ? undefined : await savePlan(options.savePlan, losses);
      if (!isNeeded(plan)) {
        const copy = await copyRecordOf(read.disk, read.path);
        await print(copy ? copyLines(read.path, copy) : ["no corruption found: there is nothing to repair"]);
        return copy ? exitCodes.failed : exitCodes.ok;
      }
      const isIntact = (options.alone || options.newDiskId) && !isCorrupt(checked);
      const flags = [...(isIntact ? [] : ["with --accept-loss"]), ...(options.dryRun ? ["without --dry-run"] : [])];
      const emptied = startingEmpty(plan).length;
      report.hasPlan = file !== undefined;
      const next =
        file === undefined
          ? `the command again ${flags.join(" and ")}`
          : `"tailrace ${losses.command} ${shellWord(folder)} --plan ${shellWord(file)}"`;
      await print([
        ...corruptionsIn(checked).flatMap((finding) => findingLines(checked, finding)),
        "",
        "A repair would do this:",
        ...planLines(plan).map((line) => `  ${line}`),
        "",
        ...(file === undefined ? [] : lossLines(losses)),
        ...(file !== undefined && options.alone ? [endsNote] : []),
        ...(options.alone && emptied > 0 ? [emptiedNote(emptied)] : []),
        ...(losesNothing(plan) ? ["The repair loses nothing."] : []),
        ...(options.alone || options.newDiskId ? [] : startFirstLines(checked)),
        `Nothing was changed. Back up the folder, then run ${next}`,
      ]);
      return isIntact || file !== undefined ? exitCodes.ok : exitCodes.failed;
    });
  });
}
