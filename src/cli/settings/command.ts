import type { Command } from "commander";
import { subcommand } from "../common/declare.ts";
import { addSettingFlags, settingsOf } from "./flags.ts";

export function addConfig(program: Command): void {
  const examples = [
    "tailrace config show --config /etc/tailrace/tailrace.yaml",
    "TAILRACE_LOG_LEVEL=debug tailrace config show --json",
  ];
  const config = subcommand(program, "config", {
    summary: "show the settings of a node",
    description: "Shows the settings that a node would start with.",
    examples,
  });
  const show = subcommand(config, "show", {
    summary: "print each setting with its value and source",
    description: `
      Prints the settings that "tailrace serve" would use with the same flags, variables and config file, and the source
      of each value. It fails if a value is invalid, or if settings conflict. It contacts no node, and prints no secrets.`,
    examples,
  }).option("--json", "print JSON, with sizes in bytes and times in seconds");
  addSettingFlags(show);
  show.action(async (options) => (await import("./show.ts")).showSettings(await settingsOf(show), options));
}
