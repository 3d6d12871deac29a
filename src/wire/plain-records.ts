/**
 * Converts records from protobuf's JSON to a payload, faster than the library does. Anything unusual is left to the library.
 * @module
 */
import { fromJson, toBinary } from "@bufbuild/protobuf";
import { base64Decode } from "@bufbuild/protobuf/wire";
import { TimestampSchema } from "@bufbuild/protobuf/wkt";
import { parseIsoTime } from "../base/iso-time.ts";
import { headerNameTag, headersTag, headerValueTag, keyTag, recordsTag, timeTag, valueTag } from "../model/records.ts";
import { FieldWriter } from "./write-fields.ts";

type Members = { readonly [name in "key" | "headers" | "value" | "time" | "name"]?: unknown };

/**
 * Undefined unless all records are valid, and have no escapes or nulls.
 * @param json The elements of a list, without its brackets.
 */
export function plainRecords(json: string): Uint8Array | undefined {
  if (json.includes("\\")) return undefined;
  const writer = new FieldWriter();
  /** The quotes of the members that were converted. Any other quote belongs to an unknown or repeated member. */
  let quotes = 0;
  const text = (value: unknown): string => {
    if (typeof value !== "string") throw new TypeError("not a string");
    quotes += 4;
    return value;
  };
  const unlessEmpty = (tag: number, bytes: Uint8Array) => bytes.length > 0 && writer.bytes(tag, bytes);
  try {
    for (const { key, headers, value, time } of objectsIn(JSON.parse(`[${json}]`))) {
      const record = writer.begin(recordsTag);
      if (key !== undefined) writer.bytes(keyTag, base64Decode(text(key)));
      if (headers !== undefined) {
        quotes += 2;
        for (const { name, value } of objectsIn(headers)) {
          const header = writer.begin(headersTag);
          unlessEmpty(headerNameTag, Buffer.from(text(name)));
          if (value !== undefined) unlessEmpty(headerValueTag, base64Decode(text(value)));
          writer.end(header);
        }
      }
      if (value !== undefined) unlessEmpty(valueTag, base64Decode(text(value)));
      if (time !== undefined) {
        const written = text(time);
        if (parseIsoTime(written)?.fault !== undefined) return undefined;
        writer.bytes(timeTag, toBinary(TimestampSchema, fromJson(TimestampSchema, written)));
      }
      writer.end(record);
    }
  } catch {
    return undefined;
  }
  for (let at = json.indexOf('"'); at >= 0; at = json.indexOf('"', at + 1)) quotes--;
  return quotes === 0 ? writer.finish() : undefined;
}

function objectsIn(list: unknown): Members[] {
  if (Array.isArray(list) && list.every((item) => item?.constructor === Object)) return list;
  throw new TypeError("not a list of objects");
}
