import { type Command, Option } from "commander";
import { clientCommand } from "../common/declare.ts";
import { durationBetween } from "../common/options.ts";

export function addTop(program: Command): void {
  clientCommand(program, "top", {
    summary: "show a live view of nodes, rates, lag and slow streams",
    description: `
      Shows each node with its rates, the streams with the slowest appends, and the followers, cursors and groups that
      lag most. Press q to quit. If the output is not a terminal, the updates are printed one after another. Requires the
      observe permission.`,
    examples: ["tailrace top", "tailrace top --once --json | jq .slowStreams"],
  })
    .addOption(
      new Option("--interval <time>", "time between updates")
        .default(2000, "2s")
        .argParser(durationBetween(200, 3_600_000, "200ms to 1h")),
    )
    .option("--once", "measure for one interval, print the result, and exit")
    .option("--json", "print one JSON object for each update")
    .action(async (options) => (await import("./top.ts")).top(options));
}
