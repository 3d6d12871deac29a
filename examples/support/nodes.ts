/**
 * Starts the nodes for an example with `tailrace dev`: on free ports, in a temporary folder, until this process ends.
 * @module
 */
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

export interface Nodes {
  readonly urls: string[];
  readonly folder: string;
  /** The current process ids, in the order of `urls`. A node that is killed restarts after a second. */
  readonly pids: number[];
}

const program = fileURLToPath(new URL("../../src/cli/main.ts", import.meta.url));

/** Resolves when all nodes are ready. */
export async function startNodes(count: number, flags: readonly string[] = []): Promise<Nodes> {
  const args = ["--no-env-file", program, "dev", "--nodes", `${count}`, "--port", "0", ...flags];
  const dev = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "inherit"] });
  process.once("exit", () => dev.kill());
  for (const signal of ["SIGINT", "SIGTERM"]) {
    // A program that handles the signal itself decides when to exit.
    process.on(signal, () => process.listenerCount(signal) === 1 && process.exit());
  }
  let output = "";
  await new Promise<void>((resolve, reject) => {
    const lines = createInterface(dev.stdout);
    const collect = (line: string) => {
      output += `${line}\n`;
      if (!line.startsWith("Try, in another terminal")) return;
      lines.off("line", collect);
      resolve();
    };
    lines.on("line", collect).once("close", () => reject(new Error(`The nodes did not start:\n${output}`)));
  });
  const [, folder = ""] = /Its data is in (.*)/.exec(output) ?? [];
  const urls = [...output.matchAll(/^ {2}n\d+ {2}(http\S+)$/gm)].map(([, url = ""]) => url);
  return {
    urls,
    folder,
    get pids() {
      return urls.map((_, at) => Number(readFileSync(join(folder, `n${at + 1}.pid`), "utf8")));
    },
  };
}
