/**
 * The settings of a stream, one row each. The type of the settings, their validation, their encodings, their flags and
 * their table in docs/reference/settings.md all follow from the rows.
 *
 * To add a setting, add a row, and a field of the same name to `tailrace.v1.StreamSettings` and to
 * `tailrace.storage.v1.Settings`. Then run `npm run generate`. A new setting needs a `feature`.
 * @module
 */

import { settingName } from "./setting-name.ts";

/** A media type with optional parameters (RFC 9110, section 8.3.1), or the empty text. */
const mediaTypePattern = /^(?:[\w!#$&^.+-]+\/[\w!#$&^.+-]+(?: *;[ -~]*)?)?$/;

export type Setting = NumberSetting | TextSetting | InstantSetting;

/** A whole number: a size in bytes, a time in seconds, or a count. */
export type NumberSetting = Described &
  Default<number, 0> & {
    readonly min: number;
    /** A fixed bound, or the name of the node's limit that the setting can only lower. */
    readonly max: number | NodeLimit;
    /** The meaning of 0, in errors and in `streams describe`. Absent if 0 is out of bounds. */
    readonly zero?: { readonly means: string; readonly shown: string };
  } & (
    | { readonly type: "size"; readonly unit: "bytes" }
    | { readonly type: "time"; readonly unit: "seconds" }
    | { readonly type: "count"; readonly unit: string }
  );

export type NodeLimit = "recordMaxBytes" | "batchMaxBytes";

/** Empty text means that the setting is not set. */
export type TextSetting = Described &
  Default<string, ""> & {
    readonly type: "text";
    readonly maxBytes: number;
    /** The form that the text must have, and a hint for other texts. */
    readonly form?: { readonly pattern: RegExp; readonly hint: string };
  };

/** A point in time, in microseconds since 1970. In messages it is a Timestamp. 0 means that it is not set. */
export type InstantSetting = Described & Default<0, 0> & { readonly type: "instant" };

interface Described {
  /** If false, the setting keeps the value that the stream was created with. */
  readonly canChange: boolean;
  /** The help of its flag. */
  readonly help: string;
  /** Its description in docs/reference/settings.md, if that differs from `help`. */
  readonly docs?: string;
}

/**
 * An older node would drop an unknown setting at its next checkpoint. So a setting with a `feature` can't get a value
 * until all nodes support that feature (`wire/features.ts`). Its default must be the value that protobuf omits.
 */
type Default<Value, Omitted> =
  { readonly default: Value; readonly feature?: undefined } | { readonly default: Omitted; readonly feature: string };

const dayS = 24 * 60 * 60;
const noLimit = { means: "no limit", shown: "none" };

/** Each name ends with its unit: `Bytes`, or `S` for seconds. Counts, texts and instants have none. */
export const streamSettings = {
  /** Size at which a new segment starts. */
  segmentMaxBytes: {
    type: "size",
    unit: "bytes",
    min: 1 << 20,
    max: 1 << 30,
    default: 64 << 20,
    canChange: true,
    help: "start a new segment at this size; 1MiB to 1GiB",
    docs: "size at which a new segment begins: 1 MiB to 1 GiB",
  },
  /** Age at which a new segment starts. */
  segmentMaxAgeS: {
    type: "time",
    unit: "seconds",
    min: 60,
    max: 366 * dayS,
    default: 7 * dayS,
    canChange: true,
    help: "start a new segment at this age; 60s to 366d",
    docs: "age at which an append begins a new segment: 60 s to 366 days",
  },
  /** The oldest segments are deleted as long as at least this many bytes remain; 0: no limit. */
  retentionBytes: {
    type: "size",
    unit: "bytes",
    min: 1 << 20,
    max: 2 ** 50,
    zero: noLimit,
    default: 0,
    canChange: true,
    help: "keep at least this much data, and delete older segments; 1MiB or more, or none",
    docs: "keep at least this many bytes, and delete older segments: 1 MiB to 1 PiB; 0: no limit",
  },
  /** A segment is deleted when its newest record is older than this; 0: no limit. */
  retentionAgeS: {
    type: "time",
    unit: "seconds",
    min: 1,
    max: 100 * 366 * dayS,
    zero: noLimit,
    default: 0,
    canChange: true,
    help: "delete segments whose newest record is older than this; 1s or more, or none",
    docs: "delete a segment when its newest record is older than this: 1 s to 100 years; 0: no limit",
  },
  /** Archived segments leave the disks as long as at least this many bytes remain; 0: no limit. */
  localRetentionBytes: {
    type: "size",
    unit: "bytes",
    min: 1 << 20,
    max: 2 ** 50,
    zero: noLimit,
    default: 0,
    feature: "archive",
    canChange: true,
    help: "archive the stream, and keep at least this much data on the nodes' disks; 1MiB or more, or none",
    docs: "archive the stream, and keep at least this many bytes on the nodes' disks: 1 MiB to 1 PiB; 0: no limit",
  },
  /** An archived segment leaves the disks when its newest record is older than this; 0: no limit. */
  localRetentionAgeS: {
    type: "time",
    unit: "seconds",
    min: 1,
    max: 100 * 366 * dayS,
    zero: noLimit,
    default: 0,
    feature: "archive",
    canChange: true,
    help: "archive the stream, and keep records on the nodes' disks for this time; 1s or more, or none",
    docs: "archive the stream, and keep records on the nodes' disks for this time: 1 s to 100 years; 0: no limit",
  },
  /** Maximum size of a record; 0: the node's limit. */
  recordMaxBytes: {
    type: "size",
    unit: "bytes",
    min: 1,
    max: "recordMaxBytes",
    zero: { means: "the node's record_max_bytes", shown: "the node's limit" },
    default: 0,
    canChange: true,
    help: `maximum record size, up to the node's limit; "none" means the node's limit`,
    docs: "largest record, up to the node's limit of the same name; 0: the node's limit",
  },
  /** Maximum size of a batch's payload; 0: the node's limit. */
  batchMaxBytes: {
    type: "size",
    unit: "bytes",
    min: 1,
    max: "batchMaxBytes",
    zero: { means: "the node's batch_max_bytes", shown: "the node's limit" },
    default: 0,
    canChange: true,
    help: `maximum batch size, up to the node's limit; "none" means the node's limit`,
    docs: "largest payload of a batch, up to the node's limit of the same name; 0: the node's limit",
  },
  /** Number of replicas; 0: three. A cluster with fewer voters uses all of them. */
  replicationFactor: {
    type: "count",
    unit: "nodes",
    min: 1,
    max: 7,
    zero: { means: "the default of 3", shown: "default" },
    default: 0,
    canChange: true,
    help: 'number of replicas, 1 to 7; "none" means 3, or the number of voters if that is lower',
    docs: "number of replicas, 1 to 7; 0: three, or all voters if the cluster has fewer",
  },
  /** Media type of the values; empty: any bytes. */
  contentType: {
    type: "text",
    maxBytes: 255,
    form: { pattern: mediaTypePattern, hint: "Use a media type such as application/json or text/plain" },
    default: "",
    feature: "lifecycle",
    canChange: false,
    help: "media type of the values; a stream of application/json accepts only valid JSON",
    docs: "media type of the values; a stream of `application/json` or `…+json` accepts only valid JSON",
  },
  /** When the stream is deleted; 0: never. */
  expiresAt: {
    type: "instant",
    default: 0,
    feature: "lifecycle",
    canChange: false,
    help: "delete the stream at this time, such as 2030-01-31T12:00:00Z, or +2h from now",
    docs: "delete the stream at this time; absent: never",
  },
  /** The stream is deleted after this time without an append or a read; 0: never. */
  idleTtlS: {
    type: "time",
    unit: "seconds",
    min: 1,
    max: 100 * 366 * dayS,
    zero: { means: "no expiry", shown: "none" },
    default: 0,
    feature: "lifecycle",
    canChange: false,
    help: "delete the stream after this time without an append or a read; 1s or more, or none",
    docs: "delete the stream after this time without an append or a read: 1 s to 100 years; 0: never",
  },
  /** The stream is closed as abandoned after this time without a sign of its writer; 0: never. */
  writerTimeoutS: {
    type: "time",
    unit: "seconds",
    min: 1,
    max: dayS,
    zero: { means: "no timeout", shown: "none" },
    default: 0,
    feature: "writer_timeouts",
    canChange: false,
    help: "close the stream as abandoned after this time without a sign of its writer; 1s to 1d, or none",
    docs: "close the stream as abandoned after this time without a sign of its writer: 1 s to 1 day; 0: never",
  },
} as const satisfies Record<string, Setting>;

type Table = typeof streamSettings;
export type SettingName = keyof Table;
export type SettingValue = number | string;

/** All settings of a stream. */
export type StreamSettings = { readonly [Name in keyof Table]: Table[Name]["type"] extends "text" ? string : number };

export interface VersionedSettings extends StreamSettings {
  /** Starts at 1 when the stream is created, and increases with each change of the settings. */
  readonly version: number;
}

export interface SettingRow {
  readonly name: SettingName;
  /** The field of a request that holds the setting, as errors name it. */
  readonly field: string;
  readonly setting: Setting;
}

export const settingRows: readonly SettingRow[] = (Object.keys(streamSettings) as SettingName[]).map((name) => ({
  name,
  field: `settings.${settingName(name)}`,
  setting: streamSettings[name],
}));

/** Settings of a new stream unless its creator or the node's defaults override them. */
export const builtInSettings: StreamSettings = settingsFrom(({ setting }) => setting.default);

/** @param valueFor Must return a value of the row's type. */
export function settingsFrom(valueFor: (row: SettingRow) => SettingValue): StreamSettings {
  return Object.fromEntries(settingRows.map((row) => [row.name, valueFor(row)])) as StreamSettings;
}

/** The settings that have a value. Only these are stored, because protobuf omits 0 and empty text. */
export function settingsInUse(settings: Partial<StreamSettings>): Setting[] {
  return settingRows.filter(({ name }) => Boolean(settings[name])).map(({ setting }) => setting);
}

/** Whether the stream's leader moves its segments to the archive. */
export function hasLocalRetention({ localRetentionBytes, localRetentionAgeS }: StreamSettings): boolean {
  return localRetentionBytes > 0 || localRetentionAgeS > 0;
}

/** Settings for new streams, by the prefix of their names. Immutable: a change creates a new map. */
export type PrefixDefaults = ReadonlyMap<string, Partial<StreamSettings>>;

/** The defaults after those of one prefix were replaced. Empty settings remove the prefix. */
export function withPrefix(
  defaults: PrefixDefaults,
  { prefix, settings }: { readonly prefix: string; readonly settings: Partial<StreamSettings> },
): PrefixDefaults {
  const changed = new Map(defaults).set(prefix, settings);
  if (Object.keys(settings).length === 0) changed.delete(prefix);
  return changed;
}
