import { invalidField } from "../base/errors.ts";
import { defaultLimits, type Limits, limitName } from "../base/limits.ts";
import { type StreamSettings, settingName, storageBounds } from "../base/stream-settings.ts";

/** Settings of a new stream unless its creator or the node's defaults override them. */
export const builtInSettings: StreamSettings = {
  segmentMaxBytes: 64 << 20,
  segmentMaxAgeS: 7 * 24 * 60 * 60,
  retentionBytes: 0,
  retentionAgeS: 0,
  recordMaxBytes: 0,
  batchMaxBytes: 0,
  replicationFactor: 0,
};

interface Bounds {
  readonly min: number;
  readonly max: number;
  readonly unit: "bytes" | "seconds" | "nodes";
  /** The meaning of 0. Absent if 0 is out of bounds. */
  readonly zero?: string;
}

function boundsOf(name: keyof StreamSettings, limits: Limits): Bounds {
  switch (name) {
    case "segmentMaxBytes":
      return { ...storageBounds[name], unit: "bytes" };
    case "segmentMaxAgeS":
      return { ...storageBounds[name], unit: "seconds" };
    case "retentionBytes":
      return { ...storageBounds[name], unit: "bytes", zero: "no limit" };
    case "retentionAgeS":
      return { ...storageBounds[name], unit: "seconds", zero: "no limit" };
    case "recordMaxBytes":
    case "batchMaxBytes":
      return { min: 1, max: ownLimitMax(name, limits), unit: "bytes", zero: `the node's ${limitName(name)}` };
    case "replicationFactor":
      return { min: 1, max: 7, unit: "nodes", zero: "the default of 3" };
  }
}

/** The default of `batch_max_bytes` in version 0.1.0. */
const earlierBatchMaxBytes = 4 << 20;

/**
 * A stream's own limit can only lower the node's. As an exception, values up to `earlierBatchMaxBytes` are accepted
 * while the node's `batch_max_bytes` has its default value, because existing scripts create streams with the earlier
 * default.
 */
function ownLimitMax(name: "recordMaxBytes" | "batchMaxBytes", limits: Limits): number {
  const isDefault = name === "batchMaxBytes" && limits.batchMaxBytes === defaultLimits.batchMaxBytes;
  return isDefault ? earlierBatchMaxBytes : limits[name];
}

export const settingNames: readonly (keyof StreamSettings)[] = [
  "segmentMaxBytes",
  "segmentMaxAgeS",
  "retentionBytes",
  "retentionAgeS",
  "recordMaxBytes",
  "batchMaxBytes",
  "replicationFactor",
];

/**
 * Validates the given settings, and takes the missing ones from `others`.
 * @param limits The node's limits, which a stream's own limits can't exceed.
 * @throws {TailraceError} `invalid_field`, naming the field within `settings`. Only given settings are checked.
 */
export function fillSettings(given: Partial<StreamSettings>, others: StreamSettings, limits: Limits): StreamSettings {
  const settings = { ...others };
  for (const name of settingNames) {
    const value = given[name];
    if (value !== undefined) settings[name] = checked(name, value, limits);
  }
  return settings;
}

/** Whether two sets of settings are equal. Their versions are not compared. */
export function sameSettings(a: StreamSettings, b: StreamSettings): boolean {
  return settingNames.every((name) => a[name] === b[name]);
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

function checked(name: keyof StreamSettings, value: number, limits: Limits): number {
  const { min, max, unit, zero } = boundsOf(name, limits);
  if (value === 0 && zero !== undefined) return value;
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  const none = zero === undefined ? "" : `, or 0 for ${zero}`;
  const why = `${value} is not between ${min} and ${max}`;
  throw invalidField(`settings.${settingName(name)}`, why, `Use ${min} to ${max} ${unit}${none}`);
}
