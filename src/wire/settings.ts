/**
 * The settings of a stream as its log stores them: in checkpoints, and as the payload of settings batches.
 * @module
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import type { VersionedSettings } from "../base/stream-settings.ts";
import { type Settings, SettingsSchema } from "./gen/tailrace/storage/v1/storage_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

/** Protobuf omits fields that are 0, so an unused new setting leaves the encoding the same as in older versions. */
export function settingsMessage(settings: VersionedSettings): Settings {
  return create(SettingsSchema, {
    version: fromPosition(settings.version),
    segmentMaxBytes: fromPosition(settings.segmentMaxBytes),
    segmentMaxAgeS: fromPosition(settings.segmentMaxAgeS),
    retentionBytes: fromPosition(settings.retentionBytes),
    retentionAgeS: fromPosition(settings.retentionAgeS),
    recordMaxBytes: fromPosition(settings.recordMaxBytes),
    batchMaxBytes: fromPosition(settings.batchMaxBytes),
    replicationFactor: fromPosition(settings.replicationFactor),
  });
}

export function settingsOf(message: Settings): VersionedSettings {
  return {
    version: toPosition(message.version, "settings.version"),
    segmentMaxBytes: toPosition(message.segmentMaxBytes, "settings.segment_max_bytes"),
    segmentMaxAgeS: toPosition(message.segmentMaxAgeS, "settings.segment_max_age_s"),
    retentionBytes: toPosition(message.retentionBytes, "settings.retention_bytes"),
    retentionAgeS: toPosition(message.retentionAgeS, "settings.retention_age_s"),
    recordMaxBytes: toPosition(message.recordMaxBytes, "settings.record_max_bytes"),
    batchMaxBytes: toPosition(message.batchMaxBytes, "settings.batch_max_bytes"),
    replicationFactor: toPosition(message.replicationFactor, "settings.replication_factor"),
  };
}

/** The payload of a settings batch. */
export function encodeSettings(settings: VersionedSettings): Uint8Array {
  return toBinary(SettingsSchema, settingsMessage(settings));
}

/** Throws on invalid bytes. */
export function decodeSettings(payload: Uint8Array): VersionedSettings {
  return settingsOf(fromBinary(SettingsSchema, payload));
}
