/**
 * `tailrace debug` and its subcommands: flags and help. The implementation is imported when a command runs.
 * @module
 */
import { Argument, type Command, Option } from "commander";
import { logLevelMaxS, logLevels } from "../../base/log-levels.ts";
import { cpuProfileMaxMs } from "../../base/profile-limits.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { durationBetween, type Ended, exitCodeHelp, parseFile, serverOption } from "../options.ts";
import type { BundleOptions } from "./bundle.ts";
import type { LogLevelOptions } from "./log-level.ts";
import type { HeapOptions, ProfileOptions } from "./profiles.ts";

const parseProfileMs = durationBetween(100, cpuProfileMaxMs, "100ms to 60s");
const parseLevelMs = durationBetween(1000, logLevelMaxS * 1000, "1s to 7d");

export function addDebug(program: Command, ended: Ended): void {
  const debug = program
    .command("debug")
    .summary("change log levels, take profiles, collect a bundle for a bug report")
    .description("Inspects running nodes.")
    .addHelpText("after", examples("bundle", "log-level debug --for 10m", "profile --node n2", "heap"));
  addBundle(debug, ended);
  addLogLevel(debug, ended);
  addProfiles(debug, ended);
}

function addBundle(debug: Command, ended: Ended): void {
  debug
    .command("bundle")
    .summary("write an archive for a bug report")
    .description(
      "Writes a .tar.gz with the status of the cluster, the metadata of streams, and the version, settings, " +
        "metrics and recent log of each node. The archive contains no records or secrets. Parts that are unavailable " +
        "are listed, and don't fail the command. Requires the observe permission; logs and profiles require " +
        "administer.",
    )
    .addOption(outputOption("tailrace-bundle-TIME.tar.gz"))
    .option("--cpu-profile <time>", "profile the CPU of each node for this long, up to 60s", parseProfileMs)
    .option("--heap", "add a heap summary of each node; this pauses the nodes, one at a time")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText("after", examples("bundle", "bundle --cpu-profile 10s --output slow.tar.gz"))
    .action(async (options: BundleOptions) => {
      const { writeBundle } = await import("./bundle.ts");
      ended(await writeBundle(options));
    });
}

function addLogLevel(debug: Command, ended: Ended): void {
  debug
    .command("log-level")
    .summary("show or change the log level of running nodes")
    .description(
      "Shows the log level of each node, or changes it until the node restarts or gets SIGHUP. A change requires " +
        "the administer permission. If a node doesn't answer, the command fails, but the other nodes keep the new " +
        "level.",
    )
    .addArgument(new Argument("[level]", "the new level").choices(logLevels))
    .option("--node <id>", "only this node")
    .option("--for <time>", "return to the previous level after this time, up to 7d", (text) =>
      Math.ceil(parseLevelMs(text) / 1000),
    )
    .addOption(serverOption())
    .option("--json", "print one JSON object per line")
    .addHelpText("after", examples("log-level", "log-level debug --for 10m", "log-level warn --node n2"))
    .action(async (level: string | undefined, options: LogLevelOptions) => {
      if (level === undefined && options.for !== undefined) {
        throw new CommandError(
          "--for needs a level, as in: tailrace debug log-level debug --for 10m.",
          exitCodes.usage,
        );
      }
      const { logLevel } = await import("./log-level.ts");
      ended(await logLevel(level, options));
    });
}

function addProfiles(debug: Command, ended: Ended): void {
  const nodeHelp = "the node to profile (default: the node at --server)";
  debug
    .command("profile")
    .summary("write a CPU profile of a node")
    .description(
      "Samples where a node spends its CPU time, and writes a file for Chrome's DevTools. The node keeps serving " +
        "requests. Requires the administer permission.",
    )
    .addOption(
      new Option("--for <time>", "duration of the profile, up to 60s").default(10_000, "10s").argParser(parseProfileMs),
    )
    .option("--node <id>", nodeHelp)
    .addOption(outputOption("tailrace-cpu-TIME.cpuprofile"))
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText("after", examples("profile --node n2 --for 30s"))
    .action(async (options: ProfileOptions) => {
      const { saveCpuProfile } = await import("./profiles.ts");
      ended(await saveCpuProfile(options));
    });
  debug
    .command("heap")
    .summary("count the objects on the heap of a node")
    .description(
      "Prints the number and size of a node's objects by type, never their contents. This pauses the node, often " +
        "for seconds, so its streams may elect other leaders. Requires the administer permission.",
    )
    .option("--node <id>", nodeHelp)
    .addOption(serverOption())
    .option("--json", "print one JSON object per line")
    .addHelpText("after", examples("heap --node n2 | head"))
    .action(async (options: HeapOptions) => {
      const { printHeap } = await import("./profiles.ts");
      ended(await printHeap(options));
    });
}

function outputOption(defaultName: string): Option {
  return new Option(
    "-o, --output <file>",
    `file to create, or - for standard output (default: ${defaultName})`,
  ).argParser(parseFile);
}

function examples(...commands: readonly string[]): string {
  return `\nExamples:\n${commands.map((command) => `  tailrace debug ${command}\n`).join("")}${exitCodeHelp}`;
}
