/**
 * Converts between the protocol's bodies and records. In a stream of `application/json`, each message is a record, and
 * a body is an array of them. In other streams, a body is one record, and a response joins the values.
 * @module
 */
import { joinBytes } from "../../../base/bytes.ts";
import { byteOrderMark, isJsonSpace, openBracket } from "../../../base/json-field.ts";
import { isJsonType, jsonType } from "../../../model/content-type.ts";
import type { Limits } from "../../../model/limits.ts";
import { eachRecord, recordValue, sliceRecords } from "../../../model/records.ts";
import { RecordsWriter } from "../../../model/records-writer.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { wholePayload } from "../body-splitters.ts";

/** Room in a record for the header that holds a `Stream-Seq`. */
const sequenceHeaderMaxBytes = 300;

/** The records of a request body. Empty if the body has none. */
export function payloadOf(body: Uint8Array, mediaType: string, { recordMaxBytes }: Limits): Uint8Array {
  if (body.length === 0) return body;
  if (mediaType === jsonType) return jsonPayload(body);
  // A document of a type such as application/ld+json must stay whole, because the stream validates each record.
  const isWhole = body.length + sequenceHeaderMaxBytes <= recordMaxBytes || isJsonType(mediaType);
  if (isWhole) return RecordsWriter.payloadOf(body);
  const writer = new RecordsWriter(body.length + 16);
  const partBytes = Math.ceil(recordMaxBytes / 2);
  for (let start = 0; start < body.length; ) {
    const end = characterEnd(body, start + partBytes);
    writer.add(body, start, end);
    start = end;
  }
  return writer.take();
}

function jsonPayload(body: Uint8Array): Uint8Array {
  let start = byteOrderMark.every((byte, at) => body[at] === byte) ? byteOrderMark.length : 0;
  while (isJsonSpace(body[start])) start++;
  if (body[start] === openBracket) return wholePayload(body, { split: "array", fields: undefined });
  let end = body.length;
  while (end > start && isJsonSpace(body[end - 1])) end--;
  return RecordsWriter.payloadOf(body, start, end);
}

/** The first position from `at` on that doesn't split a UTF-8 character, so that each part of a text is valid text. */
function characterEnd(body: Uint8Array, at: number): number {
  let end = Math.min(at, body.length);
  while (end < at + 3 && ((body[end] ?? 0) & 0xc0) === 0x80) end++;
  return end;
}

const [arrayStart, comma, arrayEnd] = [Uint8Array.of(0x5b), Uint8Array.of(0x2c), Uint8Array.of(0x5d)];

/** The body of a response. It is a copy, which retains no read buffer. */
export function bodyOfSlices(slices: readonly BatchSlice[], mediaType: string): Uint8Array<ArrayBuffer> {
  const isJson = mediaType === jsonType;
  const parts = isJson ? [arrayStart as Uint8Array] : [];
  for (const { batch, skip, take } of slices) {
    const payload = sliceRecords(batch.payload, skip, take);
    eachRecord(payload, (start, end) => {
      if (isJson && parts.length > 1) parts.push(comma);
      parts.push(recordValue(payload, start, end));
    });
  }
  if (isJson) parts.push(arrayEnd);
  return joinBytes(parts);
}
