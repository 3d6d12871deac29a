/**
 * The settings of a stream as people type and read them: `1.5 GiB`, `7 days`, `none`.
 * @module
 */
import { parseIsoTime } from "../../base/iso-time.ts";
import { counted, formatCount, parseBytes, parseDurationMs } from "../../base/units.ts";
import {
  type NumberSetting,
  type Setting,
  type SettingName,
  type SettingValue,
  type StreamSettings,
  settingRows,
} from "../../model/stream-settings.ts";
import { localTime } from "../ui/values.tsx";

export type SettingTexts = Partial<Readonly<Record<SettingName, string>>>;

/** In the order in which the console shows the settings. */
export const settingWords: Readonly<Record<SettingName, { readonly label: string; readonly hint: string }>> = {
  contentType: { label: "Content type", hint: "With application/json, values must be JSON." },
  replicationFactor: { label: "Replication factor", hint: "1 to 7 replicas. The default is usually 3." },
  retentionAgeS: { label: "Retention by age", hint: "Older records are deleted (12h, 7 days, none)." },
  retentionBytes: { label: "Retention by size", hint: "At least this much is kept (1.5 GB, 500 MiB, none)." },
  expiresAt: { label: "Expiry time", hint: "Deletes the stream then (2030-01-31 12:00, +2h)." },
  idleTtlS: { label: "Idle lifetime", hint: "Deletes the stream if unused this long (30 min)." },
  writerTimeoutS: { label: "Writer timeout", hint: "Closes the stream if its writer is silent (30 s)." },
  recordMaxBytes: { label: "Largest record", hint: "Up to the node's limit (64 KiB)." },
  batchMaxBytes: { label: "Largest batch", hint: "Up to the node's limit (1 MiB)." },
  segmentMaxBytes: { label: "Segment size", hint: "Retention deletes whole segments (64 MiB)." },
  segmentMaxAgeS: { label: "Segment age", hint: "A new segment begins after this time (1 day)." },
  localRetentionAgeS: { label: "Local retention by age", hint: "Older records move to the archive (1 day, none)." },
  localRetentionBytes: { label: "Local retention by size", hint: "The rest moves to the archive (10 GiB, none)." },
};

/** The settings that have a text. @throws {Error} A text is invalid. The message names its field. */
export function parseSettings(texts: SettingTexts): Partial<StreamSettings> {
  const given = settingRows.flatMap(({ name, setting }) => {
    const text = texts[name]?.trim() ?? "";
    if (text === "") return [];
    const value = parseValue(setting, text);
    if (value !== undefined) return [[name, value] as const];
    throw new Error(`${settingWords[name].label}: "${text}" is not valid. Give ${expectedOf(setting)}.`);
  });
  return Object.fromEntries(given);
}

/** The exact value, in a form that `parseSettings` accepts. Empty if the setting is not set. */
export function formatSetting({ type }: Setting, value: SettingValue): string {
  if (value === 0 || value === "") return "";
  if (typeof value === "string" || type === "count") return String(value);
  if (type === "instant") return localTime(new Date(value / 1_000));
  const units = type === "size" ? sizeUnits : timeUnits;
  const [unit = "", scale = 1] = Object.entries(units).find(([, each]) => value % each === 0) ?? [];
  return type === "size" ? `${formatCount(value / scale)} ${unit}` : counted(value / scale, unit);
}

/** The meaning of a setting that is not set. */
export function unsetText(setting: Setting): string {
  const zero = "zero" in setting ? setting.zero : undefined;
  // "Retention: none" could mean that nothing is kept.
  return (zero?.shown === "none" ? zero.means : zero?.shown) ?? "none";
}

const sizeUnits = { TiB: 2 ** 40, TB: 1e12, GiB: 2 ** 30, GB: 1e9, MiB: 2 ** 20, MB: 1e6, KiB: 1024, kB: 1e3, B: 1 };
const timeUnits = { day: 86_400, hour: 3_600, minute: 60, second: 1 };

function parseValue(setting: Setting, text: string): SettingValue | undefined {
  const isNone = /^(none|never|0)$/i.test(text);
  if (setting.type === "text") return isNone ? "" : text;
  if (setting.type === "instant") return parseInstant(text);
  if (isNone) return setting.zero && 0;
  const value = parseNumber(setting.type, text);
  const max = typeof setting.max === "number" ? setting.max : Number.MAX_SAFE_INTEGER;
  return value !== undefined && value >= setting.min && value <= max ? value : undefined;
}

function parseInstant(text: string): number | undefined {
  const fromNowS = parseNumber("time", text.replace(/^(\+|in )/, ""));
  const time = fromNowS === undefined ? parseIsoTime(text) : { micros: Date.now() * 1_000 + fromNowS * 1e6 };
  return time && "micros" in time && time.micros > 0 && Number.isSafeInteger(time.micros) ? time.micros : undefined;
}

/** Adds fractions, thousands separators and the names of units to the forms of the command line. */
function parseNumber(type: NumberSetting["type"], text: string): number | undefined {
  const [, digits, unit = ""] = /^((?:\d+|[1-9]\d{0,2}(?:,\d{3})+)(?:\.\d+)?) *([a-z]*)$/i.exec(text) ?? [];
  const count = Number(digits?.replaceAll(",", ""));
  const isWord = /^(sec|second|min|minute|hr|hour|day|week|byte)s?$/i.test(unit);
  const one = `1${isWord ? unit.charAt(0).toLowerCase() : unit}`;
  if (type === "count") return unit === "" && Number.isInteger(count) ? count : undefined;
  const scale = type === "size" ? parseBytes(one) : parseDurationMs(one);
  if (scale === undefined || digits === undefined) return undefined;
  return Math.round(type === "size" ? count * scale : (count * scale) / 1_000);
}

function expectedOf(setting: Setting): string {
  if (setting.type === "text" || setting.type === "instant") return "a time such as 2030-01-31 12:00, or +2h from now";
  const { type, min, max, zero } = setting;
  const kind = { size: "a size", time: "a duration with its unit,", count: "a number" }[type];
  const upTo = typeof max === "number" ? formatSetting(setting, max) : "the node's limit";
  return `${kind} from ${formatSetting(setting, min)} to ${upTo}${zero ? ', or "none"' : ""}`;
}
