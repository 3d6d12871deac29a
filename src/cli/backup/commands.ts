import { type Command, InvalidArgumentError, Option } from "commander";
import { TailraceError } from "../../model/errors.ts";
import { checkStreamPattern } from "../../model/stream-pattern.ts";
import { clientCommand, subcommand } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import {
  type Ended,
  parseCount,
  parseFile,
  parseFolder,
  parseList,
  parseName,
  planOption,
  savePlanOption,
} from "../common/options.ts";

const placeHelp = "where the backups are kept: a folder, or s3://BUCKET/PREFIX";
const jsonHelp = "print JSON, with the offset and digest at which each stream ends";
const notes = `
A bucket needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, an AWS_PROFILE or a role, and may need AWS_REGION.
For a server outside AWS, set AWS_ENDPOINT_URL. For a private certificate authority, set AWS_CA_BUNDLE.
`;

export function addBackup(program: Command, ended: Ended): void {
  clientCommand(program, "backup", {
    summary: "copy all streams of a running cluster to a folder or a bucket",
    description: `
      Copies all streams of a running node or cluster, with their settings and consumers, and the access policy.
      The backup includes everything that was acknowledged before it began. Data that the folder or bucket already has
      is not copied again, so an interrupted backup resumes when you run it again. Requires the administer permission.`,
    notes,
    examples: [
      "tailrace backup /mnt/backups/tailrace --keep 14",
      "tailrace backup s3://backups/tailrace --exclude 'scratch/*'",
      "tailrace backup s3://backups/tailrace --list",
    ],
  })
    .argument("<place>", placeHelp, parseFolder)
    .option("--keep <count>", "afterwards, keep only this many of the cluster's newest backups", parseCount)
    .option("--streams <patterns>", "copy only these streams, such as 'orders/*,prices'", parsePatterns)
    .option("--exclude <patterns>", "leave out these streams", parsePatterns)
    .option(
      "--metrics-file <file>",
      "write the time of the last successful backup to a file, for Prometheus",
      parseFile,
    )
    .addOption(
      new Option("--list", "list the backups instead of creating one").conflicts([
        "keep",
        "streams",
        "exclude",
        "metricsFile",
      ]),
    )
    .option("--json", jsonHelp)
    .action(async (place, options) => {
      const run = options.list ? (await import("./list.ts")).listBackups : (await import("./backup.ts")).backUp;
      ended(await run(place, options));
    });

  subcommand(program, "restore", {
    summary: "restore a backup to the data folder of a new cluster's first node",
    description: `
      Writes a backup to an empty data folder, and verifies each digest. Streams keep their ids and offsets, so readers
      can resume at positions that the backup has. Start a node on the folder, then let nodes with empty folders join
      it. An interrupted restore resumes when you run it again.`,
    notes,
    examples: [
      "tailrace restore s3://backups/tailrace /var/lib/tailrace --node-id a",
      "tailrace restore /mnt/backups/tailrace --check",
    ],
  })
    .argument("<place>", placeHelp, parseFolder)
    .argument("[folder]", "the data folder to restore to", parseFolder)
    .option("--backup <name>", 'name of the backup, from "tailrace backup --list" (default: the newest)')
    .addOption(new Option("--cluster <id>", "take the newest backup of this cluster").conflicts("backup"))
    .option("--streams <patterns>", "take only these streams, such as 'orders/*,prices'", parsePatterns)
    .option("--exclude <patterns>", "leave out these streams", parsePatterns)
    .addOption(savePlanOption().conflicts("salvage"))
    .addOption(planOption("restore the plan's backup").conflicts(["backup", "cluster", "check", "salvage"]))
    .option("--accept-loss", "if the backup is damaged, restore the rest; --check shows what is lost")
    .addOption(
      new Option("--part <part>", "which intact part a damaged stream keeps")
        .choices(["largest", "first", "last"] as const)
        .default("largest" as const),
    )
    .option(
      "--no-retention",
      "turn off retention by age and --expires-at in the restored streams, so that old records are kept",
    )
    .option(
      "--no-lifetimes",
      "remove --idle-ttl and --expires-at from the restored streams, so that none of them expires",
    )
    .option(
      "--archive <location>",
      "the old cluster's archive, to find records that are newer than the backup (default: the backup's place)",
      parseFolder,
    )
    .option("--node-id <name>", "id of the node that will run on the folder (default: a random id)", parseName)
    .addOption(
      new Option("--check", "only verify the backup, and list its damage; needs no data folder").conflicts([
        "nodeId",
        "acceptLoss",
        "retention",
        "lifetimes",
        "archive",
      ]),
    )
    .addOption(
      new Option(
        "--salvage",
        "only print the intact records that --accept-loss drops, as JSON; needs no data folder",
      ).conflicts(["check", "nodeId", "acceptLoss", "retention", "lifetimes", "archive"]),
    )
    .option("--json", jsonHelp)
    .action(async (place, folder, options) => {
      if (options.savePlan !== undefined) return await (await import("./check.ts")).checkBackup(place, options);
      if ((folder === undefined) !== (options.check === true || options.salvage === true)) {
        throw new CommandError("Give either the data folder to restore to, or --check or --salvage.", exitCodes.usage);
      }
      if (options.salvage) await (await import("./salvage.ts")).salvage(place, options);
      else if (folder === undefined) await (await import("./check.ts")).checkBackup(place, options);
      else await (await import("./restore.ts")).restore(place, folder, options);
    });
}

/** Parses a list of patterns, and adds it to those of earlier uses of the flag. */
function parsePatterns(text: string, earlier: readonly string[] | undefined): readonly string[] {
  const patterns = parseList(text);
  try {
    for (const pattern of patterns) checkStreamPattern(pattern, "pattern");
  } catch (error) {
    throw error instanceof TailraceError ? new InvalidArgumentError(`${error.message}. ${error.todo}.`) : error;
  }
  return [...(earlier ?? []), ...patterns];
}
