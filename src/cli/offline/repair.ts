/**
 * `tailrace repair DIR`: says what of a damaged folder can be kept, and makes it startable again when told to.
 * Nothing is deleted; and killed at any moment it can be run again:
 * - Segments under wrong names are renamed first, and all is checked again.
 * - Data that is not kept is first moved or copied to `aside/`. The rest is then as damaged as before.
 * - Where the journal is whole, each damaged log is ended by a cut in the journal, as the log does it itself.
 * - Where it is not, or the folder is to become another disk, tails are moved to segments, a new journal and id are
 *   written beside the old ones, and then exchanged with them. The old journal's going aside is the commit point.
 * - Last, logs whose only voter was this folder's old disk get the new one as voter. A folder that leaves its cluster gets all logs.
 * - The original of a copied folder may run. So the copy votes nowhere, or starts a cluster of its own if the original was alone.
 * @module
 */
import * as path from "node:path";
import { newClusterId } from "../../base/cluster-id.ts";
import { DataFolderError } from "../../base/disk-errors.ts";
import { systemClock } from "../../host/clock.ts";
import type { Disk, DiskReads } from "../../host/disk.ts";
import { lockFolder } from "../../host/folder-lock.ts";
import { systemHash } from "../../host/hash.ts";
import { nodeDisk } from "../../host/node-disk.ts";
import { systemRandom } from "../../host/random.ts";
import { openToRepair } from "../../log/data-folder.ts";
import { type FolderId, makeId } from "../../log/folder-id.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { printResult, standardOutput } from "../output.ts";
import { Aside, formerDisks } from "./aside.ts";
import { copyLines, copyRecordOf, keepDiskId } from "./copied-folder.ts";
import { type CheckedFolder, checkFolder } from "./folder-check.ts";
import { catalogueCheckpoint } from "./new-catalogue.ts";
import { draftName, exchange, isExchangeOpen, writeDraft } from "./new-journal.ts";
import { readingFolder } from "./open-folder.ts";
import { placeLogs } from "./place-logs.ts";
import { renameSegments } from "./rename-segments.ts";
import { cutExcess, cutLogs } from "./repair-cut.ts";
import {
  isChanged,
  isNeeded,
  losesNothing,
  planLines,
  planRepair,
  type RepairPlan,
  type RepairWish,
  renameLines,
} from "./repair-plan.ts";
import { findingLines, isDamaged, jsonOfCheck } from "./report.ts";
import { metaGroup } from "./streams-seen.ts";
import { explained } from "./verify.ts";
import { takeOver, VotersSeen } from "./voters.ts";

export interface RepairOptions extends RepairWish {
  readonly acceptLoss?: boolean;
  /** With `newDiskId`: the name of the new node. */
  readonly nodeId?: string;
  /** The folder was found to be a copy, and is to count as the original. */
  readonly keepDiskId?: boolean;
  readonly json?: boolean;
}

/** Takes what the command has to say. */
interface Report {
  print(lines: readonly string[]): Promise<void>;
  /** The folder as a plan found it, in the form of `verify --json`. */
  check?: object;
}

/** Runs the command; resolves with the exit code: 0 where nothing is, or is left, to be repaired. */
export async function repairFolder(folder: string, options: RepairOptions): Promise<number> {
  if (!options.json)
    return await run(folder, options, { print: (lines) => standardOutput().write(`${lines.join("\n")}\n`) });
  const lines: string[] = [];
  const report: Report = { print: async (more) => void lines.push(...more.filter((line) => line !== "")) };
  let exitCode: number | undefined;
  try {
    exitCode = await run(folder, options, report);
    return exitCode;
  } finally {
    // A repair that fails may have changed something before.
    const facts = {
      folder: path.resolve(folder),
      needsRepair: exitCode !== exitCodes.ok,
      check: report.check,
      report: lines,
    };
    if (lines.length > 0) await printResult(options, facts, "");
  }
}

async function run(folder: string, options: RepairOptions, report: Report): Promise<number> {
  return await explained(async () => {
    if (options.nodeId !== undefined && !options.newDiskId) {
      throw new CommandError("--node-id needs --new-disk-id: a data folder keeps its node id.", exitCodes.usage);
    }
    if (options.keepDiskId) {
      if (options.newDiskId || options.alone) {
        throw new CommandError("--keep-disk-id can't be combined with --new-disk-id or --alone.", exitCodes.usage);
      }
      return await keepDiskId(folder, options, report.print);
    }
    if (!options.acceptLoss && !options.newDiskId && !options.alone) return await showPlan(folder, report);
    const absolute = path.resolve(folder);
    await repair(absolute, options, report);
    return exitCodes.ok;
  });
}

