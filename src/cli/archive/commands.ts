import type { Command } from "commander";
import { clientCommand, subcommand } from "../common/declare.ts";
import type { Ended } from "../common/options.ts";
import { planOption, savePlanOption } from "../common/options.ts";

const salvagedPrefix = "salvaged/";

export function addArchive(program: Command, ended: Ended): void {
  const archive = subcommand(program, "archive", {
    summary: "show, verify and adopt the bucket that holds old segments",
    description: `
      Shows, verifies and adopts the archive, which nodes get with "tailrace serve --archive". The nodes make all
      requests to it, so these commands need no credentials for the bucket.`,
    examples: ["tailrace archive status", "tailrace archive check orders", "tailrace archive adopt"],
  });

  clientCommand(archive, "status", {
    summary: "show the archive's owner, size, backlog and errors",
    description: `
      Shows the problems of the archive, then its location, owner and size, then the backlog and the cache of each node.
      Each node reads the archive's owner for this command.

      The exit code is 1 if there is a problem: a node doesn't answer, lacks the archive, has another, can't read it, or has an error
      from which it has not recovered, or the cluster doesn't own the archive.`,
    examples: ["tailrace archive status", "tailrace archive status --json | jq .archivedBytes"],
  })
    .option("--json", "print JSON")
    .action(async (options) => ended(await (await import("./status.ts")).archiveStatus(options)));

  clientCommand(archive, "check", {
    summary: "read and verify every archived object",
    description: `
      Has the leader of each stream download the stream's objects, and verify them against the digests in its log. For
      each object that is missing or corrupt, it prints the key and the offsets of the records that can't be read. It
      also names stranded objects: those that no stream leads to after a restore, a repair or a recovery.

      It repairs nothing, and downloads the whole archive. The exit code is 1 if it finds a fault, or can't check a
      stream.`,
    examples: ["tailrace archive check", "tailrace archive check orders payments --json"],
  })
    .argument("[streams...]", "names of the streams (default: all)")
    .option("--prefix <prefix>", "where to look for salvaged records", salvagedPrefix)
    .option("--json", "print one JSON object for each stream")
    .action(async (names, options) => ended(await (await import("./check.ts")).checkArchive(names, options)));

  clientCommand(archive, "adopt", {
    summary: "make a restored cluster the owner of its archive",
    description: `
      Makes this cluster the owner of its archive, after "tailrace restore" or "tailrace repair --alone". Until then the
      cluster reads the archive, but uploads and deletes nothing.

      Stop the previous owner first, and for good. This cluster will delete from the archive the streams that it deletes,
      and the records that it trims. Stranded objects, whose records the cluster has lost, are named and kept.
      Don't adopt an archive for a restore drill. All nodes must be up, with the
      same --archive.`,
    examples: ["tailrace archive adopt"],
  })
    .option("--prefix <prefix>", "where to look for salvaged records", salvagedPrefix)
    .option("--force", "also adopt a location whose owner object is lost")
    .addOption(savePlanOption())
    .addOption(planOption("adopt the archive, and let the sweep delete its stranded objects"))
    .option("--accept-loss", "let the sweep delete the stranded objects; also if the cluster is the owner already")
    .option("--json", "print JSON")
    .action(async (options) => (await import("./adopt.ts")).adoptArchive(options));

  clientCommand(archive, "salvage", {
    summary: "copy archived records that the cluster has lost into new streams",
    description: `
      After a restore, a repair or a recovery, the archive may have records that no stream has any more. This command
      copies each range of them into a new stream, such as salvaged/orders/700-1c5e0a77 for the records of "orders" from
      offset 700 on. It deletes nothing, and resumes when you run it again.`,
    examples: ["tailrace archive salvage", "tailrace archive salvage orders --prefix rescued/"],
  })
    .argument("[streams...]", "names that the streams had (default: all)")
    .option("--prefix <prefix>", "beginning of the new streams' names", salvagedPrefix)
    .option("--json", "print one JSON object for each new stream")
    .action(async (names, options) => ended(await (await import("./salvage.ts")).salvageArchive(names, options)));
}
