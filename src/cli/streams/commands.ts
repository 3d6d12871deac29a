import { type Command, InvalidArgumentError, Option } from "commander";
import { givenCloseReasons } from "../../model/close-reason.ts";
import { clientCommand, subcommand } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { durationBetween, parseCount, parseFence, parseOffset } from "../common/options.ts";
import { addStreamSettings } from "../common/stream-settings.ts";

const load = () => import("./streams.ts");

export function addStreams(program: Command): void {
  const streams = subcommand(program, "streams", {
    summary: "list, create, fork, describe, change, close, trim and delete streams",
    description: "Lists, creates, forks, describes, changes, fences, closes, trims and deletes streams.",
    examples: [
      "tailrace streams ls",
      "tailrace streams create orders --segment-max-bytes 256MiB",
      "tailrace streams describe orders",
      "tailrace streams set orders --retention-bytes 10GiB",
      "tailrace streams fence orders writer-2",
      "tailrace streams close orders",
      "tailrace streams trim orders 1000000",
      "tailrace streams rm orders",
    ],
  });

  clientCommand(streams, "ls", {
    summary: "list the streams",
    description:
      "Lists the streams that you may view. System streams, whose names begin with _, are listed only with --prefix _.",
    examples: [
      "tailrace streams ls --prefix logs/",
      "tailrace streams ls --prefix users/ada/ --order newest --limit 20",
      "tailrace streams ls --watch",
      "tailrace streams ls --watch --interval 10s --json | jq -c '{name, recordsPerS}'",
    ],
  })
    .option("--prefix <text>", "list only names that begin with this text, or match a pattern such as 'logs/*'")
    .addOption(
      new Option("--order <order>", "by name (the default), or the newest stream first").choices([
        "name",
        "newest",
      ] as const),
    )
    .addOption(
      new Option("--limit <streams>", "stop after this many streams, and say how to continue")
        .argParser(parseCount)
        .conflicts("watch"),
    )
    .addOption(new Option("--page-token <token>", "continue a list that --limit has stopped").conflicts("watch"))
    .option("-w, --watch", "list the streams repeatedly, with records and bytes per second, until Ctrl-C")
    .addOption(
      new Option("--interval <time>", "time between updates; implies --watch (default: 2s)")
        .argParser(durationBetween(100, 86_400_000, "100ms to 1d"))
        .implies({ watch: true }),
    )
    .option("--json", "print one JSON object for each stream")
    .action(async (options) => {
      if (options.watch) await (await import("./watch.ts")).watchStreams(options);
      else await (await load()).listStreams(options);
    });

  const create = clientCommand(streams, "create", {
    summary: "create a stream",
    description: `
      Creates a stream. Also succeeds if the stream already exists with the same settings. Omitted settings are copied
      from the defaults of the name's prefix, or of the node.`,
    examples: [
      "tailrace streams create orders --retention-age 30d",
      "tailrace streams create answers/42 --content-type application/json --idle-ttl 1d",
    ],
  });
  addStreamSettings(create, "create")
    .argument("<stream>", "name of 1 to 255 characters from a-z A-Z 0-9 . _ / -, not beginning with _")
    .option("--json", "print JSON")
    .action(async (name, options) => (await load()).createStream(name, options));

  const fork = clientCommand(streams, "fork", {
    summary: "create a stream that begins with a copy of another",
    description: `
      Creates a stream that begins with the records of another, at the same offsets. From then on, the two are
      independent. Omitted settings are copied from the source.

      The fork appears only when the copy is complete. Also succeeds if the same fork exists already.`,
    examples: [
      "tailrace streams fork orders orders-test",
      "tailrace streams fork chats/7 chats/7-retry --at 12 --idle-ttl 1d",
    ],
  });
  addStreamSettings(fork, "create")
    .argument("<source>", "name of the stream to copy")
    .argument("<stream>", "name of the new stream")
    .option("--at <offset>", "copy only the records below this offset (default: all)", parseOffset)
    .option("--json", "print JSON")
    .action(async (source, name, options) => (await load()).forkStream({ source, name }, options));

  clientCommand(streams, "describe", {
    summary: "show a stream",
    description: "Shows the state and settings of a stream.",
    examples: ["tailrace streams describe orders --json | jq .highWatermark"],
  })
    .argument("<stream>", "name of the stream")
    .option("--json", "print JSON")
    .action(async (name, options) => (await load()).describeStream(name, options));

  const set = clientCommand(streams, "set", {
    summary: "change the settings of a stream",
    description: `
      Changes the given settings and keeps the others. The changes are in effect when the command returns.

      Each change increments the version of the settings, which "tailrace streams describe" shows.`,
    examples: [
      "tailrace streams set orders --retention-bytes 10GiB --retention-age 7d",
      "tailrace streams set orders --retention-age none",
      "tailrace streams set orders --record-max-bytes 64KiB --expect-version 3",
    ],
  });
  addStreamSettings(set, "change")
    .argument("<stream>", "name of the stream")
    .option("--expect-version <n>", "change the settings only if they have this version", parseCount)
    .option("--json", "print JSON")
    .action(async (name, options) => (await load()).setStream(name, options));

  clientCommand(streams, "fence", {
    summary: "let one writer take over a stream",
    description: `
      Sets the fence token of a stream. From then on, an append is rejected unless it carries this token. Another
      writer takes over the stream by setting its own token.

      Existing records are kept. The command prints the offset at which the fence begins. The token is not a secret:
      "tailrace streams describe" shows it. It protects against an old writer that is still running, not against
      attackers.`,
    examples: [
      "tailrace streams fence orders writer-2",
      "tailrace append orders day.log --fence writer-2",
      "tailrace streams fence orders --clear",
    ],
  })
    .argument("<stream>", "name of the stream")
    .argument("[token]", "text of up to 64 bytes, to pass to tailrace append --fence", parseFence)
    .option("--clear", "remove the token, so that appends without a token are accepted again")
    .option("--json", "print JSON")
    .action(async (name, token, options) => {
      if ((token === undefined) !== (options.clear === true)) {
        throw new CommandError("give either a token or --clear. Add --help for usage.", exitCodes.usage);
      }
      await (await load()).fenceStream(name, token ?? new Uint8Array(0), options);
    });

  clientCommand(streams, "close", {
    summary: "end a stream, so that it accepts no more records",
    description: `
      Closes a stream permanently. It keeps its records, and rejects later appends. Readers that follow it stop at its
      end. Also succeeds if the stream is closed already, and keeps the first reason.`,
    examples: ["tailrace streams close answers/42", "tailrace streams close answers/43 --reason stopped"],
  })
    .argument("<stream>", "name of the stream")
    .addOption(new Option("--reason <why>", "the reason that readers get").choices(givenCloseReasons).default("done"))
    .option("--expected-offset <n>", "close only if this is the stream's next offset", parseOffset)
    .option("--fence <token>", "the stream's fence token, if it has one", parseFence)
    .option("--json", "print JSON")
    .action(async (name, options) => (await load()).closeStream(name, options));

  clientCommand(streams, "trim", {
    summary: "delete the oldest records of a stream",
    description: `
      Deletes all records below an offset, without asking for confirmation. This can't be undone.

      To delete all records, give the high watermark, which "tailrace streams describe" shows. Disk space is freed in
      whole segments. The newest segment is deleted only if all its records are trimmed and its size is 1 MiB or more.

      A snapshot needs the last record that it includes. So a trim to its offset keeps that record, and a trim beyond it
      fails, unless you add --drop-snapshot.`,
    examples: ["tailrace streams trim orders 1000000"],
  })
    .argument("<stream>", "name of the stream")
    .argument("<offset>", "offset of the first record to keep", parseOffset)
    .option("--drop-snapshot", "also delete the stream's snapshot, if the trim reaches its offset")
    .option("--json", "print JSON")
    .action(async (name, offset, options) => (await load()).trimStream(name, offset, options));

  clientCommand(streams, "rm", {
    summary: "delete streams with all their records",
    description: `
      Deletes streams with all their records, cursors and groups. Named streams are deleted without a question.

      With --prefix, it shows the streams and asks first. It succeeds only when none is left, and can be repeated.`,
    examples: ["tailrace streams rm orders logs/old", "tailrace streams rm --prefix users/alice/"],
  })
    .argument("[stream...]", "names of the streams")
    .option("--prefix <prefix>", "delete all streams whose names begin with this; it must end with / or *", onlyPrefix)
    .option("-y, --yes", "with --prefix: don't ask")
    .option("--dry-run", "with --prefix: only list the streams")
    .option("--json", "print one JSON object for each deleted stream")
    .action(async (names, options) => {
      const { prefix, dryRun } = options;
      if ((prefix === undefined) === (names.length === 0))
        throw new CommandError("give either names of streams or --prefix. Add --help for usage.", exitCodes.usage);
      if (prefix !== undefined) return await (await import("./delete-prefix.ts")).deleteStreamsUnder(prefix, options);
      if (dryRun) throw new CommandError("--dry-run needs --prefix.", exitCodes.usage);
      await (await load()).deleteStreams(names, options);
    });

  clientCommand(streams, "resume-retention", {
    summary: "let retention and expiry continue after a repair, a restore or a recovery",
    description: `
      A stream that may have lost records may also have lost changes of its settings. So its retention and its expiry are
      paused. Check the settings with "tailrace streams describe", then run this command.

      Records that the settings don't retain are then deleted, as are streams whose expires_at has passed. This can't be
      undone. Idle lifetimes start again.`,
    examples: ["tailrace streams resume-retention --dry-run", "tailrace streams resume-retention orders 'logs/*'"],
  })
    .argument("[stream...]", "names, or prefixes that end with * (default: all streams)")
    .option("--dry-run", "only list the paused streams")
    .option("--json", "print JSON")
    .action(async (patterns, options) => (await load()).resumeRetention(patterns, options));

  addDefaults(streams);
}

