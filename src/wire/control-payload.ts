import { type DescMessage, fromBinary, type JsonValue, toJson } from "@bufbuild/protobuf";
import { BatchKind } from "../base/batch.ts";
import { checkpointPrefixBytes } from "./checkpoint.ts";
import {
  CheckpointSchema,
  FenceSchema,
  LeaderChangeSchema,
  MetaChangeSchema,
  SettingsSchema,
  TrimSchema,
  VotersSchema,
} from "./gen/tailrace/storage/v1/storage_pb.ts";
import { RecordsSchema } from "./gen/tailrace/v1/record_pb.ts";

const schemas: Partial<Record<BatchKind, DescMessage>> = {
  [BatchKind.checkpoint]: CheckpointSchema,
  [BatchKind.leaderChange]: LeaderChangeSchema,
  [BatchKind.voters]: VotersSchema,
  [BatchKind.settings]: SettingsSchema,
  [BatchKind.trim]: TrimSchema,
  [BatchKind.fence]: FenceSchema,
};

/**
 * Decodes a control batch's payload to protobuf JSON: bytes in base64, 64-bit numbers as strings, zero values omitted.
 * Returns undefined for a kind without a payload. Throws on invalid bytes.
 */
export function controlPayloadJson(kind: BatchKind, payload: Uint8Array): JsonValue | undefined {
  const schema = schemas[kind];
  if (schema === undefined) return undefined;
  const message = kind === BatchKind.checkpoint ? payload.subarray(checkpointPrefixBytes) : payload;
  return toJson(schema, fromBinary(schema, message));
}

/** Decodes the changes in a record batch of `_meta` to protobuf JSON. */
export function metaChangesJson(payload: Uint8Array): JsonValue[] {
  const { records } = fromBinary(RecordsSchema, payload);
  return records.map(({ value }) => toJson(MetaChangeSchema, fromBinary(MetaChangeSchema, value)));
}
