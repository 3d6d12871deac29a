/**
 * Chooses the backup and the streams that `restore` reads.
 * @module
 */

import {
  backupNames,
  type Manifest,
  readManifest,
  readSummary,
  type Selection,
  type Summary,
} from "../archive/manifest.ts";
import type { Store } from "../archive/store.ts";
import { BackupError, isBackupFailure } from "./backup-error.ts";
import { checkMatches, flagsOf, isChosen, selectionOf } from "./selection.ts";

export interface ChoiceOptions extends Partial<Selection> {
  /** Name of the backup. Defaults to the newest. */
  readonly backup?: string;
  /** Id of the cluster whose newest backup is wanted. */
  readonly cluster?: string;
}

/** Returns the manifest with only the chosen logs. Warns if the user may have meant another backup. */
export async function chooseBackup(
  store: Store,
  options: ChoiceOptions,
  notify: (message: string) => void,
): Promise<Manifest> {
  const selection = selectionOf(options);
  const names = await backupNames(store);
  const name = options.backup ?? (await newestOf(store, names, options.cluster, notify));
  const manifest = name !== undefined && names.includes(name) ? await readManifest(store, name) : undefined;
  if (manifest === undefined) throw noBackup(store, name);
  if (manifest.selection !== undefined) {
    notify(`Backup ${name} has only some of its cluster's streams: it was made with ${flagsOf(manifest.selection)}.`);
  }
  checkMatches(selection, manifest.logs, `backup ${name}`);
  return { ...manifest, logs: manifest.logs.filter((log) => isChosen(selection, log.name)) };
}

async function newestOf(
  store: Store,
  names: readonly string[],
  cluster: string | undefined,
  notify: (message: string) => void,
): Promise<string | undefined> {
  const all: Summary[] = [];
  const matches = ({ clusterId }: Summary) => cluster === undefined || clusterId === cluster;
  for (const name of names.toReversed()) {
    try {
      const summary = await readSummary(store, name);
      if (summary !== undefined) all.push(summary);
    } catch (error) {
      // A manifest that can't be read matters only if it may be the newest one.
      if (!isBackupFailure(error) || !all.some(matches)) throw error;
    }
  }
  const newest = all.find(matches);
  if (newest === undefined) {
    if (all.length === 0) return undefined;
    const hint = `"tailrace backup ${store.name} --list" lists the backups and their clusters`;
    throw new BackupError(`${store.name} has no backup of cluster ${cluster}. ${hint}.`, "notFound");
  }
  const others = new Set(all.filter(matches).map(({ clusterId }) => clusterId));
  others.delete(newest.clusterId);
  if (others.size > 0) {
    const taken = `Taking the newest, ${newest.name} of cluster ${newest.clusterId}`;
    const hint = `For another cluster, add ${[...others].map((id) => `--cluster ${id}`).join(" or ")}`;
    notify(`${store.name} has backups of ${others.size + 1} clusters. ${taken}. ${hint}.`);
  }
  const whole = all.find(({ clusterId, selection }) => clusterId === newest.clusterId && selection === undefined);
  if (whole !== undefined && whole !== newest) {
    notify(`Taking the newest backup, ${newest.name}. For the newest with all streams, add --backup ${whole.name}.`);
  }
  return newest.name;
}

export function noBackup(store: Store, name?: string): BackupError {
  const hint = `"tailrace backup ${store.name} --list" lists the backups`;
  const message =
    name === undefined
      ? `${store.name} has no complete backup. Check the path`
      : `${store.name} has no backup ${name}. ${hint}`;
  return new BackupError(`${message}.`, "notFound");
}
