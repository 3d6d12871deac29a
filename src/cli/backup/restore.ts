/**
 * `tailrace restore`: restores a backup, and says what to do next.
 * @module
 */

import { countOf, streamsOf } from "../../archive/manifest.ts";
import { chooseBackup } from "../../backup/choice.ts";
import { damageJson, damageLines, salvageHint } from "../../backup/damage-report.ts";
import { expiryWarnings } from "../../backup/expiry.ts";
import { capacityWarnings, restoreAdvice } from "../../backup/restore-advice.ts";
import { restoreFolder } from "../../backup/restore-folder.ts";
import { findArchive, strandedWarnings } from "../../backup/stranded.ts";
import { shellWord } from "../../base/shell-word.ts";
import { counted } from "../../base/units.ts";
import { systemHost } from "../../host/host.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { printResult } from "../common/output.ts";
import { readPlan } from "../common/plan-file.ts";
import { withDiskHints } from "../offline/verify.ts";
import { type CheckOptions, subjectOf } from "./check.ts";
import { jsonOf } from "./manifest-json.ts";
import { openStore } from "./open-store.ts";
import { withProgress } from "./progress.ts";

interface RestoreOptions extends CheckOptions {
  /** Defaults to a random id. */
  readonly nodeId?: string;
  /** The location of the old cluster's archive. */
  readonly archive?: string;
  readonly acceptLoss?: boolean;
  /** If false, retention by age and expiry at a fixed time are turned off. */
  readonly retention: boolean;
  /** If false, idle lifetimes and expiry at a fixed time are removed. */
  readonly lifetimes: boolean;
}

export async function restore(place: string, dataFolder: string, options: RestoreOptions): Promise<void> {
  const store = openStore(place);
  const plan = options.plan === undefined ? undefined : readPlan(options.plan, "restore");
  const [backup = "", ...flags] = plan?.subject.split(" ") ?? [];
  if (plan && plan.subject !== subjectOf(backup, options)) {
    const saved =
      flags.length === 0 ? "without --streams, --exclude or --part" : `with ${flags.map(shellWord).join(" ")}`;
    throw new CommandError(`The plan was saved ${saved}. Give the same flags, or save a new plan.`, exitCodes.usage);
  }
  const chosen = await chooseBackup(store, plan ? { ...options, backup } : options, notice);
  const archive = await findArchive(store, chosen, options.archive, openStore);
  const manifest = { ...chosen, archiveId: chosen.archiveId ?? archive?.archiveId };
  const { nodeId, part, acceptLoss = false, retention, lifetimes } = options;
  const source = { store, manifest, part, acceptLoss, planned: plan?.losses, retention, lifetimes, notify: notice };
  const outcome = await withDiskHints(() => restoreFolder(systemHost, dataFolder, source, { nodeId, withProgress }));
  const { manifest: restored, damaged, expiring } = outcome;
  const { start, hints, next } = restoreAdvice(outcome, { place, archive: options.archive });
  for (const warning of expiryWarnings(expiring)) notice(warning);
  for (const warning of archive ? await strandedWarnings(archive.store, restored) : []) notice(warning);
  if (damaged.length > 0) notice(`${salvageHint}.`);
  for (const warning of capacityWarnings(streamsOf(restored).length, outcome.facts)) notice(warning);
  const loss = damaged.length === 0 ? "" : `, ${counted(damaged.length, "log")} damaged`;
  const lines = [
    ...damageLines(damaged, options.part),
    `restored backup ${manifest.name} of cluster ${manifest.clusterId} to ${dataFolder}: ${countOf(restored)}${loss}`,
    start,
  ];
  const retentionPaused = restored.logs.length > 0;
  const facts = {
    ...(options.json && jsonOf(restored)),
    folder: dataFolder,
    damaged: damageJson(damaged, options.part),
    expiring,
    retentionPaused,
  };
  await printResult(options, facts, [...lines, ...hints, next].join("\n"));
  for (const hint of options.json ? hints : []) notice(`${hint}.`);
}
