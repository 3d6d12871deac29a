import { type Command, InvalidArgumentError } from "commander";
import { type Ended, exitCodeHelp, parseCount, parseOffset } from "../options.ts";
import type { DevOptions } from "./dev.ts";

/** Enough for any experiment on one machine. */
const nodesMax = 25;

export function addDev(program: Command, ended: Ended): void {
  program
    .command("dev")
    .summary("run a test cluster on this machine")
    .description(
      [
        "Runs a cluster of several processes on 127.0.0.1 until Ctrl-C.",
        "",
        "The nodes are called n1, n2 and so on. The command prints their addresses and their logs. A node that " +
          "exits or is killed restarts after a second. The file n1.pid in the data folder contains the process id of " +
          "n1.",
      ].join("\n"),
    )
    .option("--nodes <n>", "number of nodes", parseNodes, 3)
    .option("--port <n>", "client port of n1; each further node adds 10; 0 picks free ports", parsePort, 8400)
    .option("--data <folder>", "data folder (default: a temporary folder, removed on exit)")
    .argument("[serve-flag...]", "flags after -- are passed to tailrace serve on each node")
    .addHelpText(
      "after",
      `
The peer port of a node is its client port plus 1: 8401 for n1, 8411 for n2.

Examples:
  tailrace dev
  tailrace dev --nodes 5 --data ./data/five
  tailrace dev --port 0 -- --log-level warn
${exitCodeHelp}`,
    )
    .action(async (serveFlags: string[], options: Omit<DevOptions, "serveFlags">) => {
      const { dev } = await import("./dev.ts");
      ended(await dev({ ...options, serveFlags }));
    });
}

function parseNodes(text: string): number {
  const nodes = parseCount(text);
  if (nodes > nodesMax) throw new InvalidArgumentError(`Give 1 to ${nodesMax}.`);
  return nodes;
}

function parsePort(text: string): number {
  const port = parseOffset(text);
  // The ports of the last node must be valid too.
  if (port > 65_535 - 10 * nodesMax) throw new InvalidArgumentError(`Give a port below ${65_536 - 10 * nodesMax}.`);
  return port;
}
