import { type Command, Option } from "commander";
import { durationBetween, type Ended, exitCodeHelp, serverOption } from "../options.ts";
import type { TopOptions } from "./top.ts";

export function addTop(program: Command, ended: Ended): void {
  const interval = new Option("--interval <time>", "time between two updates")
    .default(2000, "2s")
    .argParser(durationBetween(200, 3_600_000, "200ms to 1h"));
  program
    .command("top")
    .summary("show nodes, rates, lag and slow streams, live")
    .description(
      "Shows each node with its rates, the streams whose appends take longest, and the followers, cursors and " +
        "groups that lag most. Press q to quit. In a pipe, it prints one update after the other. Requires the " +
        "observe permission.",
    )
    .addOption(interval)
    .option("--once", "measure for one interval, print the result, and exit")
    .addOption(serverOption())
    .option("--json", "print one JSON object for each update")
    .addHelpText(
      "after",
      `\nExamples:\n  tailrace top\n  tailrace top --once --json | jq .slowStreams\n${exitCodeHelp}`,
    )
    .action(async (options: TopOptions) => {
      const { top } = await import("./top.ts");
      ended(await top(options));
    });
}