/** Otherwise the last prefix would win, and the command would succeed without deleting the others. */
function onlyPrefix(prefix: string, earlier: string | undefined): string {
  if (earlier !== undefined) throw new InvalidArgumentError("Give only one prefix.");
  return prefix;
}

function addDefaults(streams: Command): void {
  const load = () => import("./defaults.ts");
  const defaults = subcommand(streams, "defaults", {
    summary: "give settings to all new streams under a prefix",
    description: `
      Manages the settings that a new stream gets if its creator omits them. If several prefixes match a name, each
      setting comes from the longest one that has it. Existing streams don't change.`,
    examples: ["tailrace streams defaults set answers/ --idle-ttl 1d", "tailrace streams defaults ls"],
  });

  clientCommand(defaults, "ls", {
    summary: "list the prefixes that have defaults",
    description: "Lists the prefixes that have defaults, with their settings.",
    examples: ["tailrace streams defaults ls"],
  })
    .option("--json", "print one JSON object for each prefix")
    .action(async (options) => (await load()).listDefaults(options));

  const set = clientCommand(defaults, "set", {
    summary: "replace the defaults of a prefix",
    description: "Replaces all defaults of a prefix with the given settings.",
    examples: ["tailrace streams defaults set answers/ --idle-ttl 1d --content-type application/json"],
  });
  addStreamSettings(set, "create")
    .argument("<prefix>", "the beginning of stream names, such as answers/; '*' for all streams")
    .option("--json", "print JSON")
    .action(async (prefix, options) => (await load()).setDefaults(prefix, options));

  clientCommand(defaults, "rm", {
    summary: "remove the defaults of a prefix",
    description: "Removes the defaults of a prefix. Also succeeds if it has none.",
    examples: ["tailrace streams defaults rm answers/"],
  })
    .argument("<prefix>", "the prefix, as it is listed")
    .option("--json", "print JSON")
    .action(async (prefix, options) => (await load()).removeDefaults(prefix, options));
}
