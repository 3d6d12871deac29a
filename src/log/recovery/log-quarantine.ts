/**
 * Keeps a replaced log below `aside/`, in the layout of `tailrace repair`. The log's folder is renamed, so only its
 * unflushed batches need space.
 *
 * Those batches are written to the folder before the journal records the replacement. After a crash, their file tells
 * recovery to quarantine the folder instead of removing it.
 * @module
 */

import type { Disk, DiskReads } from "../../host/disk.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { writeSynced } from "../disk/files.ts";

/** The file with the batches that were only in the journal. */
export const unflushedFileName = "from-journal";

/** @param folder Within the data folder. Undefined if the disk had no space to keep the log. */
export type OnQuarantined = (group: number, folder: string | undefined) => void;

export class LogQuarantine {
  readonly #disk: Disk;
  readonly #path: string;
  readonly #report: OnQuarantined | undefined;
  /** A process uses one folder, because a recovery may give up thousands of logs. */
  #name: string | undefined;

  constructor(disk: Disk, path: string, report: OnQuarantined | undefined) {
    this.#disk = disk;
    this.#path = path;
    this.#report = report;
  }

  /**
   * Precedes the replacement of a log. On a full disk, some of its unflushed batches are lost.
   * @throws {NoSpaceError} Too many files are open.
   */
  async prepare(group: number, logNumber: number, unflushed: readonly Uint8Array[]): Promise<void> {
    const folder = `groups/${group}/${logNumber}`;
    const file = `${this.#path}/${folder}/${unflushedFileName}`;
    await unlessFull(async () => {
      await this.#disk.makeFolder(`${this.#path}/${folder}`, { isPrivate: true });
      // An earlier attempt may have left a longer file.
      await this.#disk.remove(file);
      await writeSynced(this.#disk, file, unflushed);
      await this.#syncUp(folder);
    });
  }

  async isPrepared(group: number, logNumber: number): Promise<boolean> {
    const names = await this.#disk.list(`${this.#path}/groups/${group}/${logNumber}`);
    return names?.includes(unflushedFileName) === true;
  }

  /**
   * Moves the folder of a replaced log. If the disk is too full even for that, the folder stays, and the caller should
   * remove it: nothing else may ever free space.
   * @throws {NoSpaceError} Too many files are open.
   */
  async move(group: number, logNumber: number): Promise<void> {
    const [disk, path, parent] = [this.#disk, this.#path, `groups/${group}`];
    let kept: string | undefined;
    await unlessFull(async () => {
      if (!(await disk.list(`${path}/${parent}/${logNumber}`))) return;
      this.#name ??= await nextQuarantineName(disk, path);
      const target = `${this.#name}/${parent}`;
      await disk.makeFolder(`${path}/${target}`, { isPrivate: true });
      await this.#syncUp(target);
      await disk.rename(`${path}/${parent}/${logNumber}`, `${path}/${target}/${logNumber}`);
      kept = `${target}/${logNumber}`;
      for (const folder of [target, parent]) await disk.syncFolder(`${path}/${folder}`);
    });
    this.#report?.(group, kept);
  }

  /** Syncs a folder and its parents, up to the data folder. */
  async #syncUp(folder: string): Promise<void> {
    const names = folder.split("/");
    do await this.#disk.syncFolder([this.#path, ...names].join("/"));
    while (names.pop() !== undefined);
  }
}

/** The first unused folder after all earlier quarantines, such as `aside/1`. */
export async function nextQuarantineName(disk: DiskReads, path: string): Promise<string> {
  const numbers = ((await disk.list(`${path}/aside`)) ?? []).map(Number).filter(Number.isInteger);
  return `aside/${Math.max(0, ...numbers) + 1}`;
}

/** Gives up on a full disk. A lack of file handles passes by itself, so it is no reason to lose data. */
async function unlessFull(work: () => Promise<void>): Promise<void> {
  try {
    await work();
  } catch (error) {
    if (!(error instanceof NoSpaceError) || error.code === "EMFILE" || error.code === "ENFILE") throw error;
  }
}
