/**
 * `tailrace backup --list`.
 * @module
 */
import { holdNames, holdsFolder } from "../../archive/holds.ts";
import { backupNames, readManifest, streamsOf } from "../../archive/manifest.ts";
import type { Store } from "../../archive/store.ts";
import { noBackup } from "../../backup/choice.ts";
import { flagsOf } from "../../backup/selection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { exitCodes, isExplained } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { printResults } from "../common/output.ts";
import { columns } from "../common/table.ts";
import { jsonOf } from "./manifest-json.ts";
import { openStore } from "./open-store.ts";

/** The exit code is `failed` if a manifest can't be read. */
export async function listBackups(place: string, options: ClientOptions): Promise<number> {
  const store = openStore(place);
  const names = await backupNames(store);
  await reportStrayHolds(store, names);
  if (names.length === 0) throw noBackup(store);
  const facts: object[] = [];
  const rows = [["BACKUP", "CLUSTER", "STREAMS"]];
  let exitCode: number = exitCodes.ok;
  for (const name of names) {
    try {
      const manifest = await readManifest(store, name);
      if (manifest === undefined) continue;
      facts.push(jsonOf(manifest));
      rows.push([name, manifest.clusterId, `${streamsOf(manifest).length} ${flagsOf(manifest.selection)}`.trim()]);
    } catch (error) {
      if (!isExplained(error)) throw error;
      notice(error.message);
      exitCode = exitCodes.failed;
    }
  }
  await printResults(options, facts, columns(rows));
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
