/**
 * Converts the settings of a stream to and from protobuf. The stored message and the message of the API have a field
 * for each row of `streamSettings`; this file doesn't compile if a field is missing.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import type { SettingValue } from "../model/stream-settings.ts";
import {
  builtInSettings,
  type SettingName,
  type StreamSettings,
  settingRows,
  type VersionedSettings,
} from "../model/stream-settings.ts";
import { SettingsSchema, type Settings as StoredSettings } from "./gen/tailrace/storage/v1/storage_pb.ts";
import { type StreamSettings as SettingsMessage, StreamSettingsSchema } from "./gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "./position.ts";
import { fromMicros, toMicros } from "./timestamp.ts";

type Fields = { [Name in SettingName]?: string | bigint | Timestamp | undefined };

/** A message of the API with only the given settings. */
export function settingsMessage(settings: Partial<StreamSettings>): SettingsMessage {
  return create(StreamSettingsSchema, toFields(settings));
}

/** The settings that a message of the API contains. @throws {TailraceError} `invalid_field` */
export function givenSettings(message: Pick<SettingsMessage, SettingName> | undefined): Partial<StreamSettings> {
  return fromFields(message ?? {});
}

/** Protobuf omits 0 and empty text, so an unused new setting leaves the encoding the same as in older versions. */
export function toStoredSettings(settings: VersionedSettings): StoredSettings {
  return create(SettingsSchema, { version: fromPosition(settings.version), ...toFields(settings) });
}

export function fromStoredSettings(message: Pick<StoredSettings, "version" | SettingName>): VersionedSettings {
  // Only an instant can be absent from the stored message.
  return { version: toPosition(message.version, "settings.version"), ...builtInSettings, ...fromFields(message) };
}

function toFields(settings: Partial<StreamSettings>): Partial<Pick<StoredSettings, SettingName>> {
  const given = settingRows.flatMap(({ name, setting }): [SettingName, Fields[SettingName]][] => {
    const value = settings[name];
    if (value === undefined) return [];
    if (typeof value === "string") return [[name, value]];
    if (setting.type === "instant") return value === 0 ? [] : [[name, fromMicros(value)]];
    return [[name, fromPosition(value)]];
  });
  return Object.fromEntries(given);
}

function fromFields(message: Fields): Partial<StreamSettings> {
  const given = settingRows.flatMap(({ name, field }): (readonly [SettingName, SettingValue])[] => {
    const value = message[name];
    if (value === undefined) return [];
    // An instant at or before 1970 is in the past like any other, and must not pass for an absent one.
    if (typeof value === "object") return [[name, Math.max(toMicros(value, field), 1)] as const];
    return [[name, typeof value === "string" ? value : toPosition(value, field)] as const];
  });
  return Object.fromEntries(given);
}
