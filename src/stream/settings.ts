/**
 * Validates and compares the settings of a stream, according to their rows in `model/stream-settings.ts`.
 * @module
 */
import { invalidField } from "../model/errors.ts";
import { defaultLimits, type Limits } from "../model/limits.ts";
import {
  type NodeLimit,
  type NumberSetting,
  type SettingRow,
  type SettingValue,
  type StreamSettings,
  settingRows,
  settingsFrom,
  type TextSetting,
} from "../model/stream-settings.ts";

export { builtInSettings } from "../model/stream-settings.ts";

/**
 * Validates the given settings, and takes the missing ones from `others`.
 * @param limits The node's limits, which a stream's own limits can't exceed.
 * @throws {TailraceError} `invalid_field`, naming the field within `settings`. Only given settings are checked.
 */
export function fillSettings(given: Partial<StreamSettings>, others: StreamSettings, limits: Limits): StreamSettings {
  if (given.expiresAt && given.idleTtlS) {
    throw invalidField("settings.expires_at", "idle_ttl_s is set too", "Give either a time or an idle lifetime");
  }
  return settingsFrom((row) => {
    const value = given[row.name];
    if (value === undefined) return others[row.name];
    checkSetting(row, value, limits);
    return value;
  });
}

/** Like `fillSettings`, for a stream that exists. Also rejects a new value for a setting that can't change. */
export function changeSettings(given: Partial<StreamSettings>, now: StreamSettings, limits: Limits): StreamSettings {
  const settings = fillSettings(given, now, limits);
  const fixed = differentSettings(settings, now).find(({ setting }) => !setting.canChange);
  if (fixed === undefined) return settings;
  const why = `it was set to ${shownSetting(fixed, now)} when the stream was created, and can't change`;
  const whyWithoutView = "it was set when the stream was created, and can't change";
  throw invalidField(fixed.field, why, "Omit this setting, or create another stream").withFacts({ whyWithoutView });
}

/** A setting's value for an error message. */
export function shownSetting({ name, setting }: SettingRow, settings: StreamSettings): string {
  const value = settings[name];
  if (setting.type !== "instant") return JSON.stringify(value);
  return value === 0 ? "none" : new Date(Number(value) / 1000).toISOString();
}

/** Whether two sets of settings are equal. Their versions are not compared. */
export function sameSettings(a: StreamSettings, b: StreamSettings): boolean {
  return differentSettings(a, b).length === 0;
}

export function differentSettings(a: StreamSettings, b: StreamSettings): SettingRow[] {
  return settingRows.filter(({ name }) => a[name] !== b[name]);
}

/** The limits of appends to a stream: those of the node, or the stream's own if they are lower. */
export function limitsOf(settings: StreamSettings, limits: Limits): Limits {
  const recordMaxBytes = lowerLimit(limits.recordMaxBytes, settings.recordMaxBytes);
  const batchMaxBytes = lowerLimit(limits.batchMaxBytes, settings.batchMaxBytes);
  const isNode = recordMaxBytes === limits.recordMaxBytes && batchMaxBytes === limits.batchMaxBytes;
  return isNode ? limits : { ...limits, recordMaxBytes, batchMaxBytes };
}

function lowerLimit(node: number, own: number): number {
  return own === 0 ? node : Math.min(node, own);
}

/** @throws {TailraceError} `invalid_field` */
export function checkSetting({ field, setting }: Omit<SettingRow, "name">, value: SettingValue, limits: Limits): void {
  if (setting.type === "text") checkText(field, setting, value);
  else if (setting.type === "instant") checkInstant(field, value);
  else checkNumber(field, setting, value, limits);
}

function checkText(field: string, { maxBytes, form }: TextSetting, value: SettingValue): void {
  const hint = `Use a text of at most ${maxBytes} bytes`;
  if (typeof value !== "string") throw invalidField(field, `${value} is not a text`, hint);
  const bytes = new TextEncoder().encode(value).length;
  if (bytes > maxBytes) throw invalidField(field, `it has ${bytes} bytes`, hint);
  if (form?.pattern.test(value) === false)
    throw invalidField(field, `${JSON.stringify(value)} is not valid`, form.hint);
}

/** Times are stored as microseconds below 2^53, which last until the year 2255. */
const instantEndMicros = Date.UTC(2200, 0) * 1000;

function checkInstant(field: string, value: SettingValue): void {
  if (typeof value === "number" && Number.isInteger(value) && value >= 0 && value < instantEndMicros) return;
  throw invalidField(field, "it is not a time before the year 2200", "Use an earlier time, or none");
}

function checkNumber(field: string, setting: NumberSetting, value: SettingValue, limits: Limits): void {
  const { min, unit, zero } = setting;
  const max = typeof setting.max === "number" ? setting.max : ownLimitMax(setting.max, limits);
  if (value === 0 && zero !== undefined) return;
  if (typeof value === "number" && Number.isInteger(value) && value >= min && value <= max) return;
  const orZero = zero === undefined ? "" : `, or 0 for ${zero.means}`;
  throw invalidField(field, `${value} is not between ${min} and ${max}`, `Use ${min} to ${max} ${unit}${orZero}`);
}

/** The default of `batch_max_bytes` in version 0.1.0. */
const earlierBatchMaxBytes = 4 << 20;

/**
 * A stream's own limit can only lower the node's. As an exception, values up to `earlierBatchMaxBytes` are accepted
 * while the node's `batch_max_bytes` has its default value, because existing scripts create streams with the earlier
 * default.
 */
function ownLimitMax(name: NodeLimit, limits: Limits): number {
  const isDefault = name === "batchMaxBytes" && limits.batchMaxBytes === defaultLimits.batchMaxBytes;
  return isDefault ? earlierBatchMaxBytes : limits[name];
}
