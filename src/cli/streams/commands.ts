/**
 * `tailrace streams` and its subcommands: flags and help. The implementation is imported when a command runs.
 * @module
 */
import { type Command, InvalidArgumentError, Option } from "commander";
import { CommandError, exitCodes } from "../exit.ts";
import {
  type Ended,
  exitCodeHelp,
  orNone,
  parseCount,
  parseFence,
  parseOffset,
  parseSeconds,
  parseSize,
  serverOption,
} from "../options.ts";
import { parseDurationMs } from "../units.ts";
import type { CreateOptions, ListOptions, SetOptions, StreamsOptions } from "./streams.ts";

export function addStreams(program: Command, ended: Ended): void {
  const streams = program
    .command("streams")
    .summary("list, create, describe, change, fence, trim and delete streams")
    .description("Lists, creates, describes, changes, fences, trims and deletes streams.")
    .addHelpText(
      "after",
      `
Examples:
  tailrace streams ls
  tailrace streams create orders --segment-max-bytes 256MiB
  tailrace streams describe orders
  tailrace streams set orders --retention-bytes 10GiB
  tailrace streams fence orders writer-2
  tailrace streams trim orders 1000000
  tailrace streams rm orders
${exitCodeHelp}`,
    );
  addList(streams, ended);
  addCreate(streams, ended);
  streams
    .command("describe")
    .summary("show a stream")
    .description("Shows the state and settings of a stream.")
    .argument("<stream>", "name of the stream")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText("after", `\nExample:\n  tailrace streams describe orders --json | jq .highWatermark\n${exitCodeHelp}`)
    .action(async (stream: string, options: StreamsOptions) => {
      const { describeStream } = await import("./streams.ts");
      ended(await describeStream(stream, options));
    });
  addSet(streams, ended);
  addFence(streams, ended);
  addTrim(streams, ended);
  streams
    .command("rm")
    .summary("delete streams with all their records")
    .description("Deletes streams with all their records, without asking for confirmation.")
    .argument("<stream...>", "names of the streams")
    .addOption(serverOption())
    .option("--json", "print one JSON object for each stream that was deleted")
    .addHelpText("after", `\nExample:\n  tailrace streams rm orders logs/old\n${exitCodeHelp}`)
    .action(async (names: string[], options: StreamsOptions) => {
      const { deleteStreams } = await import("./streams.ts");
      ended(await deleteStreams(names, options));
    });
}

function addList(streams: Command, ended: Ended): void {
  streams
    .command("ls")
    .summary("list the streams")
    .description("Lists the streams by name, without system streams, whose names begin with _.")
    .option(
      "--prefix <text>",
      "only names that begin with this text, or match a pattern such as 'logs/*'; _ shows system streams",
      "",
    )
    .addOption(serverOption())
    .option("--json", "print one JSON object for each stream")
    .option("-w, --watch", "list the streams repeatedly, with records and bytes per second, until Ctrl-C")
    .addOption(
      new Option("--interval <time>", "time between lists; implies --watch (default: 2s)")
        .argParser(parseInterval)
        .implies({ watch: true }),
    )
    .addHelpText(
      "after",
      `
Examples:
  tailrace streams ls --prefix logs/
  tailrace streams ls --watch
  tailrace streams ls --watch --interval 10s --json | jq -c '{name, recordsPerS}'
${exitCodeHelp}`,
    )
    .action(async (options: ListOptions) => {
      if (options.watch) {
        const { watchStreams } = await import("./watch.ts");
        await watchStreams(options);
      }
      const { listStreams } = await import("./streams.ts");
      ended(await listStreams(options));
    });
}

function parseInterval(text: string): number {
  const ms = parseDurationMs(text) ?? 0;
  if (ms < 100 || ms > 86_400_000) throw new InvalidArgumentError("Give a time from 100ms to 1d.");
  return ms;
}

