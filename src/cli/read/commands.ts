import { type Command, Option } from "commander";
import { clientCommand } from "../common/declare.ts";
import { type Ended, parseCount, parseFile, parseOffset } from "../common/options.ts";

export function addRead(program: Command, ended: Ended): void {
  clientCommand(program, "read", {
    summary: "print the records of a stream",
    description: `
      Prints the committed records of a stream, one per line.

      A file that was appended with "tailrace append" is reproduced byte for byte. With --follow, the command also prints
      new records as they arrive. If the node goes away, the command resumes after the last record, at another node or
      when the node is back.`,
    notes: `
Positions:
  earliest              the oldest record that the stream still has
  latest                the end of the stream; with --follow, only new records are printed
  4711                  the record with this offset
  -10                   10 records before the end
  2026-05-01T12:00:00Z  the first record appended at or after this time; a time without a zone is local time
  10m                   the first record appended in the last 10 minutes; also 90s, 2h, 7d
--until takes an offset, a time or an age, and is exclusive. Times and ages refer to the append time.

With --output FILE, the progress is saved in FILE.tailrace. After an interruption, or when the stream has grown, run the
same command to continue the file. It never overwrites data: it fails if the file, the stream or the flags differ.

Consistency, in a cluster:
  local                 all records that this node knows to be committed; the node may lag behind the leader
  linearizable          all records that any node acknowledged before the command began
With --follow, --consistency and --at-least-offset apply only to the first read.

JSON: {"offset":0,"time":"2026-05-01T12:00:00.000Z","value":"hello"}
  "time" is the append time. If the record has its own timestamp, "time" is that timestamp, and "appendTime" is added.
  "key" and "headers" (a list of {"name","value"}) appear if the record has them. Bytes that are not UTF-8 are printed
  in base64, as "valueBase64" or "keyBase64".
`,
    examples: [
      "tailrace read app.log",
      "tailrace read app.log --follow --from latest",
      "tailrace read app.log --from -10",
      "tailrace read app.log --from 2h --until 1h",
      "tailrace read app.log --output app.log.copy",
      "tailrace read photos --from 17 --count 1 --raw > photo.jpg",
      "tailrace read app.log --consistency linearizable",
      "tailrace read app.log --from 10m --json | jq -r .value",
    ],
  })
    .argument("<stream>", "name of the stream")
    .option("--from <position>", "position to start at (see below)", "earliest")
    .option("--until <end>", "stop before this offset, time or age")
    .option("-f, --follow", "print new records as they arrive, until Ctrl-C")
    .option("-n, --count <records>", "stop after this many records", parseCount)
    .addOption(
      new Option("--consistency <which>", "how up to date the read must be (see below)")
        .choices(["local", "linearizable"])
        .default("local"),
    )
    .option(
      "--at-least-offset <n>",
      "first wait until all records below this offset are committed; fail after 10 s",
      parseOffset,
    )
    .option("--json", "print one JSON object for each record (see below)")
    .addOption(new Option("--raw", "print only the values, with no newline between them").conflicts("json"))
    .option("-o, --output <file>", "write to this file, or continue it after an earlier run (see below)", parseFile)
    .option("-q, --quiet", "with --output: print no progress bar and no summary")
    .action(async (stream, options) => ended(await (await import("./read.ts")).read(stream, options)));
}

export function addTail(program: Command): void {
  clientCommand(program, "tail", {
    summary: "follow many streams, including those created later",
    description: `
      Prints the records of all matching streams as they arrive, until Ctrl-C. Each line begins with the name of its
      stream.

      Streams that are created later are printed from their first record. The records of each stream are printed in
      order, without gaps or duplicates, even if a node fails. There is no order between streams. Control
      characters are escaped, as in \\x1b: use --json for the exact values.

      If more than 10,000 streams match, only the 1,000 most recently active ones are followed at once. The others
      are polled, so their new records appear some seconds late.`,
    examples: [
      "tailrace tail 'orders/*'",
      "tailrace tail 'logs/*' audit --from latest",
      "tailrace tail '*' --from 10m --json | jq -r .stream",
    ],
  })
    .argument("<streams...>", "names, or patterns with one * at the end, such as 'orders/*'")
    .option("--from <position>", "position to start at in each existing stream (see tailrace read --help)", "-10")
    .option("-n, --count <records>", "stop after this many records in total", parseCount)
    .option("--json", 'print one JSON object for each record, like tailrace read, plus the field "stream"')
    .action(async (patterns, options) => (await import("./tail.ts")).tail(patterns, options));
}