/** Says what a repair would do, and changes nothing. */
async function showPlan(folder: string, report: Report): Promise<number> {
  const { print } = report;
  const beginMs = systemClock.monotonicMs();
  return await readingFolder(folder, async (read) => {
    if (await isExchangeOpen(nodeDisk(), read.path)) {
      await print(["a repair of this folder was interrupted. Run it again with --accept-loss"]);
      return exitCodes.failed;
    }
    return await checkFolder(read, { hash: systemHash }, async (checked) => {
      refuseHopeless(checked);
      report.check = jsonOfCheck(checked, systemClock.monotonicMs() - beginMs);
      const plan = planRepair(checked, {}, await formerOf(checked, read.disk));
      if (!isNeeded(plan)) {
        const copy = await copyRecordOf(read.disk, read.path);
        await print(copy ? copyLines(read.path, copy) : ["no damage found: there is nothing to repair"]);
        return copy ? exitCodes.failed : exitCodes.ok;
      }
      const found = checked.findings.filter(({ kind }) => kind === "damage");
      await print([
        ...found.flatMap((finding) => findingLines(checked, finding)),
        ...["", "A repair would do this:", ...planLines(plan).map((line) => `  ${line}`), ""],
        ...(losesNothing(plan) ? ["The repair loses nothing."] : []),
        "Nothing was changed. Back up the folder, then run the command again with --accept-loss",
      ]);
      return exitCodes.failed;
    });
  });
}

async function repair(folder: string, options: RepairOptions, { print }: Report): Promise<void> {
  const disk = nodeDisk();
  const names = await disk.list(folder);
  if (!names?.includes("id")) {
    const todo = "Give the folder that a node uses as --data";
    throw new DataFolderError(`${folder} is not a tailrace data folder: it has no id file`, todo);
  }
  const lock = await lockFolder(folder);
  if (!lock) {
    throw new DataFolderError(
      `The data folder ${folder} is in use by a running node`,
      "Stop that node, then run the repair again",
    );
  }
  try {
    // The folder is locked already, for all that follows.
    await repairOn({ ...disk, lock: async () => ({ release: async () => {} }) }, folder, options, print);
  } finally {
    await lock.release();
  }
}

/**
 * Repairs a folder that is locked by who calls.
 * @param disk Whose lock is to be had for the asking.
 * @param say Told what is done, and last how it ended, line by line.
 */
export async function repairOn(
  disk: Disk,
  folder: string,
  options: RepairOptions,
  say: (lines: readonly string[]) => Promise<void>,
): Promise<void> {
  if (await isExchangeOpen(disk, folder)) {
    const aside = await Aside.make(disk, folder);
    await exchange(disk, folder, () => aside.move("journal"));
  } else {
    // Of one that was cut short before anything of it counted.
    await disk.remove(`${folder}/${draftName}`);
  }
  const asides: string[] = [];
  let step = await nextStep(disk, folder, options, say);
  const isRenamed = step.kind === "renamed";
  // Each time more files have their names, so this ends.
  for (; step.kind === "renamed"; step = await nextStep(disk, folder, options, say)) asides.push(...step.asides);
  if (step.kind === "prepared") {
    const { plan, aside } = step;
    asides.push(aside.name);
    if (plan.isNewDisk) await exchange(disk, folder, () => aside.move("journal"));
    else if (plan.mendsId) await putId(disk, folder, plan.checked.id.bytes);
    const named = await throughTheLog(disk, folder, plan);
    if (named > 0) await say([`this disk is now the voter of ${named} logs`]);
    await confirm(disk, folder);
  } else if (!isRenamed) {
    await say(["no damage found: there is nothing to repair"]);
    return;
  }
  const kept = asides.map((name) => `${folder}/${name}`).join(" and ");
  await say([`repaired: the folder is whole. ${kept === "" ? "Nothing was lost" : `What was not kept is in ${kept}`}`]);
}

type Step =
  | { readonly kind: "whole" }
  /** Segments have their names, and the folder is to be checked again. */
  | { readonly kind: "renamed"; readonly asides: readonly string[] }
  | { readonly kind: "prepared"; readonly plan: RepairPlan; readonly aside: Aside };

