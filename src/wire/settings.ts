/**
 * Converts the settings of a stream to and from protobuf. The stored message and the message of the API have a field
 * for each row of `streamSettings`; this file doesn't compile if a field is missing.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import {
  type SettingName,
  type StreamSettings,
  settingRows,
  type VersionedSettings,
} from "../model/stream-settings.ts";
import { SettingsSchema, type Settings as StoredSettings } from "./gen/tailrace/storage/v1/storage_pb.ts";
import { type StreamSettings as SettingsMessage, StreamSettingsSchema } from "./gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

type Fields = { [Name in SettingName]?: (StreamSettings[Name] extends string ? string : bigint) | undefined };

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
  // The stored message has no optional fields.
  return { version: toPosition(message.version, "settings.version"), ...(fromFields(message) as StreamSettings) };
}

function toFields(settings: Partial<StreamSettings>): Partial<Pick<StoredSettings, SettingName>> {
  const given = settingRows.flatMap(({ name }) => {
    const value = settings[name];
    return value === undefined ? [] : [[name, typeof value === "string" ? value : fromPosition(value)] as const];
  });
  return Object.fromEntries(given);
}

function fromFields(message: Fields): Partial<StreamSettings> {
  const given = settingRows.flatMap(({ name, field }) => {
    const value = message[name];
    return value === undefined ? [] : [[name, typeof value === "string" ? value : toPosition(value, field)] as const];
  });
  return Object.fromEntries(given);
}
