import { type Command, InvalidArgumentError, Option } from "commander";
import { parseIsoTime } from "../../base/iso-time.ts";
import { parseBytes } from "../../base/units.ts";
import { givenCloseReasons } from "../../model/close-reason.ts";
import { delayMaxMs } from "../../model/record-fields.ts";
import { clientCommand } from "../common/declare.ts";
import { durationBetween, type Ended, parseEpoch, parseFence, parseOffset } from "../common/options.ts";
import { addStreamSettings } from "../common/stream-settings.ts";
import { parseProducerId } from "./producer.ts";
import type { Rate } from "./rate.ts";

export function addAppend(program: Command, ended: Ended): void {
  const command = clientCommand(program, "append", {
    summary: "append lines to a stream, one record per line",
    description: `
      Appends lines to a stream, one record per line, and exits when all of them are durable.

      A record is the line without its newline, byte for byte: a \\r, a byte-order mark and the encoding are preserved.
      Only for a stream whose content type is JSON, blank lines and byte-order marks are skipped.
      UTF-16 and UTF-32 text is rejected, because its newlines have several bytes: convert it with iconv. Lines are sent
      in batches that fit the stream's limits, and each batch is appended atomically. A line from a slow input is sent
      within 5 ms. If the node stops or dies midway, the command reconnects, and stores each line once.

      Ctrl-C or SIGTERM stops reading the input, and waits until the lines that were read are durable, unless the node
      is unreachable. A second Ctrl-C ends the command at once.`,
    notes: `
--key-field and --time-field take a path such as user.id. They don't change the value of the record.
  - A key may be a string, a number or a boolean, of up to 4096 bytes. Numbers and booleans are taken as written.
  - A time may be RFC 3339 with a zone, or a number of seconds, milliseconds, microseconds or nanoseconds since 1970.
  - A line that is not a JSON object, or lacks the field, gets no key or time. The summary counts such lines.
  - A JSON array, indented JSON and lines that end with CR are rejected. Without these flags they get a warning.

--delay and --due set the header tailrace-due. Groups and subscriptions get the record at that time; plain reads see it
at once. A delay begins when the line is read. The stream must keep its records for that long.

--close closes the stream with the last batch, atomically. If a slow input ends after its last lines were sent, the
close follows them. After an error or Ctrl-C, the stream stays open. While the command waits for input, it keeps a
stream with a writer timeout alive.

With --producer, it is safe to run the same command again, after a crash or when the input has grown: it appends only
the lines that are missing.
  - The id is a UUID, 32 hexadecimal digits, or any other text, which is hashed with SHA-256.
  - The input must begin with the same bytes each time, from the same files in the same order. The command checks this
    only for the last batch that it appended. If that batch differs, nothing is appended.
  - After a file is rotated, append the old file once more with the same id, then the new file with another id.
  - If an unfinished last line was appended and has grown since, the rest of the line becomes a separate record.
  - A batch is sent only when it is full (256 KiB or 10,000 records), at the end of the input, or on Ctrl-C. So lines
    from a slow pipe are delayed, and --rate limits only the average rate.
  - Give the same --fence, --expected-offset, --key-field, --time-field and --delay or --due each time.
  - A stream remembers 10,000 producers, each for 7 days after its last append. After that, the same command
    may append the whole input again.
`,
    examples: [
      "tailrace append app.log /var/log/app.log",
      "tailrace append app.log /var/log/app.log --producer host7",
      "tailrace append accounts day.csv --expected-offset 1200",
      "tailrace append orders orders.ndjson --key-field customer.id --time-field created --rate 500",
      "echo call back | tailrace append reminders --delay 2h",
      "tailrace append photos --whole a.jpg b.jpg",
      "tail -F /var/log/app.log | tailrace append app.log",
      "echo hello | tailrace append greetings",
      "echo done | tailrace append jobs/7 --close --idle-ttl 1d",
    ],
  });
  addStreamSettings(command, "append")
    .argument("<stream>", "name of the stream; a missing stream is created if the node allows it")
    .argument("[file...]", "files to append, in this order; - is standard input (default: standard input)")
    .addOption(new Option("--whole", "append each file as one record, not line by line").conflicts("producer"))
    .option("--key-field <path>", "take each record's key from this field of its JSON (see below)", parseField)
    .option("--time-field <path>", "take each record's time from this field of its JSON (see below)", parseField)
    .addOption(
      new Option("--delay <time>", "hold each record back from groups and subscriptions for this long, such as 2h")
        .argParser(durationBetween(0, delayMaxMs, "0s to 36500d, such as 90s or 2h"))
        .conflicts("due"),
    )
    .option("--due <time>", "hold the records back until this time, such as 2030-05-01T12:00:00Z", parseDue)
    .option("--rate <rate>", "maximum records per second, such as 500, or bytes per second, such as 2MB", parseRate)
    .option("--producer <id>", "skip the lines that an earlier run with this id appended (see below)", parseProducerId)
    .option(
      "--epoch <n>",
      "producer epoch: a higher one appends the input from its first line, and fences off lower ones (default: 0)",
      parseEpoch,
    )
    .option("--retries <n>", "how many times to reconnect before giving up (default: 10)", parseOffset)
    .option("--expected-offset <n>", "append only if this is the stream's next offset", parseOffset)
    .option(
      "--fence <token>",
      "append only if the stream has this fence token (see tailrace streams fence)",
      parseFence,
    )
    .addOption(
      new Option("--writer-sequence <text>", "append only if this sorts after the stream's last writer sequence")
        .argParser(parseWriterSequence)
        .conflicts("producer"),
    )
    .option("--close", "close the stream at the end of the input (see below)")
    .addOption(
      new Option("--close-reason <why>", "like --close, with the reason that readers get")
        .choices(givenCloseReasons)
        .implies({ close: true }),
    )
    .addOption(
      new Option(
        "--routing <how>",
        "if another node leads the stream, forward the append (pass-on), or fail with the leader's address (refuse)",
      )
        .choices(["pass-on", "refuse"])
        .default("pass-on"),
    )
    .option("-q, --quiet", "print no progress bar and no summary")
    .option("--json", "print the summary as JSON, which serves as a receipt for tailrace verify")
    .action(async (stream, files, options) =>
      ended(await (await import("./append.ts")).append(stream, files, options)),
    );
}

function parseWriterSequence(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

/** A time without a zone is local time. */
function parseDue(text: string): number {
  const time = parseIsoTime(text);
  if (time !== undefined && time.fault === undefined) return time.micros / 1000;
  const fault = time === undefined ? "" : `It ${time.fault}. `;
  throw new InvalidArgumentError(`${fault}Give a time such as 2030-05-01T12:00:00Z, or use --delay.`);
}

function parseField(text: string): string {
  if (text === "") throw new InvalidArgumentError("Give the name of a field, such as id or user.id.");
  return text;
}

/** The minimum rate is about one record per day. A much lower rate would overflow a timer. */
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
