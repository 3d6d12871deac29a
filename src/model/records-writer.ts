/**
 * Writes a payload, a serialized `tailrace.v1.Records`, record by record into one growing buffer.
 * `records.ts` validates and slices payloads.
 * @module
 */
import { assert } from "../base/assert.ts";
import { joinBytes } from "../base/bytes.ts";
import { varintBytes, writeVarint } from "../base/varint.ts";
import {
  headerNameTag,
  headersTag,
  headerValueTag,
  keyTag,
  nanosTag,
  recordsTag,
  secondsTag,
  timeTag,
  valueTag,
} from "./records.ts";

/** Up to this size, a loop copies faster than `set`, which needs a new view. */
const loopCopyMaxBytes = 80;

const newline = 0x0a;
/** Maximum overhead of storing a line as a record: two tags and two lengths. */
const lineOverheadMaxBytes = 12;

const noBytes = new Uint8Array(0);

/** Collects records. Doesn't allocate per record, and reuses its buffer for the next payload. */
export class RecordsWriter {
  #bytes: Uint8Array;
  #at = 0;
  #count = 0;

  /** @param capacity Initial size of the buffer, which grows as needed. */
  constructor(capacity = 64 << 10) {
    this.#bytes = new Uint8Array(capacity);
  }

  /** How many bytes `add` adds to the payload. */
  static addedBytes(valueLength: number, fieldsLength: number): number {
    const recordLength = fieldsLength + valueFieldBytes(valueLength);
    return 1 + varintBytes(recordLength) + recordLength;
  }

  /** The payload of one record. See `add` for the parameters. */
  static payloadOf(source: Uint8Array, start = 0, end = source.length, fields: Uint8Array = noBytes): Uint8Array {
    const writer = new RecordsWriter(RecordsWriter.addedBytes(end - start, fields.length));
    writer.add(source, start, end, fields);
    return writer.#bytes;
  }

  get count(): number {
    return this.#count;
  }

  /** Size of the payload. */
  get byteLength(): number {
    return this.#at;
  }

  /**
   * Adds a record for each complete line from `source[start]` on. The newline is not stored. Stops when the payload has
   * reached one of the limits. May also stop just before the line that would take the payload to the byte limit.
   * Returns the position in `source` of the first line that was not added.
   */
  addLines(source: Uint8Array, start: number, limits: { readonly bytes: number; readonly records: number }): number {
    const text = source.subarray(start, start + Math.max(0, limits.bytes - this.#at));
    // Copying each line from `source` would allocate a view per line. So the text is copied once, to a later position
    // in the buffer, and each line is then moved back into its record.
    const gapBytes = lineOverheadMaxBytes * Math.max(0, limits.records - this.#count);
    this.#reserve(gapBytes + text.length);
    const bytes = this.#bytes;
    const textAt = this.#at + gapBytes;
    bytes.set(text, textAt);
    let at = this.#at;
    let count = this.#count;
    let from = 0;
    for (; at < limits.bytes && count < limits.records; count++) {
      const end = text.indexOf(newline, from);
      if (end < 0) break;
      const length = end - from;
      bytes[at] = recordsTag;
      at = writeVarint(valueFieldBytes(length), bytes, at + 1);
      if (length > 0) {
        bytes[at] = valueTag;
        at = writeVarint(length, bytes, at + 1);
        bytes.copyWithin(at, textAt + from, textAt + end);
        at += length;
      }
      from = end + 1;
    }
    this.#at = at;
    this.#count = count;
    return start + from;
  }

  /**
   * Adds a record with the value `source[start, end)`.
   * @param fields The record's other fields, serialized and concatenated, such as headers from `encodeHeader`.
   */
  add(source: Uint8Array, start = 0, end = source.length, fields: Uint8Array = noBytes): void {
    assert(start <= end && end <= source.length, "the value lies within its source");
    const valueLength = end - start;
    const recordLength = fields.length + valueFieldBytes(valueLength);
    this.#reserve(1 + varintBytes(recordLength) + recordLength);
    const bytes = this.#bytes;
    let at = this.#at;
    bytes[at++] = recordsTag;
    at = writeVarint(recordLength, bytes, at);
    if (fields.length > 0) bytes.set(fields, at);
    at += fields.length;
    if (valueLength > 0) {
      bytes[at++] = valueTag;
      at = writeVarint(valueLength, bytes, at);
      if (valueLength === source.length) {
        bytes.set(source, at);
        at += valueLength;
      } else if (valueLength <= loopCopyMaxBytes) {
        for (let from = start; from < end; from++) bytes[at++] = source[from] ?? 0;
      } else {
        bytes.set(source.subarray(start, end), at);
        at += valueLength;
      }
    }
    this.#at = at;
    this.#count++;
  }

  /** The payload, without a copy. Valid until the writer is used again. */
  get view(): Uint8Array {
    return this.#bytes.subarray(0, this.#at);
  }

  /**
   * Returns a copy of the payload, and empties the writer.
   * @param into Receives the copy; must have `byteLength` bytes.
   */
  take(into: Uint8Array = new Uint8Array(this.#at)): Uint8Array {
    into.set(this.view);
    this.#at = 0;
    this.#count = 0;
    return into;
  }

  #reserve(moreBytes: number): void {
    const needed = this.#at + moreBytes;
    if (needed <= this.#bytes.length) return;
    const grown = new Uint8Array(Math.max(needed, 2 * this.#bytes.length));
    grown.set(this.#bytes.subarray(0, this.#at));
    this.#bytes = grown;
  }
}

/** Protobuf omits an empty value. */
function valueFieldBytes(valueLength: number): number {
  return valueLength === 0 ? 0 : 1 + varintBytes(valueLength) + valueLength;
}

/** The bytes of one header as a field of a record. */
export function encodeHeader(name: string, value: Uint8Array): Uint8Array {
  const fields = [bytesField(headerNameTag, new TextEncoder().encode(name))];
  if (value.length > 0) fields.push(bytesField(headerValueTag, value));
  return bytesField(headersTag, joinBytes(fields));
}

/** The bytes of a key as a field of a record. */
export function encodeKey(key: Uint8Array): Uint8Array {
  return bytesField(keyTag, key);
}

function bytesField(tag: number, content: Uint8Array): Uint8Array {
  const field = new Uint8Array(1 + varintBytes(content.length) + content.length);
  field[0] = tag;
  field.set(content, writeVarint(content.length, field, 1));
  return field;
}

/** As in `google.protobuf.Timestamp`: seconds since 1970, and 0 to 999,999,999 nanoseconds after them. */
export interface RecordTime {
  readonly seconds: number;
  readonly nanos: number;
}

/** The bytes of a time as a field of a record. */
export function encodeTime({ seconds, nanos }: RecordTime): Uint8Array {
  const bytes = [timeTag, 0];
  for (const [tag, value] of [[secondsTag, seconds] as const, [nanosTag, nanos] as const]) {
    if (value === 0) continue;
    bytes.push(tag);
    // A negative number takes all 64 bits.
    let rest = BigInt.asUintN(64, BigInt(value));
    for (; rest > 0x7fn; rest >>= 7n) bytes.push(Number(rest & 0x7fn) | 0x80);
    bytes.push(Number(rest));
  }
  bytes[1] = bytes.length - 2;
  return Uint8Array.from(bytes);
}
