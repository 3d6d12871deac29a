/**
 * `tailrace backup --list`.
 * @module
 */
import { holdNames, holdsFolder } from "../../archive/holds.ts";
import { backupNames, readManifest, readSummary } from "../../archive/manifest.ts";
import type { Store } from "../../archive/store.ts";
import { isBackupFailure } from "../../backup/backup-error.ts";
import { noBackup } from "../../backup/choice.ts";
import { flagsOf } from "../../backup/selection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { exitCodes, isExplained } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { printResult } from "../common/output.ts";
import { columns } from "../common/table.ts";
import { jsonOf } from "./manifest-json.ts";
import { openStore } from "./open-store.ts";

/** The exit code is `failed` if a manifest can't be read. */
export async function listBackups(place: string, options: ClientOptions): Promise<number> {
  const store = openStore(place);
  const names = await backupNames(store);
  await reportStrayHolds(store, names);
  if (names.length === 0) throw noBackup(store);
  const rows = [["BACKUP", "CLUSTER", "STREAMS"]];
  let exitCode: number = exitCodes.ok;
  for (const name of names) {
    try {
      const manifest = options.json ? await readManifest(store, name) : undefined;
      if (manifest) await printResult(options, jsonOf(manifest), "");
      const summary = options.json ? undefined : await readSummary(store, name);
      if (summary) rows.push([name, summary.clusterId, `${summary.streamCount} ${flagsOf(summary.selection)}`.trim()]);
    } catch (error) {
      if (!isBackupFailure(error)) throw error;
      notice(error.message);
      exitCode = exitCodes.failed;
    }
  }
  if (!options.json) await printResult(options, {}, columns(rows));
  return exitCode;
}

async function reportStrayHolds(store: Store, backups: readonly string[]): Promise<void> {
  try {
    for (const name of await holdNames(store)) {
      if (backups.includes(name)) continue;
      const what = `The hold ${holdsFolder}${name} in ${store.name} has no backup, but keeps trimmed and deleted records`;
      notice(`${what}. Unless that backup is still running, delete this file.`);
    }
  } catch (error) {
    if (!isExplained(error)) throw error;
    notice(error.message);
  }
}
