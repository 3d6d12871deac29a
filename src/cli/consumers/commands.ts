import { type Command, InvalidArgumentError } from "commander";
import { clientCommand, subcommand } from "../common/declare.ts";
import { parseCount, parseSeconds } from "../common/options.ts";

const load = () => import("./consumers.ts");
const leaseMaxHours = 12;
const deliveriesMax = 1_000;
const positionHelp = "an offset, or any other position that tailrace read --from accepts";

export function addCursors(program: Command): void {
  const cursors = subcommand(program, "cursors", {
    summary: "list, show, set and delete the cursors of consumers",
    description: `
      Lists, shows, sets and deletes cursors. A cursor is a named position in a stream, from which a consumer resumes.

      The lag is the number of records that the consumer has yet to process.`,
    examples: [
      "tailrace cursors ls",
      "tailrace cursors show orders billing",
      "tailrace cursors set orders billing earliest",
      "tailrace cursors rm orders billing",
    ],
  });
  addListAndShow(cursors, "cursor");

  clientCommand(cursors, "set", {
    summary: "move a cursor to another position",
    description: `
      Moves a cursor forward or backward to a position. Creates the cursor if it doesn't exist.

      Stop the consumer first: it reads the cursor only when it starts, and its next commit moves the cursor forward
      again.`,
    examples: [
      "tailrace cursors set orders billing 4711",
      "tailrace cursors set orders billing latest",
      "tailrace cursors set orders billing 2h",
    ],
  })
    .argument("<stream>", "name of the stream")
    .argument("<cursor>", "name of the cursor")
    .argument("<position>", positionHelp)
    .option("--json", "print JSON")
    .action(async (stream, name, position, options) => (await load()).setCursor(stream, name, position, options));

  addRemove(cursors, "cursor");
}

export function addGroups(program: Command): void {
  const groups = subcommand(program, "groups", {
    summary: "list, show, change and delete consumer groups",
    description: `
      Lists, shows, changes and deletes consumer groups. The workers of a group share the records of a stream.

      The lag is the number of records that no worker has acknowledged. The OPEN column counts the records that are
      leased or waiting to be delivered.`,
    examples: [
      "tailrace groups ls",
      "tailrace groups show orders billing",
      "tailrace groups set orders billing --lease 2m --dead-letters failed/orders --deliveries 5",
      "tailrace groups rm orders billing",
    ],
  });
  addListAndShow(groups, "group");

  clientCommand(groups, "set", {
    summary: "change the settings or the position of a group",
    description: `
      Changes the given settings of a group and keeps the others. Creates the group if it doesn't exist.

      With --to, the group discards its leases and acknowledgements, and continues at that position.`,
    examples: [
      "tailrace groups set orders billing --lease 2m",
      "tailrace groups set orders billing --dead-letters failed/orders --deliveries 5",
      "tailrace groups set orders billing --to earliest",
    ],
  })
    .argument("<stream>", "name of the stream")
    .argument("<group>", "name of the group")
    .option("--lease <time>", "time that a worker has to process a record, such as 30s", parseLease)
    .option("--dead-letters <stream>", 'stream for records that fail too often, or "" for none')
    .option("--take-over", "make the route of --dead-letters depend on you, although another caller has set it")
    .option("--deliveries <number>", "number of deliveries before a record goes to --dead-letters", parseDeliveries)
    .option("--to <position>", positionHelp)
    .option("--json", "print JSON")
    .action(async (stream, name, options) => (await load()).setGroup(stream, name, options));

  addRemove(groups, "group", "Stop the workers first, or they will recreate their group.");
}

function addListAndShow(parent: Command, noun: "cursor" | "group"): void {
  clientCommand(parent, "ls", {
    summary: `list ${noun}s with their lag`,
    description: `Lists the ${noun}s of a stream, with their lag.`,
    examples: [`tailrace ${noun}s ls orders --json | jq 'select(.lag > 1000)'`],
  })
    .argument("[stream]", "name of the stream (default: all streams that you may read)")
    .option("--json", `print one JSON object for each ${noun}`)
    .action(async (stream, options) => (await load()).commands[noun].list(stream ?? "", options));

  clientCommand(parent, "show", {
    summary: `show a ${noun}`,
    description: `Shows a ${noun} with its lag.`,
    examples: [`tailrace ${noun}s show orders billing --json | jq .lag`],
  })
    .argument("<stream>", "name of the stream")
    .argument(`<${noun}>`, `name of the ${noun}`)
    .option("--json", "print JSON")
    .action(async (stream, name, options) => (await load()).commands[noun].show(stream, name, options));
}

function addRemove(parent: Command, noun: "cursor" | "group", caution = ""): void {
  clientCommand(parent, "rm", {
    summary: `delete ${noun}s`,
    description: `Deletes ${noun}s of a stream, without asking for confirmation. ${caution}`,
    examples: [`tailrace ${noun}s rm orders billing`],
  })
    .argument("<stream>", "name of the stream")
    .argument(`<${noun}...>`, `names of the ${noun}s`)
    .option("--json", `print one JSON object for each deleted ${noun}`)
    .action(async (stream, names, options) => (await load()).commands[noun].remove(stream, names, options));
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
