/**
 * Validates and scans the payload of a batch, a serialized `tailrace.v1.Records`, without decoding it. Payloads are
 * stored and served byte for byte.
 * - Every standard protobuf runtime must be able to read accepted records, in binary and as JSON, because one bad
 *   record would block all readers of its stream forever. So validation is stricter than protobuf requires: protobuf
 *   groups are rejected, known tags must have their one-byte form, header names must be valid UTF-8, and times must be
 *   representable in JSON.
 * - Unknown fields of a record, header or time are preserved.
 *
 * `records-writer.ts` writes payloads.
 * @module
 */
import { assert } from "../base/assert.ts";
import { bytesBetween } from "../base/bytes.ts";
import { type Steps, stepBytes } from "../base/steps.ts";
import { isUtf8 } from "../base/utf8.ts";
import { varint32, varintEnd, varintSigned64 } from "../base/varint.ts";
import { invalidField, limitExceeded, type TailraceError } from "./errors.ts";
import { type Limits, limitName } from "./limits.ts";

/**
 * The tag of the field `records` (number 1, length-delimited). It is the same in Records, AppendRequest,
 * AppendStreamRequest and Batch.
 */
export const recordsTag = 0x0a;

/** Tags of the fields of a record, of a header, and of a time. */
export const keyTag = 0x0a;
export const headersTag = 0x12;
export const valueTag = 0x1a;
export const timeTag = 0x22;
export const headerNameTag = 0x0a;
export const headerValueTag = 0x12;
export const secondsTag = 0x08;
export const nanosTag = 0x10;

/** The header that holds a record back from groups and subscriptions (`due-time.ts`). */
export const dueHeader = "tailrace-due";

const headerNameMaxBytes = 255;
/** The range of protobuf's Timestamp: 0001-01-01T00:00:00Z to 9999-12-31T23:59:59Z. */
export const timeMinSeconds = -62135596800;
export const timeMaxSeconds = 253402300799;

/**
 * Checks that a payload is well-formed, has at least one record, and is within the limits.
 * @param field The request's field with the payload, for errors: `batch` or `records`.
 * @param isJson Whether the stream accepts only JSON, and so has its own limit on the number of records.
 * @returns The number of records.
 * @throws {TailraceError} `invalid_field` or `limit`. No input causes any other error.
 */
export function checkRecords(payload: Uint8Array, limits: Limits, field: string, isJson = false): number {
  const countLimit =
    isJson && limits.jsonBatchMaxRecords > limits.batchMaxRecords ? "jsonBatchMaxRecords" : "batchMaxRecords";
  const maxCount = limits[countLimit];
  const end = payload.length;
  if (end > limits.batchMaxBytes) throw overLimit("batchMaxBytes", limits, field, end);
  if (end === 0) throw invalidField(field, "it holds no record", "Send 1 record or more");
  let count = 0;
  let at = 0;
  while (at < end) {
    if (payload[at] !== recordsTag) throw malformed(field, count, at, "the tag is invalid");
    const start = skipLength(payload, at + 1, end);
    const recordEnd = start < 0 ? -1 : start + lengthBefore(payload, at + 1, start);
    if (recordEnd < 0 || recordEnd > end) throw malformed(field, count, at, "the record is truncated");
    if (count === maxCount) throw overLimit(countLimit, limits, field);
    if (recordEnd - start > limits.recordMaxBytes) throw overLimit("recordMaxBytes", limits, field, recordEnd - start);
    const fault = recordFault(payload, start, recordEnd, limits.recordMaxHeaders);
    if (fault === tooManyHeaders) throw overLimit("recordMaxHeaders", limits, field);
    if (fault !== undefined) throw malformed(field, count, at, fault);
    at = recordEnd;
    count++;
  }
  return count;
}

/**
 * Returns `take` records after the first `skip`, as a view that is itself a serialized Records. The payload must have
 * been checked, and must have enough records.
 */
export function sliceRecords(payload: Uint8Array, skip: number, take: number): Uint8Array {
  let at = 0;
  for (let count = 0; count < skip; count++) at = recordEndAt(payload, at);
  const start = at;
  for (let count = 0; count < take; count++) at = recordEndAt(payload, at);
  return at - start === payload.length ? payload : payload.subarray(start, at);
}

/**
 * The number and total size of the leading records that fit in `maxBytes`. The first record is included even if it
 * doesn't fit. The payload must have been checked.
 */
