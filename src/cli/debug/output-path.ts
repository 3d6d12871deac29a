import * as fs from "node:fs";
import { CommandError } from "../common/exit.ts";
import { standardOutput } from "../common/output.ts";
import { createFiles } from "../common/whole-files.ts";

/** The value of `--output` that selects standard output. */
export const toStandardOutput = "-";

/**
 * The path in `--output`, or a timestamped name in the current folder. Call this before collecting any data, so that an
 * unusable path wastes no work.
 * @throws {CommandError} The file exists, or the output would go to a terminal.
 */
export function outputPath(given: string | undefined, kind: string, extension: string): string {
  const time = new Date().toISOString().replace(/[-:]|\.\d+/g, "");
  const file = given ?? `tailrace-${kind}-${time}.${extension}`;
  if (file === toStandardOutput) {
    if (process.stdout.isTTY) throw new CommandError("standard output is a terminal. Redirect it, or name a file.");
  } else if (fs.existsSync(file)) throw new CommandError(`${file} already exists. Name another file with --output.`);
  return file;
}

/** Writes to standard output, or creates a file that only its owner can read. */
export async function writeOutput(file: string, content: string | Uint8Array): Promise<void> {
  if (file === toStandardOutput) await standardOutput().write(content);
  else await createFiles([{ path: file, text: content, mode: 0o600 }]);
}
