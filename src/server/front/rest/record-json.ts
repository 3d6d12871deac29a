/**
 * A record as one line of JSON, for REST reads and Server-Sent Events:
 *
 *     {"offset":"7","time":"2026-01-31T12:00:00Z","key":"a","value":"hello","headers":[{"name":"b","value":"c"}]}
 *
 * No data is lost: a value that can't be shown in the requested form gets another field name, such as `valueBase64`.
 * @module
 */
import { isUtf8 } from "node:buffer";
import { fromBinary, toJsonString } from "@bufbuild/protobuf";
import { TimestampSchema } from "@bufbuild/protobuf/wkt";
import { eachRecord, onlyValue, sliceRecords } from "../../../base/records.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { type Record, RecordSchema } from "../../../wire/gen/tailrace/v1/record_pb.ts";
import { fromMicros } from "../../../wire/timestamp.ts";

/**
 * How JSON shows the value of a record. Keys and headers are shown as Base64 in the form `base64`, and as text in the
 * other forms.
 */
export type ValueForm = "text" | "json" | "base64";

/** JSON allows these characters in strings, but they are escaped because Python treats them as line breaks. */
const otherLineBreaks = /[\u0085\u2028\u2029]/g;

/** Yields the members of each record's JSON object, without the braces. Decodes records lazily. */
export function* recordMembers({ batch, skip, take }: BatchSlice, form: ValueForm): Generator<string> {
  const payload = sliceRecords(batch.payload, skip, take);
  const bounds: number[] = [];
  eachRecord(payload, (start, end) => bounds.push(start, end));
  const appendTime = toJsonString(TimestampSchema, fromMicros(batch.appendTimeMicros));
  for (let at = 0; at < take; at++) {
    const start = bounds[2 * at] ?? 0;
    const end = bounds[2 * at + 1] ?? 0;
    const value = onlyValue(payload, start, end);
    const rest =
      value === undefined
        ? allMembers(fromBinary(RecordSchema, payload.subarray(start, end)), appendTime, form)
        : `"time":${appendTime},${member("value", value, form)}`;
    yield `"offset":"${batch.baseOffset + skip + at}",${rest.replace(otherLineBreaks, escaped)}`;
  }
}

function allMembers({ key, value, headers, time }: Record, appendTime: string, form: ValueForm): string {
  const otherForm = form === "json" ? "text" : form;
  const members =
    time === undefined
      ? [`"time":${appendTime}`]
      : [`"time":${toJsonString(TimestampSchema, time)}`, `"appendTime":${appendTime}`];
  if (key !== undefined) members.push(member("key", key, otherForm));
  members.push(member("value", value, form));
  const objects = headers.map((one) => `{"name":${JSON.stringify(one.name)},${member("value", one.value, otherForm)}}`);
  if (objects.length > 0) members.push(`"headers":[${objects.join(",")}]`);
  return members.join(",");
}

function member(name: string, bytes: Uint8Array, form: ValueForm): string {
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  if (form === "base64") return `"${name}":"${buffer.toString("base64")}"`;
  if (!isUtf8(buffer)) return `"${name}Base64":"${buffer.toString("base64")}"`;
  const text = buffer.toString();
  if (form === "text") return `"${name}":${JSON.stringify(text)}`;
  if (!isJson(text)) return `"${name}Text":${JSON.stringify(text)}`;
  // Embed the original text, so that no number is rounded. Line breaks occur only between tokens, so spaces can
  // replace them.
  return `"${name}":${text.replace(/[\r\n]/g, " ")}`;
}

function escaped(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
