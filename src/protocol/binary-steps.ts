/**
 * Decodes a protobuf message in steps. Decoding its fields in several runs gives the same result as decoding all at once.
 * @module
 */
import { create, type DescMessage, fromBinary, type MessageShape, mergeFromBinary } from "@bufbuild/protobuf";
import { type ReflectMessage, reflect } from "@bufbuild/protobuf/reflect";
import { WireType } from "@bufbuild/protobuf/wire";
import { type Steps, stepBytes } from "../base/steps.ts";
import { varint32, varintEnd } from "../base/varint.ts";
import { binaryFieldCount, fieldsByNumber } from "../wire/field-count.ts";
import { skipValue } from "../wire/split-records.ts";
import { fieldBytes } from "./request-fields.ts";

const stepFields = 2_000;

/** Like `fromBinary`. The bytes must have passed `checkFields`. */
export function* decodeBinary<Schema extends DescMessage>(
  schema: Schema,
  bytes: Uint8Array,
): Steps<MessageShape<Schema>> {
  if (bytes.length <= stepBytes || (binaryFieldCount(schema, bytes, stepFields) ?? bytes.length) <= stepFields)
    return fromBinary(schema, bytes);
  const message = create(schema);
  yield;
  yield* merge(reflect(schema, message), bytes);
  return message;
}

function* merge(target: ReflectMessage, bytes: Uint8Array): Steps<void> {
  const { desc: schema, message } = target;
  const end = bytes.length;
  let start = 0;
  const mergeUpTo = (at: number) => {
    const run = bytes.subarray(start, at);
    start = at;
    mergeFromBinary(schema, message, run);
    return fieldBytes * (binaryFieldCount(schema, run, run.length) ?? run.length);
  };
  for (let at = 0; at < end;) {
    const tagEnd = varintEnd(bytes, at, end);
    const tag = tagEnd < 0 ? -1 : varint32(bytes, at, tagEnd);
    const next = tag < 0 ? -1 : skipValue(bytes, tagEnd, end, tag & 7);
    // The library says what is wrong.
    if (next < 0 || next > end) break;
    const isLarge = next - at > stepBytes && (tag & 7) === WireType.LengthDelimited;
    const field = isLarge ? fieldsByNumber(schema).get(tag >>> 3) : undefined;
    if (field?.message !== undefined && field.fieldKind !== "map") {
      yield mergeUpTo(at);
      const inner = field.fieldKind === "list" ? reflect(field.message) : target.get(field);
      yield* merge(inner, bytes.subarray(varintEnd(bytes, tagEnd, end), next));
      if (field.fieldKind === "list") target.get(field).add(inner);
      else target.set(field, inner);
      start = next;
    } else if (next - start >= stepBytes) yield mergeUpTo(next);
    at = next;
  }
  yield mergeUpTo(end);
}
