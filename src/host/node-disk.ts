import * as fs from "node:fs";
import { dirname } from "node:path";
import type { Disk, DiskFile, DiskSpace, FolderOptions } from "./disk.ts";
import { lockFolder } from "./folder-lock.ts";
import { NodeFile, openDescriptor, type SyncListener } from "./node-file.ts";
import { codeOf, diskFailure, failWith, syncFailure } from "./system-errors.ts";

const { O_CREAT, O_DIRECTORY, O_RDONLY, O_RDWR } = fs.constants;

/** The machine's file system through `node:fs`, which makes the same system calls on Bun, Deno and Node. */
export function nodeDisk(synced?: SyncListener): Disk {
  const open: Disk["open"] = (path, { create }) => openFile(path, O_RDWR | (create ? O_CREAT : 0), synced);
  return { open, list, makeFolder, rename, remove, syncFolder, space, lock: lockFolder };
}

/** Returns undefined if the file is missing, unless `flags` has `O_CREAT`. */
export async function openFile(path: string, flags: number, synced?: SyncListener): Promise<DiskFile | undefined> {
  try {
    return new NodeFile(path, await openDescriptor(path, flags), synced);
  } catch (error) {
    if ((flags & O_CREAT) === 0 && codeOf(error) === "ENOENT") return undefined;
    throw diskFailure("Cannot open", path, error);
  }
}

export async function list(path: string): Promise<string[] | undefined> {
  try {
    return await fs.promises.readdir(path);
  } catch (error) {
    if (codeOf(error) === "ENOENT") return undefined;
    throw diskFailure("Cannot list", path, error);
  }
}

async function makeFolder(path: string, { isPrivate }: FolderOptions = { isPrivate: false }): Promise<void> {
  await makeFolders(path, isPrivate ? 0o700 : 0o777).catch(failWith("Cannot create the folder", path));
}

/** Also creates missing parents. Avoids `mkdir`'s `recursive` option, which on Node misreports EROFS as ENOENT. */
async function makeFolders(path: string, mode: number): Promise<void> {
  try {
    await makeOneFolder(path, mode);
  } catch (error) {
    if (codeOf(error) !== "ENOENT" || dirname(path) === path) throw error;
    await makeFolders(dirname(path), 0o777);
    await makeOneFolder(path, mode);
  }
}

async function makeOneFolder(path: string, mode: number): Promise<void> {
  try {
    await fs.promises.mkdir(path, mode);
  } catch (error) {
    if (codeOf(error) === "EEXIST" && (await fs.promises.stat(path)).isDirectory()) return;
    throw error;
  }
}

async function rename(from: string, to: string): Promise<void> {
  await fs.promises.rename(from, to).catch(failWith("Cannot rename", `${from} to ${to}`));
}

async function remove(path: string): Promise<void> {
  await fs.promises.rm(path, { recursive: true, force: true }).catch(failWith("Cannot remove", path));
}

async function syncFolder(path: string): Promise<void> {
  const fd = await openDescriptor(path, O_RDONLY | O_DIRECTORY).catch(failWith("Cannot open the folder", path));
  try {
    await new Promise<void>((resolve, reject) => {
      fs.fsync(fd, (error) => (error ? reject(syncFailure(path, error)) : resolve()));
    });
  } finally {
    fs.closeSync(fd);
  }
}

async function space(path: string): Promise<DiskSpace> {
  const stats = await fs.promises.statfs(path).catch(failWith("Cannot read the free space of", path));
  const space = { freeBytes: stats.bavail * stats.bsize, totalBytes: stats.blocks * stats.bsize };
  return stats.files === 0 ? space : { ...space, freeInodes: stats.ffree, totalInodes: stats.files };
}
