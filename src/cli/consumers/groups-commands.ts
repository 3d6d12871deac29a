/**
 * `tailrace groups` and its subcommands: flags and help. The implementation is imported when a command runs.
 * @module
 */
import { type Command, InvalidArgumentError } from "commander";
import { type Ended, exitCodeHelp, parseCount, parseSeconds, serverOption } from "../options.ts";
import type { GroupsOptions, SetGroupOptions } from "./groups.ts";

const leaseMaxHours = 12;
const deliveriesMax = 1_000;

export function addGroups(program: Command, ended: Ended): void {
  const groups = program
    .command("groups")
    .summary("list, show, change and delete groups of workers")
    .description(
      [
        "Lists, shows, changes and deletes groups: workers that share the records of a stream.",
        "",
        "The lag is the number of records that no worker has acknowledged. OPEN counts the records that are leased " +
          "or waiting to be delivered.",
      ].join("\n"),
    )
    .addHelpText(
      "after",
      `
Examples:
  tailrace groups ls
  tailrace groups show orders billing
  tailrace groups set orders billing --lease 2m --dead-letters orders/failed --deliveries 5
  tailrace groups rm orders billing
${exitCodeHelp}`,
    );
  groups
    .command("ls")
    .summary("list groups with their lag")
    .description("Lists the groups of a stream, or of all streams that you may read, with their lag.")
    .argument("[stream]", "name of the stream")
    .addOption(serverOption())
    .option("--json", "print one JSON object for each group")
    .addHelpText("after", `\nExample:\n  tailrace groups ls orders --json | jq 'select(.lag > 1000)'\n${exitCodeHelp}`)
    .action(async (stream: string | undefined, options: GroupsOptions) => {
      const { listGroups } = await import("./groups.ts");
      ended(await listGroups(stream ?? "", options));
    });
  groups
    .command("show")
    .summary("show a group")
    .description("Shows a group with its lag.")
    .argument("<stream>", "name of the stream")
    .argument("<group>", "name of the group")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText("after", `\nExample:\n  tailrace groups show orders billing --json | jq .lag\n${exitCodeHelp}`)
    .action(async (stream: string, group: string, options: GroupsOptions) => {
      const { showGroup } = await import("./groups.ts");
      ended(await showGroup(stream, group, options));
    });
  groups
    .command("set")
    .summary("change the settings of a group, or its position")
    .description(
      [
        "Changes the given settings of a group and keeps the others. Creates the group if it doesn't exist.",
        "",
        "With --to, the group forgets which records are leased or acknowledged, and continues at that position.",
      ].join("\n"),
    )
    .argument("<stream>", "name of the stream")
    .argument("<group>", "name of the group")
    .option("--lease <time>", "time that a worker has to process a record, such as 30s", parseLease)
    .option("--dead-letters <stream>", 'stream for records that fail too often, or "" for none')
    .option("--deliveries <number>", "number of deliveries before a record goes to --dead-letters", parseDeliveries)
    .option("--to <position>", "an offset, or any other position that tailrace read --from accepts")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Examples:
  tailrace groups set orders billing --lease 2m
  tailrace groups set orders billing --dead-letters orders/failed --deliveries 5
  tailrace groups set orders billing --to earliest
${exitCodeHelp}`,
    )
    .action(async (stream: string, group: string, options: SetGroupOptions) => {
      const { setGroup } = await import("./groups.ts");
      ended(await setGroup(stream, group, options));
    });
  groups
    .command("rm")
    .summary("delete groups")
    .description(
      "Deletes groups of a stream, without asking for confirmation. Stop the workers first, or they will recreate " +
        "their group.",
    )
    .argument("<stream>", "name of the stream")
    .argument("<group...>", "names of the groups")
    .addOption(serverOption())
    .option("--json", "print one JSON object for each group that was deleted")
    .addHelpText("after", `\nExample:\n  tailrace groups rm orders billing\n${exitCodeHelp}`)
    .action(async (stream: string, names: string[], options: GroupsOptions) => {
      const { deleteGroups } = await import("./groups.ts");
      ended(await deleteGroups(stream, names, options));
    });
}

/** In seconds. */
function parseLease(text: string): number {
  const seconds = parseSeconds(text);
  if (seconds < 1 || seconds > leaseMaxHours * 3_600) {
    throw new InvalidArgumentError(`Give a time from 1s to ${leaseMaxHours}h.`);
  }
  return seconds;
}

function parseDeliveries(text: string): number {
  const deliveries = parseCount(text);
  if (deliveries > deliveriesMax) throw new InvalidArgumentError(`Give a whole number from 1 to ${deliveriesMax}.`);
  return deliveries;
}
