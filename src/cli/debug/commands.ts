import { Argument, type Command, Option } from "commander";
import { logLevelMaxS, logLevels } from "../../model/log-levels.ts";
import { cpuProfileMaxMs } from "../../model/profile-limits.ts";
import { clientCommand, subcommand } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { durationBetween, type Ended, parseFile } from "../common/options.ts";

const parseProfileMs = durationBetween(100, cpuProfileMaxMs, "100ms to 60s");
const parseLevelMs = durationBetween(1000, logLevelMaxS * 1000, "1s to 7d");
const nodeHelp = "the node to profile (default: the node at --server)";

export function addDebug(program: Command, ended: Ended): void {
  const debug = subcommand(program, "debug", {
    summary: "change log levels, take profiles, and collect a bundle for a bug report",
    description: "Inspects running nodes.",
    examples: [
      "tailrace debug bundle",
      "tailrace debug log-level debug --for 10m",
      "tailrace debug profile --node n2",
      "tailrace debug heap",
    ],
  });

  clientCommand(debug, "bundle", {
    summary: "write one file for a bug report",
    description: `
      Writes a .tar.gz with the status of the cluster, the metadata of streams, and the version, settings, metrics and
      recent log of each node. The file contains no records or secrets. If a part is unavailable, the command lists
      it as missing and still succeeds. Requires the observe permission; logs and profiles require administer.`,
    examples: ["tailrace debug bundle", "tailrace debug bundle --cpu-profile 10s --output slow.tar.gz"],
  })
    .option("-o, --output <file>", outputHelp("tailrace-bundle-TIME.tar.gz"), parseFile)
    .option("--cpu-profile <time>", "profile the CPU of each node for this long, up to 60s", parseProfileMs)
    .option("--heap", "add a heap summary of each node; this pauses the nodes, one at a time")
    .option("--json", "print JSON")
    .action(async (options) => (await import("./bundle.ts")).writeBundle(options));

  clientCommand(debug, "log-level", {
    summary: "show or change the log level of running nodes",
    description: `
      Shows the log level of each node, or changes it until the node restarts or gets SIGHUP. A change requires the
      administer permission. If a node doesn't answer, the command fails, but the other nodes keep the new level.`,
    examples: [
      "tailrace debug log-level",
      "tailrace debug log-level debug --for 10m",
      "tailrace debug log-level warn --node n2",
    ],
  })
    .addArgument(new Argument("[level]", "the new level").choices(logLevels))
    .option("--node <id>", "show or change only this node (default: all nodes)")
    .option("--for <time>", "return to the previous level after this time, up to 7d", parseLevelMs)
    .option("--json", "print one JSON object for each node")
    .action(async (level, options) => {
      if (level === undefined && options.for !== undefined) {
        const message = "--for needs a level, as in: tailrace debug log-level debug --for 10m.";
        throw new CommandError(message, exitCodes.usage);
      }
      ended(await (await import("./log-level.ts")).logLevel(level, options));
    });

  clientCommand(debug, "profile", {
    summary: "write a CPU profile of a node",
    description: `
      Samples where a node spends its CPU time, and writes a file for Chrome's DevTools. The node keeps serving
      requests. Requires the administer permission.`,
    examples: ["tailrace debug profile --node n2 --for 30s"],
  })
    .addOption(
      new Option("--for <time>", "duration of the profile, up to 60s").default(10_000, "10s").argParser(parseProfileMs),
    )
    .option("--node <id>", nodeHelp)
    .option("-o, --output <file>", outputHelp("tailrace-cpu-TIME.cpuprofile"), parseFile)
    .option("--json", "print JSON")
    .action(async (options) => (await import("./profiles.ts")).saveCpuProfile(options));

  clientCommand(debug, "heap", {
    summary: "count the objects on the heap of a node",
    description: `
      Prints the number and size of a node's objects by type, never their contents. This pauses the node, often for
      seconds, so its streams may elect other leaders. Requires the administer permission.`,
    examples: ["tailrace debug heap --node n2 | head"],
  })
    .option("--node <id>", nodeHelp)
    .option("--json", "print one JSON object for each type")
    .action(async (options) => (await import("./profiles.ts")).printHeap(options));
}

function outputHelp(defaultName: string): string {
  return `file to create, or - for standard output (default: ${defaultName})`;
}