export function recordsWithin(payload: Uint8Array, maxBytes: number): { records: number; bytes: number } {
  let records = 1;
  let bytes = recordEndAt(payload, 0);
  while (bytes < payload.length) {
    const end = recordEndAt(payload, bytes);
    if (end > maxBytes) break;
    records++;
    bytes = end;
  }
  return { records, bytes };
}

/**
 * Calls `visit` with the start and end of each record, excluding its tag and length prefix. The payload must have been
 * checked.
 */
export function eachRecord(payload: Uint8Array, visit: (start: number, end: number) => void): void {
  let at = 0;
  while (at < payload.length) {
    const end = recordEndAt(payload, at);
    visit(skipLength(payload, at + 1, end), end);
    at = end;
  }
}

/** Like `eachRecord`, with pauses. */
export function* eachRecordInSteps(payload: Uint8Array, visit: (start: number, end: number) => void): Steps<void> {
  for (let at = 0; at < payload.length;) {
    if (at > 0) yield;
    for (const stepEnd = Math.min(at + stepBytes, payload.length); at < stepEnd;) {
      const end = recordEndAt(payload, at);
      visit(skipLength(payload, at + 1, end), end);
      at = end;
    }
  }
}

/** The bounds of the record whose tag is at `at`, as `eachRecord` reports them. The payload must have been checked. */
export function recordAt(payload: Uint8Array, at: number): { start: number; end: number } {
  const end = recordEndAt(payload, at);
  return { start: skipLength(payload, at + 1, end), end };
}

/** The value of the record in `payload[start, end)`. It may be a view. The payload must have been checked. */
export function recordValue(payload: Uint8Array, start: number, end: number): Uint8Array {
  return onlyValue(payload, start, end) ?? bytesField(payload, start, end, valueTag) ?? payload.subarray(start, start);
}

/** Where `recordValue` is in the payload. */
export function valueBounds(payload: Uint8Array, start: number, end: number): { start: number; end: number } {
  if (start < end && payload[start] === valueTag) {
    const from = skipLength(payload, start + 1, end);
    if (from + lengthBefore(payload, start + 1, from) === end) return { start: from, end };
  }
  const at = lastField(payload, start, end, valueTag);
  const from = at < 0 ? start : skipLength(payload, at + 1, end);
  return { start: from, end: at < 0 ? start : from + lengthBefore(payload, at + 1, from) };
}

/** Like `recordValue`, but returns undefined unless the value is the record's only field. */
export function onlyValue(payload: Uint8Array, start: number, end: number): Uint8Array | undefined {
  if (start === end || payload[start] !== valueTag) return undefined;
  const from = skipLength(payload, start + 1, end);
  return from + lengthBefore(payload, start + 1, from) === end ? bytesBetween(payload, from, end) : undefined;
}

/**
 * The key of the record in `payload[start, end)`, as a view. Undefined if it has none. The payload must have been
 * checked.
 */
export function recordKey(payload: Uint8Array, start: number, end: number): Uint8Array | undefined {
  return bytesField(payload, start, end, keyTag);
}

/**
 * Finds the first header called `name` (in UTF-8) in the record at `payload[start, end)`, and returns its value as a
 * view. Undefined if there is no such header. The payload must have been checked.
 */
export function recordHeader(
  payload: Uint8Array,
  start: number,
  end: number,
  name: Uint8Array,
): Uint8Array | undefined {
  for (let at = start; at < end; at = fieldEnd(payload, at, end)) {
    if (payload[at] !== headersTag) continue;
    const from = skipLength(payload, at + 1, end);
    const to = fieldEnd(payload, at, end);
    const nameAt = lastField(payload, from, to, headerNameTag);
    if (nameAt >= 0 && isEqual(payload, skipLength(payload, nameAt + 1, to), fieldEnd(payload, nameAt, to), name)) {
      return bytesField(payload, from, to, headerValueTag) ?? payload.subarray(from, from);
    }
  }
  return undefined;
}

/**
 * The value of the first header called `name` in any record of the payload. The payload needn't be checked: the search
 * ends where it is malformed.
 */
