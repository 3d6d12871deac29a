import { bytesBetween } from "../base/bytes.ts";
import { varintBytes } from "../base/varint.ts";
import { nanosTag, secondsTag, writeField, writeTime } from "./write-fields.ts";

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

const resultsTag = 0x0a;
const resultIndexTag = 0x08;
const resultAppendedTag = 0x12;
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
  return bytesBetween(bytes, 0, at + receipt.digest.length);
}

/** A serialized AppendStreamResponse. @param appended A serialized AppendResponse. */
export function encodeAppendStreamResponse(appended: Uint8Array): Uint8Array {
  const startBytes = 1 + varintBytes(appended.length);
  const bytes = new Uint8Array(startBytes + appended.length);
  writeField(appendedTag, appended.length, bytes, 0);
  bytes.set(appended, startBytes);
  return bytes;
}

/** A serialized AppendManyResponse with one result. @param appended A serialized AppendResponse. */
export function encodeAppendResult(index: number, appended: Uint8Array): Uint8Array {
  const length = 2 + varintBytes(index) + varintBytes(appended.length) + appended.length;
  const bytes = new Uint8Array(1 + varintBytes(length) + length);
  let at = writeField(resultsTag, length, bytes, 0);
  at = writeField(resultIndexTag, index, bytes, at);
  bytes.set(appended, writeField(resultAppendedTag, appended.length, bytes, at));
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
  for (const field = new FieldCursor(response); field.next();) {
    const { tag, number } = field;
    if (tag === startOffsetTag) startOffset = number;
    else if (tag === nextOffsetTag) nextOffset = number;
    else if (tag === duplicateTag) duplicate = number !== 0;
    else if (tag === appendTimeTag || tag === digestTag) field.at += number;
  }
  return { startOffset, nextOffset, duplicate };
}

/** The inverse of `encodeAppendResponse`. Undefined if the response has other fields, as that of a duplicate does. */
export function decodeAppendResponse(response: Uint8Array): AppendReceipt | undefined {
  const field = new FieldCursor(response);
  const streamId = field.take(streamIdTag) ?? 0;
  const startOffset = field.take(startOffsetTag);
  const nextOffset = field.take(nextOffsetTag);
  const index = field.take(indexTag);
  if (startOffset === undefined || nextOffset === undefined || index === undefined) return undefined;
  if (field.take(appendTimeTag) === undefined) return undefined;
  const appendTimeMicros = (field.take(secondsTag) ?? 0) * 1e6 + (field.take(nanosTag) ?? 0) / 1000;
  if (field.take(digestTag) !== response.length - field.at) return undefined;
  return { streamId, startOffset, nextOffset, index, appendTimeMicros, digest: bytesBetween(response, field.at) };
}

/** Reads fields that start with a one-byte tag and a varint: the value, or its length. */
class FieldCursor {
  at = 0;
  tag = 0;
  number = 0;
  readonly #bytes: Uint8Array;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  /** Returns false at the end. */
  next(): boolean {
    const bytes = this.#bytes;
    if (this.at >= bytes.length) return false;
    this.tag = bytes[this.at++] ?? 0;
    let number = 0;
    let byte = 0x80;
    for (let scale = 1; byte >= 0x80 && this.at < bytes.length; scale *= 128) {
      byte = bytes[this.at++] ?? 0;
      number += (byte & 0x7f) * scale;
    }
    this.number = number;
    return true;
  }

  /** The number of the next field, if that field has this tag. */
  take(tag: number): number | undefined {
    return this.#bytes[this.at] === tag && this.next() ? this.number : undefined;
  }
}
