import { fromBinary, type JsonValue, toJson } from "@bufbuild/protobuf";
import { BatchKind } from "../model/batch.ts";
import { toEntry } from "./catalogue.ts";
import { checkpointPrefixBytes } from "./checkpoint.ts";
import { decodeCompactStreams } from "./compact-streams.ts";
import { controlKindOf } from "./control-kinds.ts";
import { CheckpointSchema, MetaChangeSchema } from "./gen/tailrace/storage/v1/storage_pb.ts";
import { RecordsSchema } from "./gen/tailrace/v1/record_pb.ts";

/**
 * Decodes a control batch's payload to protobuf JSON: bytes in base64, 64-bit numbers as strings, zero values omitted.
 * A compact catalogue is shown in the plain form. Returns undefined for a kind without a payload. Throws on invalid bytes.
 */
export function controlPayloadJson(kind: BatchKind, payload: Uint8Array): JsonValue | undefined {
  const schema = controlKindOf(kind)?.message;
  if (schema === undefined) return undefined;
  if (kind !== BatchKind.checkpoint) return toJson(schema, fromBinary(schema, payload));
  const checkpoint = fromBinary(CheckpointSchema, payload.subarray(checkpointPrefixBytes));
  const catalogue = checkpoint.extendedCatalogue;
  if (catalogue?.compactStreams !== undefined) {
    catalogue.streams = decodeCompactStreams(catalogue.compactStreams).map(toEntry);
    delete catalogue.compactStreams;
  }
  return toJson(CheckpointSchema, checkpoint);
}

/** Decodes the changes in a record batch of `_meta` to protobuf JSON. */
export function metaChangesJson(payload: Uint8Array): JsonValue[] {
  const { records } = fromBinary(RecordsSchema, payload);
  return records.map(({ value }) => toJson(MetaChangeSchema, fromBinary(MetaChangeSchema, value)));
}
