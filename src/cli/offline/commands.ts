/**
 * The commands that work on a data folder: their flags and help. The implementation is imported when a command runs.
 * @module
 */

import { type Command, Option } from "commander";
import { CommandError, exitCodes } from "../common/exit.ts";
import {
  type Addresses,
  type Ended,
  exitCodeHelp,
  parseName,
  parseOffset,
  planOption,
  savePlanOption,
  serverOption,
} from "../common/options.ts";
import type { VerifyReceiptsOptions } from "../receipts/verify-receipts.ts";
import type { InspectOptions } from "./inspect.ts";
import type { RepairFlags } from "./repair.ts";
import type { VerifyOptions } from "./verify.ts";

interface VerifyFlags extends VerifyOptions {
  readonly server: Addresses;
  readonly receipt?: string;
  readonly from?: number;
}

export function addVerify(program: Command, ended: Ended): void {
  program
    .command("verify")
    .summary("check a stopped node's data folder, or check that acknowledged records are stored")
    .description(
      [
        "Checks the data folder of a stopped node. It changes nothing.",
        "",
        "It checks all checksums, the digest chain, indexes and offsets of each stream, and the journal. For each " +
          "corruption it prints the file, the first bad byte, and the lost batches and offsets. Leftovers of a crash are " +
          "listed too, but are harmless. The exit code is 0 if nothing is corrupt, otherwise 1.",
        "",
        "With --receipt it checks a running node instead: it reads the stream, recomputes the digests, and compares them " +
          "with the receipts of earlier appends. The exit code is 0 if all receipts match.",
      ].join("\n"),
    )
    .argument("<what>", "a data folder; with --receipt, a stream")
    .option("--receipt <file>", "file with receipts of appends, one JSON object per line; - is standard input")
    .option(
      "--from <offset>",
      "with --receipt, recompute only from this offset on (default: the whole stream, with its archive)",
      parseOffset,
    )
    .addOption(serverOption())
    .option("-q, --quiet", "print only corruption, and receipts that don't match")
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Receipts: {"stream_id":2,"index":7,"next_offset":40,"digest":"..."}, the digest in hexadecimal or base64
  The output of "append --json" and the response to an append over HTTP are such receipts.

Examples:
  tailrace verify /var/lib/tailrace
  tailrace append orders today.log --json > receipt.json
  tailrace verify orders --receipt receipt.json
${exitCodeHelp}`,
    )
    .action(async (what: string, options: VerifyFlags) => {
      const { receipt } = options;
      if (receipt === undefined) {
        if (options.from !== undefined) throw new CommandError("--from needs --receipt.", exitCodes.usage);
        const { verifyFolder } = await import("./verify.ts");
        ended(await verifyFolder(what, options));
        return;
      }
      const { verifyReceipts } = await import("../receipts/verify-receipts.ts");
      const receiptOptions: VerifyReceiptsOptions = { ...options, receipt };
      ended(await verifyReceipts(what, receiptOptions));
    });
}

export function addRepair(program: Command, ended: Ended): void {
  program
    .command("repair")
    .summary("repair a corrupt data folder, and list what is lost")
    .description(
      [
        "Shows what a repair of a stopped node's data folder would keep and what it would lose. Without a flag it changes " +
          "nothing.",
        "",
        "With --plan or --accept-loss it repairs the folder. Segment files with wrong names, as after a restore, are renamed first, " +
          "which loses nothing. A corrupt stream keeps everything before the corruption, and accepts appends " +
          "again. The rest is moved to aside/ in the folder, and nothing is deleted. A corrupt journal is rebuilt, and the " +
          "folder then gets a new disk id. An interrupted repair can be run again. Copy the folder before you repair it. " +
          "Restore a backup only if it has more records than the repair keeps.",
      ].join("\n"),
    )
    .argument("<folder>", "the data folder")
    .addOption(savePlanOption().conflicts(["newDiskId", "keepDiskId"]))
    .addOption(planOption("repair the folder").conflicts(["newDiskId", "keepDiskId", "dryRun"]))
    .option("--accept-loss", "repair the folder, and accept any loss that a run without this flag lists")
    .option(
      "--new-disk-id",
      "give a copied folder a new disk id and node id, so that the original and the copy can both run. The copy of a standalone " +
        "node, or of a single-node cluster, also gets a new cluster id",
    )
    .addOption(
      new Option("--node-id <id>", "with --new-disk-id: the new node id (default: random)").argParser(parseName),
    )
    .option("--keep-disk-id", "with --accept-loss: make this folder the original, though it is marked as a copy")
    .addOption(
      new Option(
        "--without <nodes>",
        "with --accept-loss: let the repaired node start without these lost observers, such as o1,o2",
      )
        .argParser((text) => text.split(",").map((name) => parseName(name)))
        .conflicts(["alone", "newDiskId", "keepDiskId", "plan", "savePlan", "dryRun"]),
    )
    .option(
      "--alone",
      "start a new cluster with the data of this folder, when a majority of the old one is permanently lost",
    )
    .addOption(
      new Option(
        "--dry-run",
        "only show the plan; without it, --alone and --new-disk-id change the folder at once",
      ).conflicts(["acceptLoss", "keepDiskId"]),
    )
    .option("--json", "print JSON: whether a repair is still needed, the report, and for a dry run the findings")
    .addHelpText(
      "after",
      `
Examples:
  tailrace repair /var/lib/tailrace
  tailrace repair /var/lib/tailrace --accept-loss
  cp -a /var/lib/tailrace /tmp/second && tailrace repair /tmp/second --new-disk-id --node-id second
  tailrace repair /var/lib/tailrace --alone --save-plan plan.json
  tailrace repair /var/lib/tailrace --alone --plan plan.json
${exitCodeHelp}`,
    )
    .action(async (folder: string, options: RepairFlags) => {
      const { repairFolder } = await import("./repair.ts");
      ended(await repairFolder(folder, options));
    });
}

export function addInspect(program: Command, ended: Ended): void {
  program
    .command("inspect")
    .summary("show the content of a stopped node's data folder")
    .description(
      [
        "Shows the content of a stopped node's data folder. It changes nothing.",
        "",
        "By default it lists the folder's ids, the journal files and the streams. With --stream it shows one stream: its " +
          "offsets, segments, checkpoints, settings, producers, fence token, vote and voters. With --batch it shows one batch: " +
          "its header and its records.",
      ].join("\n"),
    )
    .argument("<folder>", "the data folder")
    .option("--stream <name>", "one stream, by name or id")
    .option("--batch <index>", "one batch of that stream, by its index", parseOffset)
    .option("--frames", "list the frames of the journal, too")
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Examples:
  tailrace inspect /var/lib/tailrace
  tailrace inspect /var/lib/tailrace --stream orders
  tailrace inspect /var/lib/tailrace --stream orders --batch 7 --json | jq .digest
${exitCodeHelp}`,
    )
    .action(async (folder: string, options: InspectOptions) => {
      const { inspectFolder } = await import("./inspect.ts");
      ended(await inspectFolder(folder, options));
    });
}
