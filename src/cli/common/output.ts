import { errorMessageOf } from "../../base/thrown.ts";
import { codeOf } from "../../host/system-errors.ts";
import { CommandError, OutputClosedError } from "./exit.ts";
import { terminalSafeJson } from "./one-line.ts";

/** Where a command writes its result. */
export interface Output {
  /**
   * Resolves when the bytes are handed to the system. Await it before the next write, and don't modify the bytes.
   * @throws {OutputClosedError} The reader has closed the pipe.
   * @throws {CommandError} The output can't be written.
   */
  write(bytes: Uint8Array | string): Promise<void>;
}

const ignore = () => {};

export function standardOutput(): Output {
  const { stdout } = process;
  // Each write reports its own failure. Without a listener, the stream's `error` event would also crash the process.
  if (!stdout.listeners("error").includes(ignore)) stdout.on("error", ignore);
  return {
    async write(bytes) {
      try {
        await new Promise<void>((resolve, reject) => {
          stdout.write(bytes, (error) => (error ? reject(error) : resolve()));
        });
      } catch (error) {
        throw writeFailure(error);
      }
    },
  };
}

interface OutputFormat {
  readonly json?: boolean;
}

/** Prints the result of a command, or one of its results: `facts` as a line of JSON with `--json`, otherwise `text`. */
export function printResult(format: OutputFormat, facts: object, text: string): Promise<void> {
  return printResults(format, [facts], text);
}

/** Prints a list: a line of JSON for each item with `--json`, otherwise `text`. */
export function printResults({ json }: OutputFormat, items: readonly object[], text: string): Promise<void> {
  return standardOutput().write(json ? items.map(jsonLine).join("") : `${text}\n`);
}

export function jsonLine(facts: object): string {
  return `${terminalSafeJson(JSON.stringify(facts))}\n`;
}

function writeFailure(error: unknown): Error {
  const code = codeOf(error);
  if (code === "EPIPE") return new OutputClosedError();
  const why = code === "ENOSPC" ? "the disk is full" : errorMessageOf(error);
  return new CommandError(`cannot write to standard output: ${why}.`);
}
