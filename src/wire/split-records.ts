/**
 * Extracts the records from a serialized AppendRequest or AppendStreamRequest, so that the stored payload is exactly
 * what the client sent. Field 1 of both is `records`, as in the stored `tailrace.v1.Records`. In a ReadResponse, field
 * 1 holds the batches, so they can be extracted in the same way.
 * @module
 */
import { joinBytes } from "../base/bytes.ts";
import { varint32, varintEnd } from "../base/varint.ts";
import { invalidField } from "../model/errors.ts";
import { recordsTag } from "../model/records.ts";

export interface SplitRequest {
  /** All occurrences of field 1, with tags and lengths: a serialized Records, not validated. May be empty. */
  readonly records: Uint8Array;
  /** All other fields, unchanged. */
  readonly rest: Uint8Array;
}

/**
 * Splits a request at its top level, without parsing the records. Copies only if the records, or the other fields, are
 * not contiguous.
 * @throws {TailraceError} `invalid_field` if the bytes are not a protobuf message.
 */
export function splitRecords(request: Uint8Array): SplitRequest {
  const end = request.length;
  const records: Uint8Array[] = [];
  const rest: Uint8Array[] = [];
  let at = 0;
  while (at < end) {
    const start = at;
    while (at < end && request[at] === recordsTag) at = skipField(request, at, end);
    if (at > start) records.push(request.subarray(start, at));
    const restStart = at;
    while (at < end && request[at] !== recordsTag) at = skipField(request, at, end);
    if (at > restStart) rest.push(request.subarray(restStart, at));
  }
  return { records: join(records), rest: join(rest) };
}

/** Where the field whose tag is at `at` ends. */
function skipField(bytes: Uint8Array, at: number, end: number): number {
  const tagEnd = varintEnd(bytes, at, end);
  const tag = tagEnd < 0 ? -1 : varint32(bytes, at, tagEnd);
  // Only find the field's end. protobuf-es later decodes and validates the fields other than the records.
  const next = tag < 0 ? -1 : skipValue(bytes, tagEnd, end, tag & 7);
  if (next < 0 || next > end) throw malformedRequest(`the field at byte ${at} is truncated or malformed`);
  return next;
}

function skipValue(bytes: Uint8Array, at: number, end: number, wireType: number): number {
  switch (wireType) {
    case 0:
      return varintEnd(bytes, at, end);
    case 1:
      return at + 8;
    case 2: {
      const lengthEnd = varintEnd(bytes, at, end);
      const length = lengthEnd < 0 ? -1 : varint32(bytes, at, lengthEnd);
      return length < 0 ? -1 : lengthEnd + length;
    }
    case 5:
      return at + 4;
    default:
      return -1;
  }
}

/** The error for a request whose bytes are not the expected message. */
export function malformedRequest(why: string): Error {
  return invalidField("request", why, "Send the message that the method takes, as serialized by a protobuf library");
}

function join(parts: Uint8Array[]): Uint8Array {
  const [only] = parts;
  return only !== undefined && parts.length === 1 ? only : joinBytes(parts);
}
