/**
 * The settings of a stream on the command line: their flags, and how they are printed.
 * @module
 */

import type { Timestamp } from "@bufbuild/protobuf/wkt";
import type { Command } from "commander";
import { InvalidArgumentError } from "commander";
import { parseIsoTime } from "../../base/iso-time.ts";
import { parseDurationMs } from "../../base/units.ts";
import { settingName } from "../../model/setting-name.ts";
import {
  type Setting,
  type SettingName,
  type SettingValue,
  type StreamSettings,
  settingRows,
} from "../../model/stream-settings.ts";
import type { StreamSettings as SettingsMessage } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { isoOf } from "./iso-of.ts";
import { orNone, parseCount, parseSeconds, parseSize } from "./options.ts";

/** A flag takes a time with any unit, so its name lacks the `S` of the setting's name. */
type OptionName<Name> = Name extends `${infer Stem}S` ? Stem : Name;

/** Sizes are in bytes and ages in seconds. 0 stands for `none`. */
export type SettingsOptions = { readonly [Name in SettingName as OptionName<Name>]?: StreamSettings[Name] };

const numberTypes = {
  size: { placeholder: "size", parse: parseSize },
  time: { placeholder: "time", parse: parseSeconds },
  count: { placeholder: "n", parse: parseCount },
} as const;

/** Which settings a command takes. An append takes only those that can't be changed later. */
const purposes = {
  create: () => true,
  change: ({ canChange }: Setting) => canChange,
  append: ({ canChange }: Setting) => !canChange,
};

/** Adds a flag for each setting that the purpose allows. */
export function addStreamSettings(command: Command, purpose: keyof typeof purposes): Command {
  for (const { name, setting } of settingRows) {
    if (!purposes[purpose](setting)) continue;
    const flag = `--${wordsOf(name).join("-")}`;
    const help = purpose === "append" ? `for a new stream: ${setting.help}` : setting.help;
    if (setting.type === "text") command.option(`${flag} <text>`, help);
    else if (setting.type === "instant") command.option(`${flag} <time>`, help, parseInstant);
    else {
      const { placeholder, parse } = numberTypes[setting.type];
      command.option(`${flag} <${placeholder}>`, help, setting.zero ? orNone(parse) : parse);
    }
  }
  return command;
}

/** Returns microseconds since 1970. A time without a zone is local time. */
function parseInstant(text: string): number {
  const fromNowMs = text.startsWith("+") ? parseDurationMs(text.slice(1)) : undefined;
  if (fromNowMs !== undefined) return (Date.now() + fromNowMs) * 1000;
  const time = parseIsoTime(text);
  if (time !== undefined && time.fault === undefined) return Math.max(time.micros, 1);
  const fault = time === undefined ? "" : `That time ${time.fault}. `;
  throw new InvalidArgumentError(`${fault}Give a time such as 2030-01-31T12:00:00Z, or +2h for two hours from now.`);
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
export function jsonOfSettings(message: SettingsMessage | undefined, rows = settingRows): Record<string, SettingValue> {
  const present = rows.filter(({ name, setting }) => setting.type !== "instant" || message?.[name] !== undefined);
  return Object.fromEntries(present.map(({ name, setting }) => [name, plainValue(setting, message?.[name])]));
}

/** For text output: the name and value of each setting. */
export function settingLines(message: SettingsMessage | undefined, rows = settingRows): [string, string][] {
  return rows.map(({ name, setting }) => [
    wordsOf(name).join(" "),
    shown(setting, plainValue(setting, message?.[name])),
  ]);
}

/** An older node omits the settings that it doesn't know. */
function plainValue({ type }: Setting, field: bigint | string | Timestamp | undefined): SettingValue {
  if (typeof field === "object") return isoOf(field);
  return type === "text" ? String(field ?? "") : Number(field ?? 0);
}

function shown(setting: Setting, value: SettingValue): string {
  if (setting.type === "text") return value === "" ? "none" : JSON.stringify(value);
  if (setting.type === "instant") return value === 0 ? "none" : String(value);
  if (value === 0) return setting.zero?.shown ?? "none";
  return setting.type === "time" ? `${value} s` : String(value);
}

function wordsOf(name: SettingName): string[] {
  return settingName(optionOf(name)).split("_");
}

function optionOf(name: SettingName): OptionName<SettingName> {
  return name.replace(/S$/, "") as OptionName<SettingName>;
}
