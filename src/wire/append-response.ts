import { varintBytes } from "../base/varint.ts";
import { writeField, writeTime } from "./write-fields.ts";

/** The fields of an AppendResponse, except `duplicate` and `closed`. */
export interface AppendReceipt {
  readonly streamId: number;
  readonly startOffset: number;
  readonly nextOffset: number;
  readonly index: number;
  readonly appendTimeMicros: number;
  /** 32 bytes. */
  readonly digest: Uint8Array;
}

const appendedTag = 0x0a;
const streamIdTag = 0x08;
const startOffsetTag = 0x10;
const nextOffsetTag = 0x18;
const indexTag = 0x20;
const appendTimeTag = 0x2a;
const digestTag = 0x32;
const duplicateTag = 0x38;

/** Upper bound for the tags and lengths, five varints of at most 8 bytes, one of at most 5, and the digest. */
const bytesAtMost = 96;

/** Serializes an AppendResponse by hand: it is the most frequent response, and protobuf-es takes 20 times as long. */
export function encodeAppendResponse(receipt: AppendReceipt): Uint8Array {
  const bytes = new Uint8Array(bytesAtMost);
  let at = 0;
  // `stream_id` is the only field here without explicit presence, so it is omitted if it is 0 (the id of `_meta`).
  if (receipt.streamId > 0) at = writeField(streamIdTag, receipt.streamId, bytes, at);
  at = writeField(startOffsetTag, receipt.startOffset, bytes, at);
  at = writeField(nextOffsetTag, receipt.nextOffset, bytes, at);
  at = writeField(indexTag, receipt.index, bytes, at);
  at = writeTime(appendTimeTag, receipt.appendTimeMicros, bytes, at);
  bytes[at++] = digestTag;
  bytes[at++] = receipt.digest.length;
  bytes.set(receipt.digest, at);
  return bytes.subarray(0, at + receipt.digest.length);
}

/** A serialized AppendStreamResponse. @param appended A serialized AppendResponse. */
export function encodeAppendStreamResponse(appended: Uint8Array): Uint8Array {
  const startBytes = 1 + varintBytes(appended.length);
  const bytes = new Uint8Array(startBytes + appended.length);
  writeField(appendedTag, appended.length, bytes, 0);
  bytes.set(appended, startBytes);
  return bytes;
}

/** The offsets that were assigned to an append. */
export interface AppendedRange {
  readonly startOffset?: number | undefined;
  readonly nextOffset?: number | undefined;
  /** The batch was a duplicate, so nothing was appended. */
  readonly duplicate?: boolean;
}

/** The range in a serialized AppendResponse. Nothing else is decoded. */
export function appendedRange(response: Uint8Array): AppendedRange {
  let startOffset = 0;
  let nextOffset = 0;
  let duplicate = false;
  for (let at = 0; at < response.length; ) {
    const tag = response[at++];
    // Each field starts with a one-byte tag and a varint: the value, or its length.
    let number = 0;
    let byte = 0x80;
    for (let scale = 1; byte >= 0x80 && at < response.length; scale *= 128) {
      byte = response[at++] ?? 0;
      number += (byte & 0x7f) * scale;
    }
    if (tag === startOffsetTag) startOffset = number;
    else if (tag === nextOffsetTag) nextOffset = number;
    else if (tag === duplicateTag) duplicate = number !== 0;
    else if (tag === appendTimeTag || tag === digestTag) at += number;
  }
  return { startOffset, nextOffset, duplicate };
}
