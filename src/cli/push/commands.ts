import { type Command, InvalidArgumentError, Option } from "commander";
import { clientCommand, subcommand } from "../common/declare.ts";
import { durationBetween, parseCount, parseFile } from "../common/options.ts";

const load = () => import("./push.ts");
const nameHelp = "name of the subscription";
const fromHelp = "now, earliest, a time (2026-05-01T12:00:00Z), or an age (10m)";

export function addPush(program: Command): void {
  const push = subcommand(program, "push", {
    summary: "deliver records to HTTP endpoints or to workers",
    description: `
      Manages subscriptions. A subscription sends the records of one stream, or of all streams under a prefix, to a URL.
      Each record arrives at least once, in a request that is signed as Standard Webhooks specifies.

      The nodes need --push-key. To try it on this machine, start them with tailrace dev --push.

      A subscription with --pull has no URL, and needs no key: workers share the streams under its prefix.`,
    examples: [
      "tailrace push set billing 'orders/*' https://example.com/hook",
      "tailrace push ls",
      "tailrace push replay billing --from 2h",
      "tailrace push rm billing",
    ],
  }).alias("subscriptions");
  addSet(push);

  clientCommand(push, "ls", {
    summary: "list subscriptions with their state and lag",
    description: `
      Lists the subscriptions that you may read. The lag is the number of records that the endpoint or the
      workers have yet to acknowledge. The last error stays after a recovery.`,
    examples: [`tailrace push ls --json | jq 'select(.state != "active")'`],
  })
    .option("--json", "print one JSON object for each subscription")
    .action(async (options) => (await load()).listSubscriptions(options));

  const forOne = (name: string, summary: string, description: string, ...examples: string[]) =>
    clientCommand(push, name, { summary, description, examples })
      .argument("<subscription>", nameHelp)
      .option("--json", "print JSON");

  forOne(
    "show",
    "show a subscription",
    "Shows the settings and the progress of a subscription. The secret, the values of headers and the path of the URL are never shown.",
    "tailrace push show billing --json | jq .lag",
  ).action(async (name, options) => (await load()).showSubscription(name, options));

  forOne(
    "pause",
    "stop the deliveries of a subscription",
    "Stops the deliveries and keeps the position. Requests that were already sent may still complete.",
    "tailrace push pause billing",
  ).action(async (name, options) => (await load()).pauseSubscription(name, options));

  forOne(
    "resume",
    "continue the deliveries, and retry at once",
    "Ends a pause and any backoff: records that have failed are sent again at once.",
    "tailrace push resume billing",
  ).action(async (name, options) => (await load()).resumeSubscription(name, options));

  const rotate = forOne(
    "rotate",
    "replace the signing secret",
    `Replaces the signing secret, and prints the new one. For a day, requests are also signed with the previous secret:
    give the new one to the endpoint in that time.`,
    "tailrace push rotate billing > billing.secret",
  );
  addSecretFlags(rotate).action(async (name, options) => (await load()).rotateSecret(name, options));

  forOne(
    "replay",
    "send records again",
    `Sends records again, with new webhook ids. With --from, the subscription forgets its progress and continues at that
    time, so it skips older records that it hasn't delivered yet, unless they are due at or after that time.`,
    "tailrace push replay billing --from 2026-05-01T12:00:00Z",
    "tailrace push replay billing --dead-letters",
  )
    .option("--from <time>", `send the records that were appended since then: ${fromHelp}`)
    .option("--dead-letters", "send the dead letters that no earlier replay has sent")
    .action(async (name, options) => (await load()).replaySubscription(name, options));

  clientCommand(push, "rm", {
    summary: "delete subscriptions",
    description: "Deletes subscriptions with their secrets and their progress, without asking for confirmation.",
    examples: ["tailrace push rm billing"],
  })
    .argument("<subscription...>", "names of the subscriptions")
    .option("--json", "print one JSON object for each deleted subscription")
    .action(async (names, options) => (await load()).removeSubscriptions(names, options));
}

function addSet(push: Command): void {
  const set = clientCommand(push, "set", {
    summary: "create or change a subscription",
    description: `
      Creates a subscription, or changes the given settings and keeps the others. A new URL drops the stored headers.
      A new origin or path makes you the owner: each delivery needs the owner's permission to read the stream.

      The signing secret of a new subscription is printed once. Nothing else goes to standard output.`,
    examples: [
      "tailrace push set billing 'orders/*' https://example.com/hook > billing.secret",
      "tailrace push set billing 'orders/*' --pull --order stream --from earliest",
      "tailrace push set billing --batch 100 --dead-letters failed/billing",
      "tailrace push set billing https://example.com/v2/hook --header-file headers.txt",
    ],
  })
    .argument("<subscription>", nameHelp)
    .argument("[streams]", "name of a stream, or a quoted prefix such as 'orders/*'; can't be changed")
    .argument("[url]", "where to send the records")
    // The action explains surplus arguments. Commander's message wouldn't mention the shell.
    .allowExcessArguments()
    .addOption(
      new Option("--pull", "workers pull the records, so there is no URL; can't be changed").conflicts([
        "batch",
        "concurrency",
        "header",
        "headerFile",
        "countUnavailable",
        "secret",
        "secretFile",
      ]),
    )
    .option("--from <time>", `where a new subscription starts: ${fromHelp} (default: now)`)
    .addOption(
      new Option(
        "--events <kind>",
        "send records, the close of each stream, or both; can't be changed (default: records)",
      ).choices(["records", "closes", "both"]),
    )
    .option("--batch <number>", "maximum records in a request (default: 1)", countUpTo(1_000))
    .option("--concurrency <number>", "maximum requests in flight (default: 16)", countUpTo(256))
    .option(
      "--timeout <time>",
      "time that the endpoint has to respond, or the workers' default lease (default: 30s)",
      durationBetween(1_000, 900_000, "1s to 15m"),
    )
    .addOption(
      new Option("--order <by>", "which records wait for each other; can't be changed (default: key)").choices([
        "key",
        "stream",
      ]),
    )
    .option(
      "--header <header>",
      "'Name: value' to add to each request; can be repeated, and replaces all stored headers",
      (header, earlier: readonly string[] = []) => [...earlier, header],
    )
    .option("--header-file <file>", "file with one such header on each line, or - for standard input", parseFile)
    .addOption(new Option("--no-headers", "remove the stored headers").conflicts(["header", "headerFile"]))
    .option("--count-unavailable", "count every 502, 503 and 504 as a failed delivery, even in an outage")
    .option("--no-count-unavailable", "count them only while other records succeed (default)")
    .option("--dead-letters <stream>", 'stream for records that fail too often, or "" for none')
    .option(
      "--deliveries <number>",
      "deliveries before a record goes to --dead-letters (default: 30)",
      countUpTo(1_000),
    )
    .option("--take-over", "become the owner, although the URL stays");
  addSecretFlags(set)
    .option("--json", "print JSON")
    .action(async () => (await load()).setSubscription(set.args, set.opts()));
}

function addSecretFlags(command: Command): Command {
  return command
    .option("--secret <secret>", "your own signing secret: whsec_, then 24 to 64 bytes in Base64")
    .addOption(
      new Option("--secret-file <file>", "file with that secret, or - for standard input; keeps it out of ps")
        .argParser(parseFile)
        .conflicts("secret"),
    );
}

function countUpTo(max: number): (text: string) => number {
  return (text) => {
    const count = parseCount(text);
    if (count > max) throw new InvalidArgumentError(`Give a whole number from 1 to ${max}.`);
    return count;
  };
}
