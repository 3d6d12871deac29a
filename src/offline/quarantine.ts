/**
 * The quarantine of a repair. A repair deletes nothing: it moves the data that it doesn't keep to a new folder below
 * `aside/`, at the same relative paths.
 * @module
 */

import { present } from "../base/assert.ts";
import { sameBytes } from "../base/bytes.ts";
import type { Disk, DiskReads } from "../host/disk.ts";
import type { Hash } from "../host/hash.ts";
import { createFile, readAt, withFile, writeSynced } from "../log/disk/files.ts";
import type { FolderId } from "../log/format/folder-id.ts";
import { isSegmentFile, parseSegmentName, segmentName } from "../log/format/format.ts";
import { nextQuarantineName, unflushedFileName } from "../log/recovery/log-quarantine.ts";
import { checkId } from "./check/id-check.ts";
import type { JournaledBatches } from "./check/journal-check.ts";
import type { CheckedLog } from "./check/log-check.ts";
import { logFolderPath } from "./check/segment-places.ts";
import { type LogPlan, losesUnflushed } from "./repair-plan.ts";

/** Files are copied in chunks of this size. */
const pieceBytes = 1 << 20;

/** The folder in a quarantine with the `id` file that its repair has chosen. */
export const plannedFolder = "planned";

/** The quarantine folder of one repair. */
export class Quarantine {
  readonly #disk: Disk;
  readonly #path: string;
  /** Path within the data folder, such as `aside/1`. */
  readonly name: string;

  private constructor(disk: Disk, path: string, name: string) {
    this.#disk = disk;
    this.#path = path;
    this.name = name;
  }

  /**
   * Creates a folder with the next free number.
   * @param path The data folder.
   */
  static async make(disk: Disk, path: string): Promise<Quarantine> {
    const name = await nextQuarantineName(disk, path);
    await disk.makeFolder(`${path}/${name}`);
    await disk.syncFolder(`${path}/aside`);
    await disk.syncFolder(path);
    return new Quarantine(disk, path, name);
  }

  /** Writes a new file, and syncs it. */
  async write(name: string, parts: readonly Uint8Array[]): Promise<void> {
    await writeSynced(this.#disk, await this.#prepare(name), parts);
    await this.#syncFolderOf(name);
  }

  /**
   * Moves a file or folder, if it exists.
   * @param name Path within the data folder.
   */
  async move(name: string): Promise<void> {
    const from = `${this.#path}/${name}`;
    const folder = parentOf(from);
    if (!(await this.#disk.list(folder))?.includes(from.slice(folder.length + 1))) return;
    await this.#disk.rename(from, await this.#prepare(name));
    await this.#syncFolderOf(name);
    await this.#disk.syncFolder(folder);
  }

  /**
   * Copies a file's bytes from `position` on, if there are any. The name of a partial copy ends in `.from-POSITION`.
   */
  async copyFrom(name: string, position: number): Promise<void> {
    await withFile(this.#disk, `${this.#path}/${name}`, async (file) => {
      const sizeBytes = await file.size();
      if (sizeBytes <= position) return;
      const copyName = position === 0 ? name : `${name}.from-${position}`;
      const copy = await createFile(this.#disk, await this.#prepare(copyName));
      for (let at = position; at < sizeBytes; at += pieceBytes) {
        await copy.write([await readAt(file, at, pieceBytes)], at - position);
      }
      await copy.sync();
      await copy.close();
      await this.#syncFolderOf(copyName);
    });
  }

  /**
   * Quarantines the data that the repair drops from a log. If the last remaining segment loses a suffix, this method
   * only copies the suffix: the segment is truncated later.
   * @param keepsJournal Whether the repair keeps the journal, and so the disk id.
   */
  async takeDropped(plan: LogPlan, keepsJournal: boolean): Promise<void> {
    const { log, end, inSegments } = plan;
    const { base, journaled } = log.known;
    // Above the flushed position, only later segments prove the loss. They stay until the truncation, or an interrupted
    // repair would leave a shorter log that looks intact.
    const areProof = keepsJournal && losesUnflushed(plan);
    const folder = logFolderPath(log.known);
    for (const { file, position } of log.excess) {
      // If no part of the file belongs to the log, move it. Truncating it would leave an empty file, which would be
      // mistaken for a segment.
      if (position === 0) await this.move(file);
      else await this.copyFrom(file, position);
    }
    await this.#writeJournaled(folder, journaled, end?.index ?? base.index);
    if (inSegments) await this.copyFrom(`${folder}/${segmentName(inSegments.segment)}`, inSegments.position);
    for (const name of (await this.#disk.list(`${this.#path}/${folder}`)) ?? []) {
      if (!isSegmentFile(name)) continue;
      const first = present(parseSegmentName(name.replace(/index$/, "log")), "a segment file's name is not an index");
      if (inSegments !== undefined && first <= inSegments.segment) continue;
      await (areProof ? this.copyFrom(`${folder}/${name}`, 0) : this.move(`${folder}/${name}`));
    }
  }

  /** Copies a whole log, and leaves the original in place. */
  async copyLog({ known: { group, logNumber, base, journaled } }: CheckedLog): Promise<void> {
    const folder = `groups/${group}/${logNumber}`;
    for (const name of (await this.#disk.list(`${this.#path}/${folder}`)) ?? []) {
      if (isSegmentFile(name)) await this.copyFrom(`${folder}/${name}`, 0);
    }
    await this.#writeJournaled(folder, journaled, base.index);
  }

  async #writeJournaled(folder: string, journaled: JournaledBatches, firstIndex: number): Promise<void> {
    const parts: Uint8Array[] = [];
    for (let index = firstIndex; index < journaled.endIndex; index++) {
      for (const { batch } of await journaled.at(index)) parts.push(batch.header, batch.payload);
    }
    if (parts.length > 0) await this.write(`${folder}/${unflushedFileName}`, parts);
  }

  /** Creates the parent folders of a quarantined file, and returns its path. */
  async #prepare(name: string): Promise<string> {
    const path = `${this.#path}/${this.name}/${name}`;
    await this.#disk.makeFolder(parentOf(path));
    return path;
  }

  /** Syncs the parent folders of a quarantined file. */
  async #syncFolderOf(name: string): Promise<void> {
    let folder = parentOf(`${this.#path}/${this.name}/${name}`);
    for (; folder.length > this.#path.length; folder = parentOf(folder)) await this.#disk.syncFolder(folder);
  }
}

/**
 * Disk ids that a folder had before earlier repairs, or was about to get from them. Omits disk ids that were stored
 * with a different node id: they belong to the original folder, from which this folder was copied.
 */
export async function formerDisks(
  disk: DiskReads,
  path: string,
  { nodeId, diskId }: FolderId,
  hash: Hash,
): Promise<readonly Uint8Array[]> {
  const disks: Uint8Array[] = [];
  const quarantines = ((await disk.list(`${path}/aside`)) ?? []).map((name) => `${path}/aside/${name}`);
  for (const folder of quarantines.flatMap((one) => [one, `${one}/${plannedFolder}`])) {
    if ((await disk.list(folder))?.includes("id") !== true) continue;
    const { id } = await checkId(disk, folder, hash);
    if (id?.nodeId === nodeId && !sameBytes(id.diskId, diskId)) disks.push(id.diskId);
  }
  return disks;
}

export function parentOf(path: string): string {
  return path.slice(0, path.lastIndexOf("/"));
}
