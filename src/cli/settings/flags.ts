/**
 * The settings as the flags of a command.
 * @module
 */
import { type Command, Option } from "commander";
import { variableWarnings } from "../common/environment.ts";
import { parseFile } from "../common/options.ts";
import { type ResolvedSettings, resolveSettings, type SettingsInput } from "./resolve.ts";
import { groups, type Setting, type SettingKey, settings } from "./schema.ts";
import { flagOf } from "./values.ts";

const configVariable = "TAILRACE_CONFIG";

/** Adds `--config` and a flag for each setting. */
export function addSettingFlags(command: Command): void {
  const help = "YAML or JSON file with settings, named like the flags; flags and variables override the file";
  command.addOption(new Option("--config <file>", help).env(configVariable).argParser(parseFile));
  for (const setting of settings) command.addOption(optionOf(setting));
}

/**
 * The variable, the default and the choices are passed to Commander only for the help text. `resolveSettings` applies
 * them.
 */
function optionOf(setting: Setting): Option {
  const option = new Option(flagOf(setting), setting.help).env(setting.variable).helpGroup(`${groups[setting.group]}:`);
  if (setting.default !== undefined && option.required) option.default(setting.default, setting.default);
  const choices = setting.kind === "switch" ? ["on", "off"] : setting.choices;
  if (choices !== undefined) option.argChoices = [...choices];
  return option;
}

/**
 * Resolves the settings of a command that has the flags of `addSettingFlags`, and warns about unknown variables. Each
 * call rereads the file.
 * @throws {CommandError} A value or the file is invalid.
 */
export async function settingsOf(command: Command): Promise<ResolvedSettings> {
  const resolved = await resolveSettings(inputOf(command));
  let program = command;
  while (program.parent !== null) program = program.parent;
  return { ...resolved, warnings: [...resolved.warnings, ...variableWarnings(program, process.env)] };
}

function inputOf(command: Command): SettingsInput {
  const isFlag = (key: string) => command.getOptionValueSource(key) === "cli";
  const flags: Partial<Record<SettingKey, string>> = {};
  for (const { key } of settings) if (isFlag(key)) flags[key] = String(command.getOptionValue(key));
  const path: string | undefined = command.getOptionValue("config");
  if (path === undefined) return { flags, environment: process.env };
  return { flags, environment: process.env, file: { path, namedBy: isFlag("config") ? "--config" : configVariable } };
}
