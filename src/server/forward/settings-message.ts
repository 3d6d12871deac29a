/**
 * Converts stream settings to and from messages of the API.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { type StreamSettings, settingName } from "../../base/stream-settings.ts";
import { settingNames } from "../../stream/settings.ts";
import { type StreamSettings as SettingsMessage, StreamSettingsSchema } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";

/** A message with only the given settings. */
export function settingsMessage(settings: Partial<StreamSettings>): SettingsMessage {
  const given = settingNames.flatMap((name) => {
    const value = settings[name];
    return value === undefined ? [] : [[name, fromPosition(value)] as const];
  });
  return create(StreamSettingsSchema, Object.fromEntries(given));
}

/** The settings that a request contains. @throws {TailraceError} `invalid_field`. */
export function givenSettings(message: SettingsMessage | undefined): Partial<StreamSettings> {
  const given = settingNames.flatMap((name) => {
    const value = message?.[name];
    return value === undefined ? [] : [[name, toPosition(value, `settings.${settingName(name)}`)] as const];
  });
  return Object.fromEntries(given);
}
