/**
 * `tailrace tail`: its flags and help. The implementation is imported when the command runs.
 * @module
 */
import type { Command } from "commander";
import { type Ended, exitCodeHelp, parseCount, serverOption } from "../options.ts";
import type { TailCommandOptions } from "./tail.ts";

export function addTail(program: Command, ended: Ended): void {
  program
    .command("tail")
    .summary("follow many streams, including those created later")
    .description(
      [
        "Prints new records of all matching streams as they arrive, each after the name of its stream, until Ctrl-C.",
        "",
        "Streams that are created later are printed from their first record. The records of each stream come in order, " +
          "without gaps or duplicates, even if the node restarts. There is no order between streams. Control characters " +
          "are printed as \\x1b: use --json for the exact values.",
      ].join("\n"),
    )
    .argument("<streams...>", "names, or patterns with one * at the end, such as 'orders/*'")
    .addOption(serverOption())
    .option("--from <position>", "where to start in each stream that exists, as for tailrace read", "-10")
    .option("-n, --count <records>", "stop after this many records in all", parseCount)
    .option("--json", 'print one JSON object for each record, as tailrace read does, with "stream" in it')
    .addHelpText(
      "after",
      `
Examples:
  tailrace tail 'orders/*'
  tailrace tail 'logs/*' audit --from latest
  tailrace tail '*' --from 10m --json | jq -r .stream
${exitCodeHelp}`,
    )
    .action(async (patterns: string[], options: TailCommandOptions) => {
      const { tail } = await import("./tail.ts");
      ended(await tail(patterns, options));
    });
}
