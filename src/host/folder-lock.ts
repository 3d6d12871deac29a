/**
 * Locks a data folder, because two nodes that write one journal would corrupt it.
 * - On Linux: `flock` on the file `lock`. No runtime exposes that system call, so we run the `flock` program to take
 *   the lock on our descriptor. The lock belongs to the open file: it outlives that program, and is released when our
 *   process ends in any way.
 * - Elsewhere (macOS has no such program): a file with the process id and start time (`pid-lock.ts`).
 * - Within one process: a set of the locked folders.
 * @module
 */
import { spawn } from "node:child_process";
import * as fs from "node:fs";
import { noFlock } from "../model/disk-advice.ts";
import { DiskError } from "../model/disk-errors.ts";
import type { FolderLock } from "./disk.ts";
import { openDescriptor } from "./node-file.ts";
import { isPidLocked, takePidLock } from "./pid-lock.ts";
import { codeOf, diskFailure, failWith } from "./system-errors.ts";

const lockFileName = "lock";

const heldHere = new Set<string>();
const noLock: FolderLock = { release: async () => {} };

/** `-x`: exclusive; `-s`: shared. */
type FlockMode = "-x" | "-s";

/** See `Disk.lock`. */
export async function lockFolder(path: string): Promise<FolderLock | undefined> {
  const folder = await fs.promises.realpath(path).catch(failWith("Cannot lock the folder", path));
  if (heldHere.has(folder)) return undefined;
  heldHere.add(folder);
  let lock: FolderLock | undefined;
  try {
    const take = process.platform === "linux" ? takeFlock : takePidLock;
    lock = await take(`${folder}/${lockFileName}`);
  } finally {
    if (lock === undefined) heldHere.delete(folder);
  }
  if (lock === undefined) return undefined;
  return {
    async release() {
      await lock.release();
      heldHere.delete(folder);
    },
  };
}

/**
 * Takes a shared lock, so that no node opens the folder while it is being read. Creates no file. Returns undefined if a
 * node has the folder open. If the system isn't Linux, or the lock file doesn't exist yet, no real lock is taken, so a
 * node can still start during the read.
 */
export async function lockFolderToRead(path: string): Promise<FolderLock | undefined> {
  const folder = await fs.promises.realpath(path).catch(failWith("Cannot lock the folder", path));
  if (heldHere.has(folder)) return undefined;
  const lockPath = `${folder}/${lockFileName}`;
  if (process.platform !== "linux") return (await isPidLocked(lockPath)) ? undefined : noLock;
  const fd = await openDescriptor(lockPath, fs.constants.O_RDONLY).catch((error) => {
    if (codeOf(error) === "ENOENT") return undefined;
    throw diskFailure("Cannot open the lock", lockPath, error);
  });
  return fd === undefined ? noLock : await flockOrClose(lockPath, fd, "-s");
}

/** Takes an advisory lock on one file. Returns undefined if another process holds it. */
export function lockFile(path: string): Promise<FolderLock | undefined> {
  return process.platform === "linux" ? takeFlock(path) : takePidLock(`${path}.tailrace-lock`);
}

async function takeFlock(path: string): Promise<FolderLock | undefined> {
  const fd = await openDescriptor(path, fs.constants.O_RDWR | fs.constants.O_CREAT).catch(
    failWith("Cannot open the lock", path),
  );
  return await flockOrClose(path, fd, "-x");
}

/** Takes ownership of `fd`: closes it at once if the lock can't be taken, and otherwise when the lock is released. */
async function flockOrClose(path: string, fd: number, mode: FlockMode): Promise<FolderLock | undefined> {
  let isLocked = false;
  try {
    isLocked = await tryFlock(path, fd, mode);
  } finally {
    if (!isLocked) fs.closeSync(fd);
  }
  return isLocked ? { release: async () => fs.closeSync(fd) } : undefined;
}

/** Exit status of `flock -n` when the lock is held. */
const flockHeld = 1;

function tryFlock(path: string, fd: number, mode: FlockMode): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const child = spawn("flock", ["-n", mode, "3"], { stdio: ["ignore", "ignore", "ignore", fd] });
    child.once("error", (error) => {
      const code = codeOf(error);
      if (code === "ENOENT") reject(new DiskError(`Cannot lock ${path}: the program flock is missing`, noFlock));
      else reject(new DiskError(`Cannot lock ${path}: ${error.message}`, code));
    });
    child.once("exit", (status, signal) => {
      if (status === 0) resolve(true);
      else if (status === flockHeld) resolve(false);
      else reject(new DiskError(`Cannot lock ${path}: flock ended with ${status ?? signal}`));
    });
  });
}
