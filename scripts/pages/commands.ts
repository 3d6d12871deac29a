/**
 * The page of all commands, from their declarations.
 * @module
 */
import type { Command } from "commander";
import { createProgram } from "../../src/cli/program.ts";
import { settings } from "../../src/cli/settings/schema.ts";
import { generatedPage, inline, table } from "./markdown.ts";

/** All commands that call a node have these flags, so the page describes them once. */
const connectionFlags = ["--server", "--ca", "--cert", "--key", "--token-file"];

export function commandsPage(): string {
  const ignore = () => {};
  const commands = runnableBelow(createProgram(ignore, ignore));
  const rows = commands.map((command) => {
    const name = nameOf(command);
    return [`[\`${name}\`](#${name.replaceAll(" ", "-")})`, inline(command.summary())];
  });
  return generatedPage("src/cli", [
    "# Commands",
    "[The command line](command-line.md) explains their behaviour and exit codes. Commands that call a node also take " +
      "[`--server`](command-line.md#several-nodes) and [credentials](command-line.md#call-a-secured-node).",
    table(["command", "purpose"], rows),
    ...commands.flatMap(sectionOf),
  ]);
}

function runnableBelow(parent: Command): Command[] {
  return parent.commands.flatMap((command) => (command.commands.length > 0 ? runnableBelow(command) : command));
}

function nameOf(command: Command): string {
  return command.parent ? `${nameOf(command.parent)} ${command.name()}` : command.name();
}

function sectionOf(command: Command): string[] {
  const help = command.createHelp();
  const has = (flag: string) => command.options.some(({ long }) => long === flag);
  const settingFlags = settings.map(({ name }) => `--${name}`);
  const takesSettings = settingFlags.every(has);
  const omitted = ["--help", ...(has("--server") ? connectionFlags : []), ...(takesSettings ? settingFlags : [])];
  const flags = help.visibleOptions(command).filter(({ long = "" }) => !omitted.includes(long));
  const rows = [
    ...help.visibleArguments(command).map((one) => [`\`${one.name()}\``, inline(help.argumentDescription(one))]),
    ...flags.map((option) => [`\`${option.flags}\``, inline(help.optionDescription(option))]),
  ];
  return [
    `## ${nameOf(command)}`,
    `\`${nameOf(command)} ${command.usage()}\``,
    ...command.description().split("\n\n").map(inline),
    takesSettings ? "Each [setting of a node](settings.md) is a flag of this command." : "",
    table(["argument or flag", "meaning"], rows),
  ];
}
