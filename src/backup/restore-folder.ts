/**
 * Turns a backup into the data folder of a new cluster's first node. Streams keep their ids, and
 * their logs are restored byte for byte.
 * - Everything is written to a draft folder inside the data folder. When the draft is complete, its contents are moved
 *   up into the data folder. The file `id` is moved last, so that no node can start on a partial restore.
 * - A second run verifies the segments that are already in the draft, and fetches only the rest.
 * @module
 */

import * as path from "node:path";
import type { Disk } from "../host/disk.ts";
import { systemHash } from "../host/hash.ts";
import type { OfflineHost } from "../host/host.ts";
import { openToRepair } from "../log/data-folder.ts";
import { isVolumeEntry } from "../log/disk/volume-entries.ts";
import { makeId } from "../log/format/folder-id.ts";
import { restoreDraftName as draftName } from "../log/format/format.ts";
import { exchange, writeDraft } from "../log/recovery/new-journal.ts";
import { newClusterId } from "../model/cluster-id.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { skippedIndexes } from "../model/rebuilt-index.ts";
import { writeCatalogue } from "../offline/flush-logs.ts";
import { catalogueCheckpoint } from "../offline/new-catalogue.ts";
import { takeOver } from "../offline/take-over.ts";
import { BackupError } from "./backup-error.ts";
import { type RestoredLogs, restoreLogs, type Source } from "./restore-logs.ts";
import type { Tally } from "./tally.ts";

interface FolderOptions {
  /** Defaults to a random id. */
  readonly nodeId: string | undefined;
  /** Runs the steps that take long. */
  readonly withProgress: (work: (tally: Tally) => Promise<RestoredLogs>) => Promise<RestoredLogs>;
}

/** This file marks a draft as complete. Some of the draft's contents may already have been moved to the data folder. */
const readyName = "ready";

export async function restoreFolder(
  host: OfflineHost,
  dataFolder: string,
  source: Source,
  options: FolderOptions,
): Promise<RestoredLogs> {
  const [disk, folder] = [host.disk, path.resolve(dataFolder)];
  await checkEmpty(disk, folder);
  await disk.makeFolder(folder, { isPrivate: true });
  const lock = await disk.lock(folder);
  if (lock === undefined)
    throw new BackupError(`${folder} is in use by a node or another restore. Stop that process first.`);
  try {
    await checkEmpty(disk, folder);
    return await restoreInto(host, folder, source, options);
  } catch (error) {
    if (!(error instanceof NoSpaceError)) throw error;
    throw new BackupError(
      `${error.message}. Make the volume large enough for all streams, then run the command again.`,
    );
  } finally {
    await lock.release();
  }
}

async function checkEmpty(disk: Disk, folder: string): Promise<void> {
  const names = (await disk.list(folder)) ?? [];
  const others = names.filter((name) => name !== "lock" && name !== draftName && !isVolumeEntry(name));
  const isMoving = !names.includes("id") && (await disk.list(`${folder}/${draftName}`))?.includes(readyName);
  if (others.length === 0 || isMoving) return;
  const why = names.includes("id") ? "it is the data folder of a node" : `it contains "${others[0]}"`;
  throw new BackupError(`Cannot restore to ${folder}: ${why}. Give an empty folder.`);
}

async function restoreInto(
  host: OfflineHost,
  folder: string,
  source: Source,
  options: FolderOptions,
): Promise<RestoredLogs> {
  const { disk } = host;
  const draft = `${folder}/${draftName}`;
  const entriesOf = async (at: string) =>
    ((await disk.list(at)) ?? []).filter((name) => name !== "lock" && !isVolumeEntry(name));
  // An earlier run may have used another backup or node id. So discard everything that it wrote except its segments,
  // which are verified before they are reused.
  if ((await disk.list(`${folder}/groups`)) !== undefined) await disk.rename(`${folder}/groups`, `${draft}/groups`);
  for (const name of await entriesOf(folder)) if (name !== draftName) await disk.remove(`${folder}/${name}`);
  await disk.syncFolder(folder);
  for (const name of await entriesOf(draft)) if (name !== "groups") await disk.remove(`${draft}/${name}`);
  // Make the logs private: the data folder itself may be the root of a volume, and readable by everyone.
  await disk.makeFolder(`${draft}/groups`, { isPrivate: true });

  const written = await options.withProgress((tally) => writeFolder(host, draft, source, { ...options, tally }));
  const entries = await entriesOf(draft);
  await touch(disk, `${draft}/${readyName}`);
  await disk.syncFolder(draft);
  for (const names of [entries.filter((name) => name !== "id"), ["id"]]) {
    for (const name of names) await disk.rename(`${draft}/${name}`, `${folder}/${name}`);
    await disk.syncFolder(folder);
  }
  await disk.remove(draft);
  await disk.syncFolder(path.dirname(folder));
  return written;
}

/** Writes a complete data folder. */
async function writeFolder(
  host: OfflineHost,
  folder: string,
  source: Source,
  { nodeId, tally }: Pick<FolderOptions, "nodeId"> & { readonly tally: Tally },
): Promise<RestoredLogs> {
  const { disk, clock, random } = host;
  const restored = await restoreLogs(host, folder, source, tally);
  const { placed, streams, emptied, settings, facts, catalogueEnd } = restored;
  const id = makeId(random, nodeId);
  const catalogue = {
    old: undefined,
    // A stream's id is the index of the catalogue batch that created it. Readers may still know the ids of streams that
    // were created after the backup, so skip ahead to keep new streams from reusing those ids.
    index: catalogueEnd.index + skippedIndexes,
    offset: catalogueEnd.offset,
    term: catalogueEnd.term,
    sinceMicros: catalogueEnd.appendTimeMicros,
    streams,
    emptied,
    ends: new Map(restored.manifest.logs.map(({ id, nextOffset }) => [id, nextOffset])),
    clusterId: undefined,
    settings,
    facts,
  };
  const nowMicros = clock.nowMicros();
  const clusterId = Buffer.from(newClusterId(nowMicros, random.bytes(16)), "hex");
  const checkpoint = catalogueCheckpoint(
    catalogue,
    { diskId: id.diskId, generation: 0 },
    { hash: systemHash, nowMicros, clusterId },
  );
  const first = await writeCatalogue(disk, folder, { hash: systemHash, checkpoint, logNumber: 1 });
  await writeDraft(disk, folder, systemHash, {
    id,
    logs: [first, ...placed],
    packs: facts.features.includes("packed_streams"),
  });
  await exchange(disk, folder, async () => {});
  // The empty file `policy` makes the node reject unknown callers even before it has read the access policy.
  if (facts.policy !== undefined) await touch(disk, `${folder}/policy`);

  const opened = await openToRepair({ ...host, path: folder, hash: systemHash });
  try {
    await takeOver(opened, [], true, tally.step);
  } finally {
    await opened.close();
  }
  return restored;
}

async function touch(disk: Disk, file: string): Promise<void> {
  await (await disk.open(file, { create: true }))?.close();
}
