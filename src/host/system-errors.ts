/**
 * Classifies failed system calls by their `code` alone, because on Deno an error of `node:fs` has neither `errno` nor
 * `syscall`. For rare failures Deno gives no `code` either, so the code is derived from the error number in the
 * message.
 * @module
 */

import * as fs from "node:fs";
import { constants } from "node:os";
import { dirname } from "node:path";
import { errorMessageOf } from "../base/thrown.ts";
import { noInodes } from "../model/disk-advice.ts";
import { DiskError, NoSpaceError } from "../model/disk-errors.ts";

const exhaustionCodes = new Set(["ENOSPC", "EDQUOT", "EFBIG", "EMFILE", "ENFILE"]);

/** The system's error code, such as `ENOENT`. */
export function codeOf(error: unknown): string | undefined {
  if (!(error instanceof Error)) return undefined;
  if ("code" in error && typeof error.code === "string") return error.code;
  const number = Number(/ \(os error (\d+)\)$/.exec(error.message)?.[1]);
  return Object.entries(constants.errno).find(([, value]) => value === number)?.[0];
}

/**
 * The error for any failed call except a sync.
 * @param what The start of the message, such as "Cannot open".
 */
export function diskFailure(what: string, path: string, error: unknown): NoSpaceError | DiskError {
  const code = codeOf(error);
  if (code === "ENOSPC" && hasNoInodes(path)) {
    return new NoSpaceError(`${what} ${path}: no free inodes (ENOSPC)`, noInodes);
  }
  if (code !== undefined && exhaustionCodes.has(code)) return new NoSpaceError(sentence(what, path, error), code);
  return new DiskError(sentence(what, path, error), code);
}

/** A `catch` handler that throws the `diskFailure`. */
export function failWith(what: string, path: string): (error: unknown) => never {
  return (error) => {
    throw diskFailure(what, path, error);
  };
}

/**
 * The error for a failed sync. The error is permanent even if the cause is a lack of space, because it is unknown which
 * pages were lost.
 */
export function syncFailure(path: string, error: unknown): DiskError {
  return new DiskError(sentence("Cannot sync", path, error), codeOf(error));
}

/**
 * Whether the volume of a path has free space but no free inode. If the path's folder doesn't exist, its ancestors are
 * checked. False for a file system that has no fixed number of inodes, and so reports a total of 0.
 */
function hasNoInodes(path: string): boolean {
  const folder = dirname(path);
  try {
    const { files, ffree, bavail } = fs.statfsSync(folder);
    return files > 0 && ffree === 0 && bavail > 0;
  } catch {
    return folder !== path && hasNoInodes(folder);
  }
}

function sentence(what: string, path: string, error: unknown): string {
  const code = codeOf(error);
  // "ENOSPC: no space left on device, write '/x'" on Bun and Node, "No space left on device (os error 28)" on Deno.
  const why = errorMessageOf(error)
    .replace(/^[A-Z0-9]+: /, "")
    .replace(/, [a-z]+( '.*)?$| \(os error \d+\)$/s, "");
  return code === undefined ? `${what} ${path}: ${why}` : `${what} ${path}: ${why} (${code})`;
}
