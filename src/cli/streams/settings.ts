/**
 * Converts stream settings from flags to protobuf, and from protobuf to output.
 * @module
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import { settingName } from "../../base/stream-settings.ts";
import type { StreamSettings, StreamSettingsSchema } from "../../wire/gen/tailrace/v1/stream_pb.ts";

/** Sizes are in bytes and ages in seconds. 0 stands for `none`. */
export interface SettingsOptions {
  readonly segmentMaxBytes?: number;
  readonly segmentMaxAge?: number;
  readonly retentionBytes?: number;
  readonly retentionAge?: number;
  readonly recordMaxBytes?: number;
  readonly batchMaxBytes?: number;
  readonly replicationFactor?: number;
}

const settings = [
  { name: "segmentMaxBytes", option: "segmentMaxBytes" },
  { name: "segmentMaxAgeS", option: "segmentMaxAge" },
  { name: "retentionBytes", option: "retentionBytes" },
  { name: "retentionAgeS", option: "retentionAge" },
  { name: "recordMaxBytes", option: "recordMaxBytes" },
  { name: "batchMaxBytes", option: "batchMaxBytes" },
  { name: "replicationFactor", option: "replicationFactor" },
] as const;

/** Only the settings whose flags were given. */
export function givenSettings(options: SettingsOptions): MessageInitShape<typeof StreamSettingsSchema> {
  const given = settings.flatMap(({ name, option }) => {
    const value = options[option];
    return value === undefined ? [] : [[name, BigInt(value)] as const];
  });
  return Object.fromEntries(given);
}

/** For JSON output: numbers under their API names. 0 stands for `none`, as in the flags. */
export function jsonOfSettings(message: StreamSettings | undefined): Record<string, number> {
  return Object.fromEntries(settings.map(({ name }) => [name, Number(message?.[name] ?? 0n)]));
}

/** For text output: the name and value of each setting. */
export function settingLines(message: StreamSettings | undefined): [string, string][] {
  return settings.map(({ name, option }) => {
    const value = message?.[name] ?? 0n;
    return [settingName(option).replaceAll("_", " "), value === 0n ? zeroOf(name) : withUnit(name, value)];
  });
}

function withUnit(name: string, value: bigint): string {
  return name.endsWith("S") ? `${value} s` : String(value);
}

function zeroOf(name: string): string {
  if (name === "replicationFactor") return "default";
  return name.endsWith("MaxBytes") ? "the node's limit" : "none";
}
