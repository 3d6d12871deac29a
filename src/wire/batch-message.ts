import { create, fromBinary } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";
import type { StoredBatch } from "../model/batch.ts";
import { recordsTag, sliceRecords } from "../model/records.ts";
import { type Batch, BatchSchema, RecordsSchema } from "./gen/tailrace/v1/record_pb.ts";
import { fromPosition } from "./position.ts";
import { fromMicros } from "./timestamp.ts";

/**
 * How a batch carries its records:
 * - `records`: as decoded messages, which JSON needs. JSON has no unknown fields, so they are skipped.
 * - `recordBytes`: in the same protobuf field as `records`, but as the stored bytes, without decoding them.
 * - `payload`, `stored`: as in the API's `Form` values of the same names.
 */
export type BatchForm = "records" | "recordBytes" | "payload" | "stored";

/** Converts a stored batch to the API's message, with `take` of its records after the first `skip`. */
export function toBatchMessage(batch: StoredBatch, skip: number, take: number, form: BatchForm): Batch {
  const { payload, recordCount, baseOffset, kind, digest } = batch;
  const isSliced = form === "records" || form === "recordBytes";
  const message = create(BatchSchema, {
    startOffset: fromPosition(isSliced ? baseOffset + skip : baseOffset),
    recordCount: isSliced ? take : recordCount,
    appendTime: fromMicros(batch.appendTimeMicros),
    index: fromPosition(batch.index),
    term: fromPosition(batch.term),
    digest,
    kind,
  });
  switch (form) {
    case "records":
      message.records = fromBinary(RecordsSchema, sliceRecords(payload, skip, take), {
        readUnknownFields: false,
      }).records;
      return message;
    case "recordBytes":
      if (take > 0) message.$unknown = [recordsField(sliceRecords(payload, skip, take))];
      return message;
    case "stored":
      message.header = batch.header;
      break;
    case "payload":
      break;
  }
  message.payload = payload;
  message.skip = skip;
  // 0 means all remaining records, which is the usual case.
  message.take = skip + take === recordCount ? 0 : take;
  return message;
}

/**
 * Wraps the serialized occurrences of field 1 as one unknown field, which protobuf-es writes verbatim: the tag, then the data. So the data
 * is everything after the first tag, including the later records with their tags.
 */
export function recordsField(records: Uint8Array): { no: number; wireType: WireType; data: Uint8Array } {
  return { no: recordsTag >>> 3, wireType: WireType.LengthDelimited, data: records.subarray(1) };
}
