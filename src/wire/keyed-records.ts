/**
 * Records of streams that keep the last value of each key (`consumer/keyed-log.ts`).
 * @module
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { RecordsSchema } from "./gen/tailrace/v1/record_pb.ts";

/** A key's new value. Undefined deletes the key. */
export interface KeyedRecord {
  readonly key: string;
  readonly value: Uint8Array | undefined;
}

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** A serialized `tailrace.v1.Records`. */
export function encodeKeyedRecords(changes: ReadonlyMap<string, Uint8Array | undefined>): Uint8Array {
  const records = Array.from(changes, ([key, value = new Uint8Array(0)]) => ({ key: encoder.encode(key), value }));
  return toBinary(RecordsSchema, create(RecordsSchema, { records }));
}

/** The records in the payload of a batch. */
export function decodeKeyedRecords(payload: Uint8Array): KeyedRecord[] {
  return fromBinary(RecordsSchema, payload).records.map(({ key, value }) => ({
    key: decoder.decode(key),
    value: value.length === 0 ? undefined : value,
  }));
}