export function firstHeader(payload: Uint8Array, name: Uint8Array): Uint8Array | undefined {
  const end = payload.length;
  for (let at = 0; at < end;) {
    const start = skipLength(payload, at + 1, end);
    if (start < 0) return undefined;
    const recordEnd = Math.min(start + lengthBefore(payload, at + 1, start), end);
    for (at = start; at < recordEnd;) {
      const tag = payload[at];
      const isKnown = tag === valueTag || tag === keyTag || tag === headersTag || tag === timeTag;
      const from = isKnown ? skipLength(payload, at + 1, recordEnd) : skipOther(payload, at, recordEnd, 4);
      if (from < 0) return undefined;
      const to = isKnown ? from + lengthBefore(payload, at + 1, from) : from;
      if (to > recordEnd) return undefined;
      if (tag === headersTag && to - from > name.length && headerFault(payload, from, to) === undefined) {
        const value = recordHeader(payload, at, to, name);
        if (value !== undefined) return value;
      }
      at = to;
    }
  }
  return undefined;
}

const tooManyHeaders = "too many headers";

/** Describes the fault of the record in `bytes[start, end)`, if any. */
function recordFault(bytes: Uint8Array, start: number, end: number, headersMax: number): string | undefined {
  let headers = 0;
  let at = start;
  while (at < end) {
    const tag = bytes[at] ?? 0;
    if (tag !== valueTag && tag !== keyTag && tag !== headersTag && tag !== timeTag) {
      at = skipOther(bytes, at, end, 4);
      if (at < 0) return "a field is malformed";
      continue;
    }
    const from = skipLength(bytes, at + 1, end);
    if (from < 0) return "a field is malformed";
    const to = from + lengthBefore(bytes, at + 1, from);
    if (to > end) return "a field is truncated";
    if (tag === headersTag) {
      if (++headers > headersMax) return tooManyHeaders;
      const fault = headerFault(bytes, from, to);
      if (fault !== undefined) return `header ${headers - 1} ${fault}`;
    } else if (tag === timeTag) {
      const fault = timeFault(bytes, from, to);
      if (fault !== undefined) return `the time ${fault}`;
    }
    at = to;
  }
  return undefined;
}

/** Describes the fault of the header in `bytes[start, end)`, if any. Completes "header 0 ...". */
function headerFault(bytes: Uint8Array, start: number, end: number): string | undefined {
  let isNamed = false;
  let at = start;
  while (at < end) {
    const tag = bytes[at] ?? 0;
    if (tag !== headerNameTag && tag !== headerValueTag) {
      at = skipOther(bytes, at, end, 2);
      if (at < 0) return "is malformed";
      continue;
    }
    const from = skipLength(bytes, at + 1, end);
    if (from < 0) return "is malformed";
    const to = from + lengthBefore(bytes, at + 1, from);
    if (to > end) return "is truncated";
    if (tag === headerNameTag) {
      if (to === from) return "has an empty name";
      if (to - from > headerNameMaxBytes) return `has a name of more than ${headerNameMaxBytes} bytes`;
      if (!isUtf8(bytes, from, to)) return "has a name that is not UTF-8";
      isNamed = true;
    }
    at = to;
  }
  return isNamed ? undefined : "has no name";
}

/** Describes the fault of the Timestamp in `bytes[start, end)`, if any. Completes "the time ...". */
function timeFault(bytes: Uint8Array, start: number, end: number): string | undefined {
  let at = start;
  while (at < end) {
    const tag = bytes[at] ?? 0;
    if (tag !== secondsTag && tag !== nanosTag) {
      at = skipOther(bytes, at, end, 2);
      if (at < 0) return "is malformed";
      continue;
    }
    const to = varintEnd(bytes, at + 1, end);
    if (to < 0) return "is malformed";
    const value = varintSigned64(bytes, at + 1, to);
    const isSeconds = tag === secondsTag;
    if (isSeconds && (value < timeMinSeconds || value > timeMaxSeconds)) return "is not in the years 1 to 9999";
    if (!isSeconds && (value < 0 || value > 999_999_999)) return "has nanos outside the range 0 to 999,999,999";
    at = to;
  }
  return undefined;
}

/**
 * Skips an unknown field, and returns its end. Returns -1 if the field is malformed, is a protobuf group, or has a
 * known field number (up to `knownMax`). A known field gets here only if its wire type is wrong, or its tag is longer
 * than necessary.
 */
