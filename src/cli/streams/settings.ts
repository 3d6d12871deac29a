/**
 * The settings of a stream on the command line: their flags, and how they are printed.
 * @module
 */
import type { Command } from "commander";
import { settingName } from "../../model/setting-name.ts";
import {
  type Setting,
  type SettingName,
  type SettingValue,
  type StreamSettings,
  settingRows,
} from "../../model/stream-settings.ts";
import type { StreamSettings as SettingsMessage } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { orNone, parseCount, parseSeconds, parseSize } from "../common/options.ts";

/** A flag takes a time with any unit, so its name lacks the `S` of the setting's name. */
type OptionName<Name> = Name extends `${infer Stem}S` ? Stem : Name;

/** Sizes are in bytes and ages in seconds. 0 stands for `none`. */
export type SettingsOptions = { readonly [Name in SettingName as OptionName<Name>]?: StreamSettings[Name] };

const numberTypes = {
  size: { placeholder: "size", parse: parseSize },
  time: { placeholder: "time", parse: parseSeconds },
  count: { placeholder: "n", parse: parseCount },
} as const;

/** Adds a flag for each setting that a creation, or a change, may have. */
export function addStreamSettings(command: Command, purpose: "create" | "change"): Command {
  for (const { name, setting } of settingRows) {
    if (purpose === "change" && !setting.canChange) continue;
    const flag = `--${wordsOf(name).join("-")}`;
    if (setting.type === "text") {
      command.option(`${flag} <text>`, setting.help);
    } else {
      const { placeholder, parse } = numberTypes[setting.type];
      command.option(`${flag} <${placeholder}>`, setting.help, setting.zero ? orNone(parse) : parse);
    }
  }
  return command;
}

/** Only the settings whose flags were given. */
export function settingsOfFlags(options: SettingsOptions): Partial<StreamSettings> {
  const given = settingRows.flatMap(({ name }) => {
    const value = options[optionOf(name)];
    return value === undefined ? [] : [[name, value] as const];
  });
  return Object.fromEntries(given);
}

/** For JSON output: the values under their API names. 0 stands for `none`, as in the flags. */
export function jsonOfSettings(message: SettingsMessage | undefined): Record<string, SettingValue> {
  return Object.fromEntries(settingRows.map(({ name, setting }) => [name, plainValue(setting, message?.[name])]));
}

/** For text output: the name and value of each setting. */
export function settingLines(message: SettingsMessage | undefined): [string, string][] {
  return settingRows.map(({ name, setting }) => [
    wordsOf(name).join(" "),
    shown(setting, plainValue(setting, message?.[name])),
  ]);
}

/** An older node omits the settings that it doesn't know. */
function plainValue({ type }: Setting, field: bigint | string | undefined): SettingValue {
  return type === "text" ? String(field ?? "") : Number(field ?? 0);
}

function shown(setting: Setting, value: SettingValue): string {
  if (setting.type === "text") return value === "" ? "none" : JSON.stringify(value);
  if (value === 0) return setting.zero?.shown ?? "none";
  return setting.type === "time" ? `${value} s` : String(value);
}

function wordsOf(name: SettingName): string[] {
  return settingName(optionOf(name)).split("_");
}

function optionOf(name: SettingName): OptionName<SettingName> {
  return name.replace(/S$/, "") as OptionName<SettingName>;
}
