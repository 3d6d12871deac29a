import { type Command, InvalidArgumentError } from "commander";
import { type Ended, exitCodeHelp, parseCount, parseOffset } from "../options.ts";
import type { DevOptions } from "./dev.ts";

/** More on one machine show nothing that fewer don't. */
const nodesMax = 25;

/** Adds `dev`. */
export function addDev(program: Command, ended: Ended): void {
  program
    .command("dev")
    .summary("run a test cluster on this machine")
    .description(
      [
        "Runs a cluster of several processes on 127.0.0.1 until Ctrl-C.",
        "",
        "The nodes are called n1, n2 and so on. The command prints their addresses and their logs. A node that ends or is killed " +
          "is started again after a second. The file n1.pid in the data folder has the process id of n1.",
      ].join("\n"),
    )
    .option("--nodes <n>", "number of nodes", parseNodes, 3)
    .option("--port <n>", "port of n1; each further node adds 10; 0: any free ports", parsePort, 8400)
    .option("--data <folder>", "data folder (a temporary one, removed at the end)")
    .argument("[serve-flag...]", "after --: flags for tailrace serve, for each node")
    .addHelpText(
      "after",
      `
Each node uses the next port for the other nodes: 8401 for n1, 8411 for n2.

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
  // So that the last node's ports are some, too.
  if (port > 65_535 - 10 * nodesMax) throw new InvalidArgumentError(`Give a port below ${65_536 - 10 * nodesMax}.`);
  return port;
}