function skipOther(bytes: Uint8Array, at: number, end: number, knownMax: number): number {
  const tagEnd = varintEnd(bytes, at, end);
  if (tagEnd < 0) return -1;
  const tag = varint32(bytes, at, tagEnd);
  if (tag >>> 3 <= knownMax || tag < 0) return -1;
  switch (tag & 7) {
    case 0:
      return varintEnd(bytes, tagEnd, end);
    case 1:
      return tagEnd + 8 <= end ? tagEnd + 8 : -1;
    case 2: {
      const from = skipLength(bytes, tagEnd, end);
      const to = from < 0 ? -1 : from + lengthBefore(bytes, tagEnd, from);
      return to <= end ? to : -1;
    }
    case 5:
      return tagEnd + 4 <= end ? tagEnd + 4 : -1;
    default:
      return -1;
  }
}

/** The end of the length prefix at `at`, or -1 if it is malformed. Lengths of one or two bytes take a fast path. */
function skipLength(bytes: Uint8Array, at: number, end: number): number {
  if (at < end && (bytes[at] ?? 0x80) < 0x80) return at + 1;
  if (at + 1 < end && (bytes[at + 1] ?? 0x80) < 0x80) return at + 2;
  const lengthEnd = varintEnd(bytes, at, end);
  return lengthEnd < 0 || varint32(bytes, at, lengthEnd) < 0 ? -1 : lengthEnd;
}

/** Decodes the length prefix in `bytes[at, end)`, which `skipLength` has found. */
function lengthBefore(bytes: Uint8Array, at: number, end: number): number {
  if (end === at + 1) return bytes[at] ?? 0;
  if (end === at + 2) return ((bytes[at] ?? 0) & 0x7f) | ((bytes[at + 1] ?? 0) << 7);
  return varint32(bytes, at, end);
}

/** The end of the record whose tag is at `at`. */
function recordEndAt(payload: Uint8Array, at: number): number {
  const start = payload[at] === recordsTag ? skipLength(payload, at + 1, payload.length) : -1;
  const end = start < 0 ? -1 : start + lengthBefore(payload, at + 1, start);
  assert(end >= 0 && end <= payload.length, "a checked payload is well-formed and has the records asked for");
  return end;
}

/** The content of a length-delimited field of the checked message in `bytes[start, end)`, as a view. */
export function bytesField(bytes: Uint8Array, start: number, end: number, tag: number): Uint8Array | undefined {
  const at = lastField(bytes, start, end, tag);
  return at < 0 ? undefined : bytes.subarray(skipLength(bytes, at + 1, end), fieldEnd(bytes, at, end));
}

/** The position of the last field with this one-byte tag in a checked message, or -1. It replaces earlier ones. */
export function lastField(bytes: Uint8Array, start: number, end: number, tag: number): number {
  let last = -1;
  for (let at = start; at < end; at = fieldEnd(bytes, at, end)) if (bytes[at] === tag) last = at;
  return last;
}

/** The end of the field whose tag is at `at`. The message must have been checked. */
export function fieldEnd(bytes: Uint8Array, at: number, end: number): number {
  const from = ((bytes[at] ?? 0) & 0x87) === 2 ? skipLength(bytes, at + 1, end) : -1;
  const next = from < 0 ? skipOther(bytes, at, end, 0) : from + lengthBefore(bytes, at + 1, from);
  assert(next > at && next <= end, "a checked record is well-formed");
  return next;
}

function isEqual(bytes: Uint8Array, start: number, end: number, other: Uint8Array): boolean {
  if (end - start !== other.length) return false;
  for (let at = 0; at < other.length; at++) if (bytes[start + at] !== other[at]) return false;
  return true;
}

function malformed(field: string, record: number, at: number, why: string): TailraceError {
  const path = field.endsWith("records") ? `${field}[${record}]` : field;
  const hint = "Send a serialized tailrace.v1.Records, as encoded by a protobuf library";
  return invalidField(path, `in record ${record}, which starts at byte ${at}, ${why}`, hint);
}

function overLimit(limit: keyof Limits, limits: Limits, field: string, actual?: number): TailraceError {
  const facts = { name: limitName(limit), value: limits[limit], ...(actual === undefined ? {} : { actual }) };
  const hint = limit.startsWith("record")
    ? "Split the record into smaller ones"
    : "Split the records into smaller batches";
  return limitExceeded(`Cannot accept ${field}`, facts, hint, { field, fate: "nothing_written" });
}
