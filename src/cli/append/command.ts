/**
 * `tailrace append`: its flags and help. The implementation is imported when the command runs.
 * @module
 */
import { type Command, InvalidArgumentError, Option } from "commander";
import { type Ended, exitCodeHelp, parseEpoch, parseFence, parseOffset, serverOption } from "../options.ts";
import { parseBytes } from "../units.ts";
import type { AppendCommandOptions } from "./append.ts";
import { parseProducerId } from "./producer.ts";
import type { Rate } from "./rate.ts";

/** Adds `append`. */
export function addAppend(program: Command, ended: Ended): void {
  program
    .command("append")
    .summary("append lines to a stream, one record for each line")
    .description(
      [
        "Appends lines to a stream, one record for each line, and ends when all of them are durable.",
        "",
        "A record is the line without its newline, byte for byte: nothing is decoded, so a \\r, a byte-order mark and any " +
          "encoding stay as they are. Only UTF-16 text is rejected, since its newlines have two bytes: convert it with iconv. " +
          "Lines are sent in batches. Each batch is appended whole or not at all. A line from a slow input waits 5 ms at " +
          "most. Ctrl-C stops reading and waits until the lines that were read are durable; a second Ctrl-C ends the " +
          "command at once.",
      ].join("\n"),
    )
    .argument("<stream>", "name of the stream, created if it does not exist and the node allows it")
    .argument("[file...]", "files to append, in this order; - or no file: standard input")
    .addOption(serverOption())
    .addOption(new Option("--whole", "append each file as one record, not line by line").conflicts("producer"))
    .option("--key-field <path>", "take each record's key from this field of its JSON (see below)", parseField)
    .option("--time-field <path>", "take each record's time from this field of its JSON (see below)", parseField)
    .option("--rate <rate>", "limit per second: records, such as 500, or bytes, such as 2MB", parseRate)
    .option("--producer <id>", "append only what is new when the command runs again (see below)", parseProducerId)
    .option(
      "--epoch <n>",
      "epoch of the producer: a higher epoch starts a new input and fences off lower epochs (default: 0)",
      parseEpoch,
    )
    .option("--retries <n>", "with --producer: how many times to reconnect before giving up (default: 10)", parseOffset)
    .option("--expected-offset <n>", "append only if this is the stream's next offset", parseOffset)
    .option("--fence <token>", "append only if this fence token is set (tailrace streams fence)", parseFence)
    .addOption(
      new Option("--routing <how>", "if another node leads the stream: forward to it, or reject and name it")
        .choices(["pass-on", "refuse"])
        .default("pass-on"),
    )
    .option("-q, --quiet", "no progress bar, no summary")
    .option("--json", "print the summary as JSON; it is a receipt for tailrace verify")
    .addHelpText(
      "after",
      `
Fields are named like user.id. The value of the record stays as it is.
  - A key is a string, or a number or boolean as it is written, up to 4096 bytes.
  - A time is RFC 3339 with a zone, or a number of seconds, milliseconds, microseconds or nanoseconds since 1970.
  - A line that is not a JSON object, or has no such field, is appended without a key or time, and counted at the end.

With --producer the same command can run again, after a crash or when the input has grown: it appends only what the
stream does not have yet. If the connection breaks, it reconnects and resends the unacknowledged batches.
  - The id is a UUID, 32 hexadecimal digits, or any other text, which is hashed with SHA-256.
  - The input must begin with the same bytes each time, from the same files in the same order. Otherwise nothing is
    appended. For a rotated file: append the old file once more with this id, then the new file with another id.
  - If an unfinished last line was appended and has grown since, the rest of it becomes a separate record.
  - Batches are sent when they are full (256 KiB or 10,000 records) and at the end of the input. Lines from a pipe wait
    until then, or until Ctrl-C. So --rate limits only the average.
  - Give the same --fence, --expected-offset, --key-field and --time-field each time.
  - A stream remembers 10,000 producers, each for 7 days after its last append. After that, the same command
    may append the whole input again.

Examples:
  tailrace append app.log /var/log/app.log
  tailrace append app.log /var/log/app.log --producer host7
  tailrace append accounts day.csv --expected-offset 1200
  tailrace append orders orders.ndjson --key-field customer.id --time-field created --rate 500
  tailrace append photos --whole a.jpg b.jpg
  tail -F /var/log/app.log | tailrace append app.log
  echo hello | tailrace append greetings
${exitCodeHelp}`,
    )
    .action(async (stream: string, files: string[], options: AppendCommandOptions) => {
      const { append } = await import("./append.ts");
      ended(await append(stream, files, options));
    });
}

function parseField(text: string): string {
  if (text === "") throw new InvalidArgumentError("Give the name of a field, such as id or user.id.");
  return text;
}

/** The lowest rate of records: about one a day. Far lower ones would overflow a timer. */
const recordsMinPerSecond = 0.00001;

function parseRate(text: string): Rate {
  const amount = text.replace(/\/s$/, "");
  const isRecords = /^\d+(\.\d+)?$/.test(amount);
  const perSecond = isRecords ? Number(amount) : (parseBytes(amount) ?? 0);
  if (perSecond < recordsMinPerSecond) {
    throw new InvalidArgumentError("Give records per second, such as 500 or 0.5, or bytes per second, such as 2MB.");
  }
  return { unit: isRecords ? "records" : "bytes", perSecond };
}
