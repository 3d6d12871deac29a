import { byteOrderMark, closeBracket, comma, isJsonSpace, openBracket } from "../../../base/json-field.ts";
import type { Steps } from "../../../base/steps.ts";
import { isJsonType, jsonType } from "../../../model/content-type.ts";
import type { Limits } from "../../../model/limits.ts";
import { RecordsWriter } from "../../../model/records-writer.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { wholePayload } from "../body-splitters.ts";
import { valueBuffers } from "../record-encoding.ts";

/** Room in a record for the header that holds a `Stream-Seq`. */
const sequenceHeaderMaxBytes = 300;

/** The records of a request body. Empty if the body has none. */
export function* payloadOf(body: Uint8Array, mediaType: string, { recordMaxBytes }: Limits): Steps<Uint8Array> {
  if (body.length === 0) return body;
  if (mediaType === jsonType) return yield* jsonPayload(body);
  // A document of a type such as application/ld+json must stay whole, because the stream validates each record.
  const isWhole = body.length + sequenceHeaderMaxBytes <= recordMaxBytes || isJsonType(mediaType);
  if (isWhole) return RecordsWriter.payloadOf(body);
  const writer = new RecordsWriter(body.length + 16);
  const partBytes = Math.ceil(recordMaxBytes / 2);
  for (let start = 0; start < body.length;) {
    const end = characterEnd(body, start + partBytes);
    writer.add(body, start, end);
    start = end;
  }
  return writer.take();
}

function* jsonPayload(body: Uint8Array): Steps<Uint8Array> {
  let start = byteOrderMark.every((byte, at) => body[at] === byte) ? byteOrderMark.length : 0;
  while (isJsonSpace(body[start])) start++;
  if (body[start] === openBracket) return yield* wholePayload(body, { split: "array", fields: undefined });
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

/** The body of a response. It is a copy, which retains no read buffer. */
export function* bodyOfSlices(slices: readonly BatchSlice[], mediaType: string): Steps<Uint8Array<ArrayBuffer>> {
  if (mediaType !== jsonType) return (yield* valueBuffers(slices, {}))[0] ?? new Uint8Array(0);
  const [body] = yield* valueBuffers(slices, { opening: openBracket, terminator: comma });
  return body?.fill(closeBracket, -1) ?? Uint8Array.of(openBracket, closeBracket);
}
