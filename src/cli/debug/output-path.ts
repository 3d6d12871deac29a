import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { CommandError } from "../common/exit.ts";
import { standardOutput } from "../common/output.ts";
import { createFiles } from "../common/whole-files.ts";

/** The value of `--output` that selects standard output. */
export const toStandardOutput = "-";

/**
 * The path in `--output`, or a timestamped name in a writable folder. Call this before collecting any data, so that an
 * unusable path wastes no work.
 * @throws {CommandError} The file exists, no folder is writable, or the output would go to a terminal.
 */
export function outputPath(given: string | undefined, kind: string, extension: string): string {
  const time = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
  const file = given ?? path.join(writableFolder(), `tailrace-${kind}-${time}.${extension}`);
  if (file === toStandardOutput) {
    if (process.stdout.isTTY) throw new CommandError("standard output is a terminal. Redirect it, or name a file.");
  } else if (fs.existsSync(file)) throw new CommandError(`${file} already exists. Name another file with --output.`);
  return file;
}

/** A container with a read-only root can still write to /dev/shm. */
function writableFolder(): string {
  const folder = [".", os.tmpdir(), "/dev/shm"].find(isWritable);
  if (folder !== undefined) return folder;
  throw new CommandError('cannot write to the current folder. Name a file with --output, or use "--output - > FILE".');
}

function isWritable(folder: string): boolean {
  try {
    fs.accessSync(folder, fs.constants.W_OK | fs.constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

/** Writes to standard output, or creates a file that only its owner can read. */
export async function writeOutput(file: string, content: string | Uint8Array): Promise<void> {
  if (file === toStandardOutput) await standardOutput().write(content);
  else await createFiles([{ path: file, text: content, mode: 0o600 }]);
}
