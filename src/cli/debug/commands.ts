/**
 * `tailrace debug` and what is below it: flags and help. The implementation is imported when a command runs.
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

/** Adds `debug` and what is below it. */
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
    .summary("write an archive with what a bug report needs")
    .description(
      "Writes a .tar.gz with the status of the cluster, the metadata of streams, and the version, settings, metrics and recent " +
        "log of each node. It has no records and no secrets. The command lists what it could not get, and succeeds all the " +
        "same. It needs the right to observe; logs and profiles need the right to administer.",
    )
    .addOption(outputOption("tailrace-bundle-TIME.tar.gz"))
    .option("--cpu-profile <time>", "add a CPU profile of each node, of up to 60s", parseProfileMs)
    .option("--heap", "add a heap summary of each node; one after the other pauses for it")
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
      "Shows the log level of each node, or changes it until the node restarts or gets SIGHUP. A change needs the right to " +
        "administer. The command fails if a node didn't answer; the others have the new level then.",
    )
    .addArgument(new Argument("[level]", "the new level").choices(logLevels))
    .option("--node <id>", "only this node")
    .option("--for <time>", "return to the previous level after this time, up to 7d", (text) =>
      Math.ceil(parseLevelMs(text) / 1000),
    )
    .addOption(serverOption())
    .option("--json", "print JSON, an object a line")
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
  const nodeHelp = "the node to profile (default: that of --server)";
  debug
    .command("profile")
    .summary("write a CPU profile of a node")
    .description(
      "Samples where a node spends its CPU time, and writes a file that Chrome's DevTools open. The node serves meanwhile. It " +
        "needs the right to administer.",
    )
    .addOption(new Option("--for <time>", "how long, up to 60s").default(10_000, "10s").argParser(parseProfileMs))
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
      "Prints the number and size of a node's objects by type, never their contents. The node pauses for it, often for " +
        "seconds, so its streams may get other leaders. It needs the right to administer.",
    )
    .option("--node <id>", nodeHelp)
    .addOption(serverOption())
    .option("--json", "print JSON, an object a line")
    .addHelpText("after", examples("heap --node n2 | head"))
    .action(async (options: HeapOptions) => {
      const { printHeap } = await import("./profiles.ts");
      ended(await printHeap(options));
    });
}

function outputOption(byDefault: string): Option {
  return new Option("-o, --output <file>", `a new file, or - for standard output (default: ${byDefault})`).argParser(
    parseFile,
  );
}

function examples(...commands: readonly string[]): string {
  return `\nExamples:\n${commands.map((command) => `  tailrace debug ${command}\n`).join("")}${exitCodeHelp}`;
}
