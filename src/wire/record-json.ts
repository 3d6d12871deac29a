/**
 * A record as JSON, for REST, Server-Sent Events, push and the command line. The members, in this order:
 * - `offset`
 * - `time`: the record's timestamp, or the append time if it has none.
 * - `appendTime`: only if the record has a timestamp.
 * - `key`: only if the record has one.
 * - `value`
 * - `headers`: a list of `{ name, value }`; left out when there are none.
 *
 * No data is lost: bytes that can't be shown in the requested form get another member name, such as `valueBase64`.
 * @module
 */
import { isUtf8 } from "node:buffer";
import { toJson } from "@bufbuild/protobuf";
import { type Timestamp, TimestampSchema } from "@bufbuild/protobuf/wkt";
import { isJson } from "../base/json-syntax.ts";
import { onlyValue, recordAt } from "../model/records.ts";
import { type DecodedRecord, decodeRecord } from "./decode-record.ts";

/**
 * How JSON shows the value of a record. Keys and headers are shown as Base64 in the form `base64`, and as text in the
 * other forms.
 */
export type ValueForm = "text" | "json" | "base64";

export interface JsonStyle {
  readonly values: ValueForm;
  /** Whether the offset is a string, as the 64-bit integers of protobuf's JSON are. */
  readonly quotesOffset: boolean;
  readonly formatTime: (time: Timestamp) => string;
  /** Matches the characters to escape besides those that JSON requires. Must have the flag `g`. */
  readonly escapes: RegExp;
  /** Whether long text is shown as Base64 if escapes would more than double its size. */
  readonly isCompact?: boolean;
}

/** Consecutive records of one batch. */
export interface RecordRun {
  /** A serialized `Records`. */
  readonly payload: Uint8Array;
  readonly firstOffset: number;
  readonly appendTime: Timestamp | undefined;
}

/** JSON allows these characters in strings, but they are escaped because Python treats them as line breaks. */
const otherLineBreaks = /[\u0085\u2028\u2029]/g;

/** Shorter text stays text in a compact style, so that a reader of `value` isn't surprised by a few control characters. */
const compactMinBytes = 64;

/** The style of REST and push, which follows protobuf's JSON. */
export function restStyle(values: ValueForm): JsonStyle {
  const formatTime = (time: Timestamp) => String(toJson(TimestampSchema, time));
  return { values, quotesOffset: true, formatTime, escapes: otherLineBreaks };
}

/** Yields the members of each record's JSON object, without the braces. Decodes records lazily. */
export function* jsonMembers(run: RecordRun, style: JsonStyle): Generator<string> {
  const { payload, firstOffset } = run;
  const appendTime = run.appendTime === undefined ? "" : style.formatTime(run.appendTime);
  for (let at = 0, offset = firstOffset; at < payload.length; offset++) {
    const { start, end } = recordAt(payload, at);
    yield jsonMembersOfRecord({ payload, start, end }, offset, appendTime, style);
    at = end;
  }
}

/**
 * The members of one record's JSON object, without the braces.
 * @param appendTime A result of `style.formatTime`, which the records of a batch can share.
 */
export function jsonMembersOfRecord(
  { payload, start, end }: { readonly payload: Uint8Array; readonly start: number; readonly end: number },
  offset: number,
  appendTime: string,
  style: JsonStyle,
): string {
  const value = onlyValue(payload, start, end);
  const rest =
    value === undefined
      ? allMembers(decodeRecord(payload, start, end), appendTime, style)
      : `"time":"${appendTime}",${member("value", value, style.values, style)}`;
  const quote = style.quotesOffset ? '"' : "";
  return `"offset":${quote}${offset}${quote},${withEscapes(rest, style.escapes)}`;
}

function allMembers({ key, value, headers, time }: DecodedRecord, appendTime: string, style: JsonStyle): string {
  const form = style.values;
  const otherForm = form === "json" ? "text" : form;
  const members =
    time === undefined
      ? [`"time":"${appendTime}"`]
      : [`"time":"${style.formatTime(time)}"`, `"appendTime":"${appendTime}"`];
  if (key !== undefined) members.push(member("key", key, otherForm, style));
  members.push(member("value", value, form, style));
  const objects = headers.map(
    (one) => `{"name":${JSON.stringify(one.name)},${member("value", one.value, otherForm, style)}}`,
  );
  if (objects.length > 0) members.push(`"headers":[${objects.join(",")}]`);
  return members.join(",");
}

function member(name: string, bytes: Uint8Array, form: ValueForm, { isCompact }: JsonStyle): string {
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  if (form === "base64") return `"${name}":"${buffer.toString("base64")}"`;
  if (!isUtf8(buffer)) return `"${name}Base64":"${buffer.toString("base64")}"`;
  const text = buffer.toString();
  if (form === "text") {
    const quoted = JSON.stringify(text);
    const addedBytes = quoted.length - text.length - '""'.length;
    const isBloated = isCompact && bytes.length >= compactMinBytes && addedBytes > bytes.length;
    return isBloated ? `"${name}Base64":"${buffer.toString("base64")}"` : `"${name}":${quoted}`;
  }
  if (!isJson(bytes)) return `"${name}Text":${JSON.stringify(text)}`;
  // Embed the original text, so that no number is rounded. Line breaks occur only between tokens, so spaces can
  // replace them.
  return `"${name}":${text.replace(/[\r\n]/g, " ")}`;
}

/** One replacement for each distinct character, because a callback for each occurrence is slow. */
function withEscapes(text: string, escapes: RegExp): string {
  const at = text.search(escapes);
  if (at < 0) return text;
  const escaped = `\\u${text.charCodeAt(at).toString(16).padStart(4, "0")}`;
  return withEscapes(text.replaceAll(text.charAt(at), escaped), escapes);
}
