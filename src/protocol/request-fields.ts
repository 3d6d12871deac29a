/**
 * Limits the fields of a request before it is decoded. A field of two bytes can become an object of two hundred, so
 * `request_max_bytes` alone would let one request take a gigabyte.
 * @module
 */
import type { DescMessage } from "@bufbuild/protobuf";
import type { Steps } from "../base/steps.ts";
import { limitExceeded } from "../model/errors.ts";
import { defaultLimits, type Limits } from "../model/limits.ts";
import { binaryFieldCount, jsonFieldCount } from "../wire/field-count.ts";
import { malformedRequest } from "../wire/split-records.ts";
import type { HeldBody } from "./body-memory.ts";

export const requestMaxFieldsName = "request_max_fields";
/** Without the records of an append. */
const requestMaxFields = 100_000;
/** A record with its key, value, time and headers. */
const jsonFieldsPerRecord = 5;
/** The memory of a decoded field. */
export const fieldBytes = 192;
/** The memory of an open call includes this many fields. */
const freeFields = 16;

export interface FieldRules {
  readonly isJson?: boolean;
  /** Set if the request has records. */
  readonly limits?: Limits | undefined;
  /** Set if the call keeps the decoded request. */
  readonly memory?: HeldBody | undefined;
}

/** @throws {TailraceError} `limit`, `invalid_field` */
export function* checkFields(
  schema: DescMessage,
  bytes: Uint8Array,
  { isJson, limits, memory }: FieldRules,
): Steps<void> {
  const records =
    limits && Math.max(limits.batchMaxRecords, limits.jsonBatchMaxRecords, defaultLimits.jsonBatchMaxRecords);
  const max = requestMaxFields + (records ?? 0) * (isJson ? jsonFieldsPerRecord : 1);
  if (bytes.length <= (memory === undefined ? max : freeFields)) return;
  const counted = isJson ? yield* jsonFieldCount(bytes, max) : binaryFieldCount(schema, bytes, max);
  // A short malformed request is left to the decoder, which can say what is wrong.
  const count = counted ?? bytes.length;
  if (count > max) {
    if (counted === undefined) throw malformedRequest("a field is truncated, malformed or of the wrong type");
    const limit = { name: requestMaxFieldsName, value: max };
    const hint = "Split the request into smaller ones";
    throw limitExceeded("Cannot decode the request", limit, hint, { fate: "nothing_written" });
  }
  if (count > freeFields) memory?.reserve((count - freeFields) * fieldBytes);
}
