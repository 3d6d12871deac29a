import type { Command } from "commander";
import { type Ended, exitCodeHelp } from "../options.ts";
import { addSettingFlags, settingsOf } from "./flags.ts";

export function addConfig(program: Command, ended: Ended): void {
  const config = program.command("config").summary("show the settings of a node").addHelpText("after", examples);
  const show = config
    .command("show")
    .summary("print each setting, its value, and where the value comes from")
    .description(description)
    .option("--json", "print JSON: sizes in bytes, times in seconds");
  addSettingFlags(show);
  show.addHelpText("after", examples).action(async (options: { json?: boolean }) => {
    const { showSettings } = await import("./show.ts");
    ended(await showSettings(await settingsOf(show), options));
  });
}

const description =
  "Prints the settings that serve would use with the same flags, variables and file, and where each value comes " +
  "from. It fails if a value is invalid, or if settings conflict. It contacts no node, and prints no secrets.";

const examples = `
Examples:
  tailrace config show --config /etc/tailrace/tailrace.yaml
  TAILRACE_LOG_LEVEL=debug tailrace config show --json
${exitCodeHelp}`;
