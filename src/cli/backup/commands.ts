/**
 * `backup` and `restore`: their flags and help. The implementation is imported when a command runs.
 * @module
 */
import { type Command, Option } from "commander";
import { CommandError, exitCodes } from "../exit.ts";
import { type Ended, exitCodeHelp, parseCount, parseFolder, serverOption } from "../options.ts";
import { parseName } from "../settings/cluster-flags.ts";
import type { BackupOptions } from "./backup.ts";
import type { RestoreOptions } from "./restore.ts";

const placeHelp = "a folder, or s3://BUCKET/PREFIX";
const bucketHelp = `
A bucket needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and may need AWS_SESSION_TOKEN and AWS_REGION.
For a server outside AWS, set AWS_ENDPOINT_URL.
`;

export function addBackup(program: Command, ended: Ended): void {
  program
    .command("backup")
    .summary("copy all streams of a running cluster to a folder or a bucket")
    .description(
      "Copies all streams of a running node or cluster, with their settings, cursors and groups, and the access policy. The backup has " +
        "everything that was acknowledged before it began. Data that is already in the same place is not copied again, so an interrupted " +
        "backup continues when you run it again. It needs permission to administer the cluster.",
    )
    .argument("<place>", placeHelp, parseFolder)
    .addOption(serverOption())
    .option("--keep <count>", "afterwards, keep only this many backups of this cluster", parseCount)
    .addOption(new Option("--list", "list the backups instead").conflicts("keep"))
    .option("--json", "print JSON, with the offset and digest at which each stream ends")
    .addHelpText(
      "after",
      `${bucketHelp}
Examples:
  tailrace backup /mnt/backups/tailrace --keep 14
  tailrace backup s3://backups/tailrace
  tailrace backup s3://backups/tailrace --list
${exitCodeHelp}`,
    )
    .action(async (place: string, options: BackupOptions & { readonly list?: boolean }) => {
      const { backUp, listBackups } = await import("./backup.ts");
      ended(await (options.list ? listBackups : backUp)(place, options));
    });

  program
    .command("restore")
    .summary("restore a backup to the data folder of a new cluster's first node")
    .description(
      "Writes a backup to an empty data folder, and verifies each digest. Streams keep their ids and offsets, so readers continue " +
        "where they were. Start a node on the folder, then let nodes with empty folders join it. An interrupted restore continues " +
        "when you run it again.",
    )
    .argument("<place>", placeHelp, parseFolder)
    .argument("[folder]", "the data folder", parseFolder)
    .option("--backup <name>", 'name of the backup, from "backup --list" (default: the newest)')
    .option("--node-id <name>", "id of the node that will run on the folder (default: a random one)", parseName)
    .addOption(new Option("--check", "only verify the backup; needs no folder").conflicts("nodeId"))
    .option("--json", "print JSON, with the offset and digest at which each stream ends")
    .addHelpText(
      "after",
      `${bucketHelp}
Examples:
  tailrace restore s3://backups/tailrace /var/lib/tailrace --node-id a
  tailrace restore /mnt/backups/tailrace --check
${exitCodeHelp}`,
    )
    .action(
      async (place: string, folder: string | undefined, options: RestoreOptions & { readonly check?: boolean }) => {
        if ((folder === undefined) !== (options.check === true)) {
          throw new CommandError("Give either the data folder to restore to, or --check.", exitCodes.usage);
        }
        const { checkBackup, restore } = await import("./restore.ts");
        ended(await (folder === undefined ? checkBackup(place, options) : restore(place, folder, options)));
      },
    );
}
