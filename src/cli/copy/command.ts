import { type Command, InvalidArgumentError, Option } from "commander";
import { TailraceError } from "../../model/errors.ts";
import { isSystemName } from "../../model/stream-name.ts";
import { checkStreamPattern } from "../../model/stream-pattern.ts";
import { clientCommand } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { type Ended, parseFile, parseServers } from "../common/options.ts";

export function addCopy(program: Command, ended: Ended): void {
  const file = (name: string, help: string) =>
    new Option(`--from-${name} <file>`, help)
      .env(`TAILRACE_FROM_${name.toUpperCase().replace("-", "_")}`)
      .argParser(parseFile);
  clientCommand(program, "copy", {
    summary: "copy or mirror streams from another cluster",
    description: `
      Copies streams from the cluster of --from into the cluster of --server: their records with offsets, keys, headers
      and times, their settings, snapshots and closes. To continue an interrupted copy, run the command again.

      A fence keeps other writers away from each copy until --release removes it. Trims, deletions, cursors and groups
      are not copied.`,
    examples: [
      "tailrace copy orders --from http://127.0.0.1:8500 --release",
      "tailrace copy 'eu/*' --from https://eu.example.com:8400 --from-token-file eu.token --follow",
      "tailrace copy 'eu/*' --release",
    ],
  })
    .argument("<pattern>", "name of a stream, or a prefix followed by *", parsePattern)
    .option("--from <url>", "URL of a node of the source, or several URLs separated by commas", parseServers)
    .addOption(new Option("-f, --follow", "keep copying new records and streams, until Ctrl-C").conflicts("release"))
    .option("--release", "let applications write to the copies once all are complete; without --from, at once")
    .addOption(file("ca", "CA certificate to verify the source with (default: --ca)"))
    .addOption(file("cert", "your client certificate for the source (default: --cert)"))
    .addOption(file("key", "private key of --from-cert"))
    .addOption(file("token-file", "file with your token for the source; alternatively, set TAILRACE_FROM_TOKEN"))
    .option("-q, --quiet", "show no progress")
    .option("--json", "print the result as JSON")
    .action(async (pattern, options) => {
      if (options.from === undefined && !options.release)
        throw new CommandError("give the source with --from URL. The copies go to --server.", exitCodes.usage);
      ended(await (await import("./copy.ts")).copy(pattern, options));
    });
}

function parsePattern(text: string): string {
  if (isSystemName(text)) throw new InvalidArgumentError("System streams can't be copied.");
  try {
    checkStreamPattern(text, "pattern");
  } catch (error) {
    throw error instanceof TailraceError ? new InvalidArgumentError(`${error.message}. ${error.todo}.`) : error;
  }
  return text;
}
