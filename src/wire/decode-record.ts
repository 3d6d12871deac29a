/**
 * Decodes a checked record. It may repeat a field 500,000 times, and protobuf-es would decode each occurrence.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { getTextEncoding } from "@bufbuild/protobuf/wire";
import { type Timestamp, TimestampSchema } from "@bufbuild/protobuf/wkt";
import { varintEnd, varintSigned64 } from "../base/varint.ts";
import {
  bytesField,
  fieldEnd,
  headerNameTag,
  headersTag,
  headerValueTag,
  keyTag,
  lastField,
  nanosTag,
  onlyValue,
  secondsTag,
  timeTag,
  valueTag,
} from "../model/records.ts";

/** The bytes are views of the payload. */
export interface DecodedRecord {
  readonly key: Uint8Array | undefined;
  readonly value: Uint8Array;
  readonly headers: readonly { readonly name: string; readonly value: Uint8Array }[];
  readonly time: Timestamp | undefined;
}

const noBytes = new Uint8Array(0);

export function decodeRecord(payload: Uint8Array, start: number, end: number): DecodedRecord {
  const value = onlyValue(payload, start, end);
  if (value !== undefined) return { key: undefined, value, headers: [], time: undefined };
  const headers = [];
  let seconds: number | undefined;
  let nanos = 0;
  for (let at = start, to = start; at < end; at = to) {
    to = fieldEnd(payload, at, end);
    if (payload[at] !== headersTag && payload[at] !== timeTag) continue;
    const from = varintEnd(payload, at + 1, to);
    if (payload[at] === headersTag) {
      const name = getTextEncoding().decodeUtf8(bytesField(payload, from, to, headerNameTag) ?? noBytes, true);
      headers.push({ name, value: bytesField(payload, from, to, headerValueTag) ?? noBytes });
    } else {
      seconds = numberField(payload, from, to, secondsTag) ?? seconds ?? 0;
      nanos = numberField(payload, from, to, nanosTag) ?? nanos;
    }
  }
  return {
    key: bytesField(payload, start, end, keyTag),
    value: bytesField(payload, start, end, valueTag) ?? noBytes,
    headers,
    time: seconds === undefined ? undefined : create(TimestampSchema, { seconds: BigInt(seconds), nanos }),
  };
}

function numberField(bytes: Uint8Array, start: number, end: number, tag: number): number | undefined {
  const at = lastField(bytes, start, end, tag);
  return at < 0 ? undefined : varintSigned64(bytes, at + 1, fieldEnd(bytes, at, end));
}
