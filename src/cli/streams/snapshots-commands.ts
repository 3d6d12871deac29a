import { type Command, InvalidArgumentError, Option } from "commander";
import { clientCommand, subcommand } from "../common/declare.ts";
import { parseCount, parseFile, parseOffset } from "../common/options.ts";

const load = () => import("./snapshots.ts");

export function addSnapshots(program: Command): void {
  const snapshots = subcommand(program, "snapshots", {
    summary: "get and set the saved state of a stream",
    description: `
      A snapshot is an application's state after the records below an offset. A new reader loads it, and reads only the
      later records. A stream has at most one.`,
    examples: ["tailrace snapshots set docs/7 state.json --offset 1200", "tailrace snapshots get docs/7"],
  });

  clientCommand(snapshots, "get", {
    summary: "print the snapshot of a stream",
    description: `
      Prints the value of a stream's snapshot, byte for byte. A terminal gets only text, with control characters escaped.
      Exits with 4 if the stream has no snapshot.

      With --output, it prints the command that stores the edited file again.`,
    examples: [
      "tailrace snapshots get docs/7 | jq .title",
      "tailrace snapshots get docs/7 --output state.json",
      "tailrace snapshots get docs/7 --json | jq .offset",
    ],
  })
    .argument("<stream>", "name of the stream")
    .option("-o, --output <file>", "write the value to this file, replacing its content", parseFile)
    .addOption(
      new Option("--consistency <which>", "how up to date the snapshot must be (see tailrace read --help)")
        .choices(["local", "linearizable"] as const)
        .default("local" as const),
    )
    .option("--json", 'print JSON; without --output, it has "value" or "valueBase64"')
    .action(async (name, options) => (await load()).getSnapshot(name, options));

  clientCommand(snapshots, "set", {
    summary: "save a file as the snapshot of a stream",
    description: `
      Replaces the snapshot of a stream, unless the current one has a higher offset. No record is deleted.

      With --stream-id and --digest, it fails if the stream was replaced or restored since you read it.`,
    examples: [
      "tailrace snapshots set docs/7 state.json --offset 1200 --content-type application/json",
      "tailrace read docs/7 --until 1200 | jq -s add | tailrace snapshots set docs/7 --offset 1200",
    ],
  })
    .argument("<stream>", "name of the stream")
    .argument("[file]", "file with the value; - or none for standard input", parseFile)
    .requiredOption("--offset <n>", "offset of the first record that the value doesn't include", parseOffset)
    .option("--content-type <type>", "media type of the value")
    .option("--stream-id <id>", "save only if the stream has this id", parseCount)
    .option("--digest <hex>", "save only if the batch of the last included record has this digest", parseDigest)
    .option("--allow-empty", "accept an empty value")
    .option("--json", "print JSON")
    .action(async (name, file, options) => (await load()).setSnapshot(name, { ...options, file }));
}

function parseDigest(text: string): Uint8Array {
  if (!/^([0-9a-f]{2}){8,32}$/i.test(text))
    throw new InvalidArgumentError("Give the first 8 to 32 bytes of a digest, in hexadecimal.");
  return Buffer.from(text, "hex");
}
