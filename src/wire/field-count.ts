/**
 * Counts the fields of a serialized message without decoding it. Each element of a list counts as a field.
 * @module
 */
import { type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";
import { backslash, comma, openBrace, openBracket, quote } from "../base/json-field.ts";
import type { Steps } from "../base/steps.ts";
import { varint32, varintEnd } from "../base/varint.ts";
import { skipValue } from "./split-records.ts";

const scanStepBytes = 128 << 10;

/** Counts what can precede a value, so an empty object or list counts as if it had one. Stops above `max`. */
export function* jsonFieldCount(bytes: Uint8Array, max: number): Steps<number> {
  let count = 0;
  let isInString = false;
  for (let at = 0; at < bytes.length && count <= max;) {
    if (at > 0) yield;
    for (const end = Math.min(at + scanStepBytes, bytes.length); at < end; at++) {
      const byte = bytes[at];
      if (byte === quote) isInString = !isInString;
      else if (isInString) at += byte === backslash ? 1 : 0;
      else if (byte === comma || byte === openBrace || byte === openBracket) count++;
    }
  }
  return count;
}

/**
 * Stops above `max`. Undefined if the message is malformed, or a known field has another wire type: protobuf-es would
 * read that as its declared type, and find other fields than this scan.
 * @param schema Must contain neither itself nor a map.
 */
export function binaryFieldCount(
  schema: DescMessage,
  bytes: Uint8Array,
  max: number,
  start = 0,
  end = bytes.length,
): number | undefined {
  const fields = fieldsByNumber(schema);
  let count = 0;
  for (let at = start; at < end && count <= max; count++) {
    const tagEnd = varintEnd(bytes, at, end);
    const tag = tagEnd < 0 ? -1 : varint32(bytes, at, tagEnd);
    at = tag < 0 ? -1 : skipValue(bytes, tagEnd, end, tag & 7);
    if (at < 0 || at > end) return undefined;
    const field = fields.get(tag >>> 3);
    if (field === undefined) continue;
    if ((tag & 7) !== wireTypeOf(field)) {
      if (field.fieldKind !== "list" || (tag & 7) !== WireType.LengthDelimited) return undefined;
      // The last varint of a packed list must end within it.
      if (wireTypeOf(field) !== WireType.Varint || (bytes[at - 1] ?? 0) >= 0x80) return undefined;
      for (let part = tagEnd; part < at && count <= max; part++) if ((bytes[part] ?? 0) < 0x80) count++;
    } else if (field.message !== undefined) {
      const inner = binaryFieldCount(field.message, bytes, max - count, varintEnd(bytes, tagEnd, end), at);
      if (inner === undefined) return undefined;
      count += inner;
    }
  }
  return count;
}

const knownFields = new Map<DescMessage, Map<number, DescField>>();

export function fieldsByNumber(schema: DescMessage): ReadonlyMap<number, DescField> {
  let fields = knownFields.get(schema);
  if (fields === undefined) {
    fields = new Map(schema.fields.map((field) => [field.number, field]));
    knownFields.set(schema, fields);
  }
  return fields;
}

const wireTypes: Partial<Record<ScalarType, WireType>> = {
  [ScalarType.STRING]: WireType.LengthDelimited,
  [ScalarType.BYTES]: WireType.LengthDelimited,
  [ScalarType.DOUBLE]: WireType.Bit64,
  [ScalarType.FIXED64]: WireType.Bit64,
  [ScalarType.SFIXED64]: WireType.Bit64,
  [ScalarType.FLOAT]: WireType.Bit32,
  [ScalarType.FIXED32]: WireType.Bit32,
  [ScalarType.SFIXED32]: WireType.Bit32,
};

function wireTypeOf({ message, scalar }: DescField): WireType {
  if (message !== undefined) return WireType.LengthDelimited;
  return (scalar && wireTypes[scalar]) ?? WireType.Varint;
}
