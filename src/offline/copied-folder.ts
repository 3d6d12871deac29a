/**
 * A node doesn't join its cluster while its data folder is marked as a copy of another node's folder.
 * `repair --keep-disk-id` removes that marker.
 * @module
 */

import * as path from "node:path";
import { shellWord } from "../base/shell-word.ts";
import type { DiskReads } from "../host/disk.ts";
import { systemHash } from "../host/hash.ts";
import type { OfflineHost } from "../host/host.ts";
import { openToRepair } from "../log/data-folder.ts";
import { loadId } from "../log/format/folder-id.ts";
import { readMembers } from "../log/members-file.ts";
import { BootstrapFile, type CopyRecord, readCopyRecord } from "../membership/bootstrap-file.ts";
import { resumeHint } from "../model/branch.ts";
import { keepFolderHint } from "../model/repair-advice.ts";
import { metaGroup } from "../model/stream-name.ts";
import { isOwnLog } from "../wire/own-log.ts";
import { changingFolder, noDataFolder, readingFolder } from "./check/open-folder.ts";
import { recordLoss } from "./record-loss.ts";

/** Returns `undefined` if the folder is not marked as a copy. */
export async function copyRecordOf(disk: DiskReads, folder: string): Promise<CopyRecord | undefined> {
  const id = await loadId(disk, folder, systemHash);
  if (!id) throw noDataFolder(folder);
  const copy = await readCopyRecord(folder, disk, systemHash);
  return copy?.diskId === Buffer.from(id.diskId).toString("hex") ? copy : undefined;
}

/** Explains how to use a copied folder. */
export function copyLines(folder: string, { original, isOutdated }: CopyRecord): string[] {
  if (isOutdated) {
    return [
      `${folder} is an old copy, such as a disk snapshot. If the cluster has other voters, move the folder away, and start the node with an empty folder.`,
      `${keepFolderHint}.`,
      `Only if no other folder is more complete, run "tailrace repair ${shellWord(folder)} --alone"`,
    ];
  }
  return [
    `${folder} is a copy: the node at ${original} has used the same disk id in the cluster, so a node with this folder cannot join. Either:`,
    `  run "tailrace repair ${shellWord(folder)} --new-disk-id --node-id NEW" to make it a new node, and start it with --node-id NEW. If the cluster had only one node, the copy starts its own cluster. Or`,
    `  run "tailrace repair ${shellWord(folder)} --keep-disk-id --accept-loss" if the other data folder is the copy. Stop the other node first`,
  ];
}

/** Runs `repair --keep-disk-id`. Returns false if the folder is still marked as a copy. */
export async function keepDiskId(
  host: OfflineHost,
  folder: string,
  { acceptLoss = false },
  print: (lines: readonly string[]) => Promise<void>,
): Promise<boolean> {
  const absolute = path.resolve(folder);
  const copy = await readingFolder(absolute, ({ disk }) => copyRecordOf(disk, absolute));
  if (!copy) {
    await print(["nothing to do: this data folder is not marked as a copy"]);
    return true;
  }
  if (copy.isOutdated) {
    await print(copyLines(absolute, copy));
    return false;
  }
  if (!acceptLoss) {
    await print([
      `This data folder would replace the data folder of the node at ${copy.original}.`,
      "Records acknowledged only by that node would be lost, and their offsets may be reused.",
      "Nothing was changed. Stop that node permanently, then run this again with --accept-loss",
    ]);
    return false;
  }
  await changingFolder(host, absolute, async (locked) => {
    await recordLossOfOnlyCopies(locked, absolute);
    const file = await BootstrapFile.open(absolute, locked.disk, systemHash);
    await file.saveCopy(undefined);
  });
  await print([
    `done: a node with this data folder can join its cluster again. Never restart the node at ${copy.original} with its old data folder`,
    `Retention and expiry are paused for streams that have no other voter. ${resumeHint}`,
  ]);
  return true;
}

/** The other node may have extended any stream whose only voter has this disk id. */
async function recordLossOfOnlyCopies(host: OfflineHost, path: string): Promise<void> {
  const folder = await openToRepair({ ...host, path, hash: systemHash });
  try {
    const ends = new Map<number, number>();
    for (const group of folder.groups()) {
      const log = folder.peek(group);
      if (log && group !== metaGroup && isOwnLog(log, [folder.diskId])) ends.set(group, log.durableEnd.offset);
    }
    const hasObservers = Boolean((await readMembers(host.disk, path, systemHash))?.observers.length);
    await recordLoss(folder, ends, { disk: host.disk, path, hasObservers });
  } finally {
    await folder.close();
  }
}