function addFence(streams: Command, ended: Ended): void {
  streams
    .command("fence")
    .summary("let one writer take over a stream")
    .description(
      [
        "Sets the fence token of a stream. From then on an append is rejected unless it carries this token. " +
          "Another writer takes over the stream by setting its own token.",
        "",
        "Existing records are kept. The command prints the first offset that the token protects. The token is not a " +
          "secret: describe shows it. It protects against an old writer that is still running, not against attackers.",
      ].join("\n"),
    )
    .argument("<stream>", "name of the stream")
    .argument("[token]", "text of up to 64 bytes, to pass to tailrace append --fence", parseFence)
    .addOption(serverOption())
    .option("--clear", "remove the token: appends without one are accepted again")
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Examples:
  tailrace streams fence orders writer-2
  tailrace append orders day.log --fence writer-2
  tailrace streams fence orders --clear
${exitCodeHelp}`,
    )
    .action(async (stream: string, token: Uint8Array | undefined, options: FenceOptions) => {
      if ((token === undefined) !== (options.clear === true)) {
        throw new CommandError("give either a token or --clear. Add --help for usage.", exitCodes.usage);
      }
      const { fenceStream } = await import("./streams.ts");
      ended(await fenceStream(stream, token ?? new Uint8Array(0), options));
    });
}

interface FenceOptions extends StreamsOptions {
  readonly clear?: boolean;
}

function addTrim(streams: Command, ended: Ended): void {
  streams
    .command("trim")
    .summary("delete the oldest records of a stream")
    .description(
      [
        "Deletes all records below an offset, without asking for confirmation. This can't be undone.",
        "",
        "To delete all records, give the high watermark, which describe shows. Disk space is freed in whole " +
          "segments. The newest segment is deleted only if all records are trimmed and it has at least 1 MiB.",
      ].join("\n"),
    )
    .argument("<stream>", "name of the stream")
    .argument("<offset>", "the first record to keep", parseOffset)
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText("after", `\nExample:\n  tailrace streams trim orders 1000000\n${exitCodeHelp}`)
    .action(async (stream: string, offset: number, options: StreamsOptions) => {
      const { trimStream } = await import("./streams.ts");
      ended(await trimStream(stream, offset, options));
    });
}

function addCreate(streams: Command, ended: Ended): void {
  const command = streams
    .command("create")
    .summary("create a stream")
    .description("Creates a stream. Also succeeds if the stream already exists with the same settings.")
    .argument("<stream>", "name of 1 to 255 characters from a-z A-Z 0-9 . _ / -, not beginning with _")
    .addOption(serverOption());
  addSettings(command)
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Omitted settings are copied from the node's defaults when the stream is created.

Example:
  tailrace streams create orders --retention-age 30d
${exitCodeHelp}`,
    )
    .action(async (stream: string, options: CreateOptions) => {
      const { createStream } = await import("./streams.ts");
      ended(await createStream(stream, options));
    });
}

function addSet(streams: Command, ended: Ended): void {
  const command = streams
    .command("set")
    .summary("change settings of a stream")
    .description(
      [
        "Changes the given settings and keeps the others. The changes are in effect when the command returns.",
        "",
        "Each change increments the version of the settings, which describe shows.",
      ].join("\n"),
    )
    .argument("<stream>", "name of the stream")
    .addOption(serverOption());
  addSettings(command)
    .option("--expect-version <n>", "change the settings only if this is their version", parseCount)
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Examples:
  tailrace streams set orders --retention-bytes 10GiB --retention-age 7d
  tailrace streams set orders --retention-age none
  tailrace streams set orders --record-max-bytes 64KiB --expect-version 3
${exitCodeHelp}`,
    )
    .action(async (stream: string, options: SetOptions) => {
      const { setStream } = await import("./streams.ts");
      ended(await setStream(stream, options));
    });
}

/** Adds a flag for each stream setting. */
function addSettings(command: Command): Command {
  const orNode = "none uses the node's limit";
  return command
    .option(
      "--retention-bytes <size>",
      "keep at least this much data, and delete older segments; 1MiB or more, or none",
      sizeOrNone,
    )
    .option(
      "--retention-age <time>",
      "delete segments whose newest record is older than this; 1s or more, or none",
      timeOrNone,
    )
    .option("--segment-max-bytes <size>", "start a new segment at this size; 1MiB to 1GiB", parseSize)
    .option("--segment-max-age <time>", "start a new segment at this age; 60s to 366d", parseSeconds)
    .option("--record-max-bytes <size>", `maximum record size, up to the node's limit; ${orNode}`, sizeOrNone)
    .option("--batch-max-bytes <size>", `maximum batch size, up to the node's limit; ${orNode}`, sizeOrNone)
    .option(
      "--replication-factor <n>",
      "number of replicas, 1 to 7; none means three, or all voters if there are fewer",
      orNone(parseCount),
    );
}

const sizeOrNone = orNone(parseSize);
const timeOrNone = orNone(parseSeconds);
