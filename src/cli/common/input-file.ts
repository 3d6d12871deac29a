/**
 * Reads the files that a user names on the command line.
 * @module
 */
import * as fs from "node:fs";
import { codeOf } from "../../host/system-errors.ts";
import { CommandError } from "./exit.ts";

export const standardInput = 0;
const chunkBytes = 64 << 10;

/** Reads up to `maxBytes` from the start of a file. Also works for pipes, whose size is not known in advance. */
export function readAtMost(file: string | typeof standardInput, maxBytes: number): Buffer {
  const descriptor = file === standardInput ? file : fs.openSync(file, "r");
  const buffer = Buffer.allocUnsafe(chunkBytes);
  const chunks: Buffer[] = [];
  try {
    for (let left = maxBytes; left > 0;) {
      const count = fs.readSync(descriptor, buffer, 0, Math.min(left, chunkBytes), null);
      if (count === 0) break;
      chunks.push(Buffer.from(buffer.subarray(0, count)));
      left -= count;
    }
  } finally {
    if (file !== standardInput) fs.closeSync(descriptor);
  }
  return Buffer.concat(chunks);
}

/** The error for an input file that can't be read. */
export function cannotRead(name: string, error: unknown, exitCode?: number): CommandError {
  const code = codeOf(error) ?? "";
  const known: Record<string, string> = {
    ENOENT: "there is no such file. Check the name",
    EACCES: "permission denied. Give this user read access",
    EISDIR: "it is a folder. Name the files in it",
    ENOTDIR: "part of the path is not a folder. Check the name",
  };
  return new CommandError(`cannot read ${name}: ${known[code] ?? (code || String(error))}.`, exitCode);
}
