/**
 * Checks the files after a clean stop. Only the files of existing logs may remain. Files that belong to truncated
 * ranges, or to replaced or deleted logs, must be gone.
 * @module
 */

import { readU32 } from "../../base/bytes.ts";
import { hasValidHeader } from "../../log/format/batch-reader.ts";
import { batchHeader, indexName, parseSegmentName, segmentName, tableFile } from "../../log/format/format.ts";
import { BatchKind } from "../../model/batch.ts";
import { must } from "../common/must.ts";
import { FolderNode } from "../storage/folder-node.ts";
import type { GroupModel } from "./model.ts";
import type { LogWorld } from "./world.ts";

/** Compares the folders of all groups with the model. */
export function checkFiles(world: LogWorld): void {
  for (const group of namesIn(world, "/data/groups")) {
    const model = world.groups.get(Number(group));
    must(model?.stage === "made", `group ${group} still has a folder, but its stage is ${model?.stage}`);
    const logs = namesIn(world, `/data/groups/${group}`);
    must(logs.length <= 1, `group ${group} has more than one log: ${logs.join(" and ")}`);
    for (const log of logs) checkLog(model, namesIn(world, `/data/groups/${group}/${log}`));
  }
  const tables = namesIn(world, "/data/journal").filter((name) => name.startsWith(tableFile.prefix));
  must(tables.length <= 1, `old tables remain: ${tables.join(" ")}`);
  const leftover = namesIn(world, "/data/leftover");
  must(leftover.length === 0, `deleted files remain: ${leftover.join(" ")}`);
}

/** Searches all bytes of the journal's files for batches of these groups. */
export function checkPurged(world: LogWorld, gone: ReadonlySet<number>): void {
  for (const { path, node } of world.disk.files()) {
    if (!/\/journal\/\d+$/.test(path)) continue;
    const bytes = new Uint8Array(node.size);
    node.read(bytes, 0);
    // Records begin at multiples of 8.
    for (let at = 0; at + batchHeader.bytes <= bytes.length; at += 8) {
      const group = readU32(bytes, at + batchHeader.groupAt);
      if (gone.has(group))
        must(!hasValidHeader(bytes, at, world.hash), `after a purge, ${path} has a batch of group ${group} at ${at}`);
    }
  }
}

function checkLog(model: GroupModel, names: readonly string[]): void {
  const { group, base } = model;
  const begun = names.map(parseSegmentName).filter((index) => index !== undefined);
  must(begun.length === 0 || begun.includes(base), `group ${group}: no segment starts at the base, ${base}`);
  for (const index of begun) {
    const isOne = model.batchAt(index)?.kind === BatchKind.checkpoint;
    must(isOne, `group ${group}: a segment starts at ${index}, which is not a checkpoint`);
  }
  const known = new Set(begun.flatMap((index) => [segmentName(index), indexName(index)]));
  const other = names.filter((name) => !known.has(name));
  must(other.length === 0, `group ${group}: unexpected files remain: ${other.join(" ")}`);
}

function namesIn(world: LogWorld, path: string): string[] {
  const folder = world.disk.find(path);
  return folder instanceof FolderNode ? [...folder.names.keys()].sort() : [];
}
