/**
 * Extracts the records from a serialized AppendRequest or AppendStreamRequest, so that the stored payload is exactly
 * what the client sent. Field 1 of both is `records`, as in the stored `tailrace.v1.Records`. In a ReadResponse, field
 * 1 holds the batches, so they can be extracted in the same way.
 * @module
 */

import type { Steps } from "../base/steps.ts";
import { varint32, varintEnd } from "../base/varint.ts";
import { invalidField } from "../model/errors.ts";
import { recordsTag } from "../model/records.ts";

const noBytes: Uint8Array = new Uint8Array(0);

/** More than the records of a usual batch, so that its append doesn't pause. */
const stepFields = 16_384;
const loopCopyMaxBytes = 80;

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
export function* splitRecords(request: Uint8Array): Steps<SplitRequest> {
  const end = request.length;
  let records = noBytes;
  let rest = noBytes;
  let at = 0;
  while (at < end) {
    const start = at;
    const isRecords = request[at] === recordsTag;
    if ((isRecords ? records : rest).length > 0) return yield* gathered(request);
    for (at = runEnd(request, at); at < end && (request[at] === recordsTag) === isRecords; at = runEnd(request, at))
      yield;
    if (isRecords) records = request.subarray(start, at);
    else rest = request.subarray(start, at);
  }
  return { records, rest };
}

/**
 * The first `max` serialized messages in field 1, as views.
 * @throws {TailraceError} `invalid_field` if the bytes are not a protobuf message.
 */
export function firstFields(request: Uint8Array, max: number): Uint8Array[] {
  const messages = [];
  for (let at = 0; at < request.length && messages.length < max;) {
    const next = skipField(request, at, request.length);
    const tagEnd = varintEnd(request, at, next);
    if (varint32(request, at, tagEnd) === recordsTag)
      messages.push(request.subarray(varintEnd(request, tagEnd, next), next));
    at = next;
  }
  return messages;
}

/** Skips up to `stepFields` fields, of which all or none are records. */
function runEnd(request: Uint8Array, start: number): number {
  const end = request.length;
  const isRecords = request[start] === recordsTag;
  let at = start;
  for (let left = stepFields; left > 0 && at < end && (request[at] === recordsTag) === isRecords; left--) {
    at = skipField(request, at, end);
  }
  return at;
}

/** Copies without a view for each small field, because there may be millions. */
function* gathered(request: Uint8Array): Steps<SplitRequest> {
  const end = request.length;
  const sorted = new Uint8Array(end);
  let filled = 0;
  let countedBytes = 0;
  function* gather(isRecords: boolean): Steps<Uint8Array> {
    const start = filled;
    for (let at = 0, fields = 1; at < end; fields++) {
      const next = skipField(request, at, end);
      if ((request[at] === recordsTag) === isRecords) {
        if (next - at > loopCopyMaxBytes) sorted.set(request.subarray(at, next), filled);
        else for (let from = at; from < next; from++) sorted[filled + from - at] = request[from] ?? 0;
        filled += next - at;
      }
      at = next;
      if (fields % stepFields > 0) continue;
      yield filled - countedBytes;
      countedBytes = filled;
    }
    return sorted.subarray(start, filled);
  }
  return { records: yield* gather(true), rest: yield* gather(false) };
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

/** Where the value at `at` ends, which may be beyond `end`. -1 if it is malformed. */
export function skipValue(bytes: Uint8Array, at: number, end: number, wireType: number): number {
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
