/**
 * A lock for systems without `flock`: a file with the holder's process id and start time. The start time shows whether
 * the file was left behind by a killed process, even if the process id has been reused. This lock is meant for
 * development. It cannot see holders in other containers or on other machines. And if three processes race for a stale
 * file, two of them might get the lock.
 * @module
 */
import { execFile } from "node:child_process";
import * as fs from "node:fs";
import type { FolderLock } from "./disk.ts";
import { codeOf, diskFailure } from "./system-errors.ts";

/** Takes the lock file at `path`. Returns undefined if another process holds it. */
export async function takePidLock(path: string): Promise<FolderLock | undefined> {
  try {
    const mine = `${process.pid} ${await startTimeMs(process.pid)}\n`;
    if (await claim(path, mine)) return { release: () => fs.promises.unlink(path) };
    const holder = await fs.promises.readFile(path, "utf8");
    if (await isAlive(holder)) return undefined;
    if (!(await removeStale(path, holder))) return undefined;
    return (await claim(path, mine)) ? { release: () => fs.promises.unlink(path) } : undefined;
  } catch (error) {
    throw diskFailure("Cannot lock", path, error);
  }
}

/** Whether a live process holds the lock. Changes nothing. */
export async function isPidLocked(path: string): Promise<boolean> {
  try {
    return await isAlive(await fs.promises.readFile(path, "utf8"));
  } catch (error) {
    if (codeOf(error) === "ENOENT") return false;
    throw diskFailure("Cannot read the lock", path, error);
  }
}

/** Creates the file atomically unless it exists. Uses a hard link, because `wx` would briefly expose an empty file. */
async function claim(path: string, text: string): Promise<boolean> {
  const draft = `${path}.${process.pid}`;
  await fs.promises.writeFile(draft, text);
  try {
    await fs.promises.link(draft, path);
    return true;
  } catch (error) {
    if (codeOf(error) === "EEXIST") return false;
    throw error;
  } finally {
    await fs.promises.unlink(draft);
  }
}

/** On some systems `ps` computes start times from the uptime, so two results may differ by a second. */
const startToleranceMs = 2_000;

async function isAlive(holder: string): Promise<boolean> {
  const [pid, started] = holder.split(" ").map(Number);
  const running = await startTimeMs(Number(pid));
  return Math.abs(running - Number(started)) <= startToleranceMs;
}

/**
 * Removes a dead holder's file. If another process has replaced the file meanwhile, puts that process's file back and
 * returns false.
 */
async function removeStale(path: string, expected: string): Promise<boolean> {
  const moved = `${path}.left.${process.pid}`;
  try {
    await fs.promises.rename(path, moved);
  } catch (error) {
    if (codeOf(error) === "ENOENT") return true;
    throw error;
  }
  const same = (await fs.promises.readFile(moved, "utf8")) === expected;
  if (!same) await fs.promises.link(moved, path);
  await fs.promises.unlink(moved);
  return same;
}

/** A process's start time, in milliseconds since 1970. NaN if the process doesn't exist. */
function startTimeMs(pid: number): Promise<number> {
  const env = { ...process.env, LC_ALL: "C", TZ: "UTC" };
  return new Promise((resolve, reject) => {
    execFile("ps", ["-o", "lstart=", "-p", String(pid)], { env }, (error, stdout) => {
      // `ps` exits with 1 if the process doesn't exist. An error without a status means that `ps` could not be run.
      if (error && typeof error.code !== "number") reject(error);
      else resolve(Date.parse(`${stdout.trim()} UTC`));
    });
  });
}
