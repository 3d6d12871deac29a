/**
 * `tailrace read`: its flags and help. The implementation is imported when the command runs.
 * @module
 */
import { type Command, Option } from "commander";
import { type Ended, exitCodeHelp, parseCount, parseFile, parseOffset, serverOption } from "../options.ts";
import type { ReadCommandOptions } from "./read.ts";

export function addRead(program: Command, ended: Ended): void {
  program
    .command("read")
    .summary("print the records of a stream")
    .description(
      [
        "Prints the records of a stream, one on each line, from the earliest to the last one that is committed now.",
        "",
        'A file that was appended with "tailrace append" comes out as the same bytes. With --follow the command also prints ' +
          "new records as they arrive. If the node restarts, it reconnects and continues after the last record.",
      ].join("\n"),
    )
    .argument("<stream>", "name of the stream")
    .addOption(serverOption())
    .option("--from <position>", "position to start at (see below)", "earliest")
    .option("--until <end>", "stop before this offset, time or age")
    .option("-f, --follow", "print new records as they arrive, until Ctrl-C")
    .option("-n, --count <records>", "stop after this many records", parseCount)
    .addOption(
      new Option("--consistency <which>", "how fresh the records must be (see below)")
        .choices(["local", "linearizable"])
        .default("local"),
    )
    .option(
      "--at-least-offset <n>",
      "first wait until all records below this offset are committed; fail after 10 s",
      parseOffset,
    )
    .option("--json", "print one JSON object for each record (see below)")
    .addOption(new Option("--raw", "print the values alone, with no newline between them").conflicts("json"))
    .option("-o, --output <file>", "write to this file; the same command continues it (see below)", parseFile)
    .option("-q, --quiet", "with --output: no progress bar, no summary")
    .addHelpText(
      "after",
      `
Positions:
  earliest              the first record that is left
  latest                after the last record: only new ones, with --follow
  4711                  the record with this offset
  -10                   10 records before the end
  2026-05-01T12:00:00Z  the first record appended at this time or later; without a zone: local time
  10m                   10 minutes ago; also 90s, 2h, 7d
--until takes an offset, a time or an age, and leaves out the record that --from would start at. Times are append times.

With --output, FILE.tailrace records the progress. After an interruption, or when the stream has grown, the same
command continues the file. It never overwrites anything: another file, stream or set of flags is an error.

Consistency, in a cluster:
  local                 all records that this node knows to be committed; it may lag behind the leader
  linearizable          all records that any node acknowledged before the command began
With --follow, --consistency and --at-least-offset apply to the first read.

JSON: {"offset":0,"time":"2026-05-01T12:00:00.000Z","value":"hello"}
  "time" is the record's timestamp, and "appendTime" is added then. Without a timestamp "time" is the append time. "key"
  and "headers" (a list of {"name","value"}) appear if the record has them. Bytes that are not UTF-8 are printed in
  base64, as "valueBase64" or "keyBase64".

Examples:
  tailrace read app.log
  tailrace read app.log --follow --from latest
  tailrace read app.log --from -10
  tailrace read app.log --from 2h --until 1h
  tailrace read app.log --output app.log.copy
  tailrace read photos --from 17 --count 1 --raw > photo.jpg
  tailrace read app.log --consistency linearizable
  tailrace read app.log --from 10m --json | jq -r .value
${exitCodeHelp}`,
    )
    .action(async (stream: string, options: ReadCommandOptions) => {
      const { read } = await import("./read.ts");
      ended(await read(stream, options));
    });
}