/** Checks the folder, and does what comes first. */
async function nextStep(
  disk: Disk,
  folder: string,
  options: RepairOptions,
  say: (lines: readonly string[]) => Promise<void>,
): Promise<Step> {
  const voters = new VotersSeen();
  const visit = voters.visit.bind(voters);
  return await checkFolder({ path: folder, disk }, { hash: systemHash, visit }, async (checked): Promise<Step> => {
    refuseHopeless(checked);
    const plan = planRepair(checked, options, await formerOf(checked, disk));
    if (!isNeeded(plan)) return { kind: "whole" };
    if (!options.acceptLoss && isDamaged(checked)) {
      throw new CommandError(`${folder} is damaged. Run "tailrace repair ${folder}" to see what a repair would lose.`);
    }
    if (plan.misplaced.length > 0) {
      await say(renameLines(plan));
      return { kind: "renamed", asides: await renameSegments(disk, folder, systemHash, plan.misplaced) };
    }
    await say(planLines(plan));
    const id = plan.isNewDisk ? newId(checked, options) : undefined;
    const aside = await prepare(disk, folder, plan, voters, id);
    if (id && options.newDiskId) await say([`node id: ${id.nodeId}`]);
    return { kind: "prepared", plan, aside };
  });
}

/** All that comes before the commit point: what is not kept goes aside, and a new journal is written beside the old. */
async function prepare(
  disk: Disk,
  folder: string,
  plan: RepairPlan,
  voters: VotersSeen,
  id: FolderId | undefined,
): Promise<Aside> {
  const { checked, logs } = plan;
  const aside = await Aside.make(disk, folder);
  await aside.write("report.json", [
    new TextEncoder().encode(`${JSON.stringify(jsonOfCheck(checked, 0), undefined, 2)}\n`),
  ]);
  await aside.copyFrom("id", 0);
  for (const log of logs.filter(isChanged)) {
    await aside.takeRest(log);
    await cutExcess(disk, folder, log.log.excess);
  }
  if (plan.catalogue?.old) await aside.copyLog(plan.catalogue.old);
  if (id) {
    const catalogue = checkpointOf(plan, id.diskId);
    const logs = await placeLogs(disk, plan, { voters, hash: systemHash, catalogue });
    await writeDraft(disk, folder, systemHash, { id, logs });
  }
  return aside;
}

/** The first checkpoint of a rebuilt catalogue. */
function checkpointOf({ catalogue }: RepairPlan, diskId: Uint8Array): Uint8Array | undefined {
  const nowMicros = systemClock.nowMicros();
  const clusterId = Buffer.from(newClusterId(nowMicros, systemRandom.bytes(16)), "hex");
  const around = { hash: systemHash, nowMicros, clusterId };
  return catalogue && catalogueCheckpoint(catalogue, { diskId, life: 0 }, around);
}

/** Another disk, and another key; a copy of a folder is another node, too. */
function newId({ id }: CheckedFolder, { newDiskId, nodeId }: RepairOptions): FolderId {
  const made = makeId(systemRandom, nodeId);
  return newDiskId || !id.id ? made : { ...made, nodeId: id.id.nodeId };
}

/** Puts a whole id file in the place of the damaged one. */
async function putId(disk: Disk, folder: string, bytes: Uint8Array): Promise<void> {
  const file = await disk.open(`${folder}/id.new`, { create: true });
  await file?.write([bytes], 0);
  await file?.sync();
  await file?.close();
  await disk.rename(`${folder}/id.new`, `${folder}/id`);
  await disk.syncFolder(folder);
}

/** Repairs through the log itself: a start, truncations, voters, a clean stop. Returns how many logs have another voter now. */
async function throughTheLog(disk: Disk, folder: string, plan: RepairPlan): Promise<number> {
  const opened = await openToRepair({
    ...{ path: folder, disk, clock: systemClock, hash: systemHash, random: systemRandom },
  });
  try {
    if (!plan.isNewDisk) {
      await cutLogs(opened, plan.logs);
      const checkpoint = checkpointOf(plan, opened.diskId);
      if (checkpoint) await opened.log(metaGroup)?.install(checkpoint);
    }
    return await takeOver(opened, plan.formerDisks, plan.isAlone);
  } finally {
    await opened.close();
  }
}

/** A repair that left something damaged is none. */
async function confirm(disk: Disk, folder: string): Promise<void> {
  await checkFolder({ path: folder, disk }, { hash: systemHash }, async (checked) => {
    if (!isDamaged(checked)) return;
    const lines = checked.findings.filter(({ kind }) => kind === "damage").flatMap((one) => findingLines(checked, one));
    throw new Error(`the repaired folder is damaged: ${lines.join("; ")}`);
  });
}

/** @throws {DataFolderError} What is left can't be made a folder that starts. */
function refuseHopeless({ id, path: folder }: CheckedFolder): void {
  if (id.id) return;
  const what = `${folder}/id is damaged and can't be repaired: the journal can't be read without it`;
  throw new DataFolderError(what, "Restore this file from a backup of the same folder");
}

async function formerOf({ id, path: folder }: CheckedFolder, disk: DiskReads): Promise<readonly Uint8Array[]> {
  return id.id ? await formerDisks(disk, folder, id.id, systemHash) : [];
}
