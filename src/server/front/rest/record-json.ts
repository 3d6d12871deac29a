/**
 * A record as one line of JSON, for REST reads and Server-Sent Events:
 *
 *     {"offset":"7","time":"2026-01-31T12:00:00Z","key":"a","value":"hello","headers":[{"name":"b","value":"c"}]}
 * @module
 */
import { toJson } from "@bufbuild/protobuf";
import { type Timestamp, TimestampSchema } from "@bufbuild/protobuf/wkt";
import { sliceRecords } from "../../../model/records.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { jsonMembers, type ValueForm } from "../../../wire/record-json.ts";
import { fromMicros } from "../../../wire/timestamp.ts";

/** JSON allows these characters in strings, but they are escaped because Python treats them as line breaks. */
const otherLineBreaks = /[\u0085\u2028\u2029]/g;

/** Yields the members of each record's JSON object, without the braces. Decodes records lazily. */
export function recordMembers({ batch, skip, take }: BatchSlice, values: ValueForm): Generator<string> {
  const run = {
    payload: sliceRecords(batch.payload, skip, take),
    firstOffset: batch.baseOffset + skip,
    appendTime: fromMicros(batch.appendTimeMicros),
  };
  return jsonMembers(run, { values, quotesOffset: true, formatTime, escapes: otherLineBreaks });
}

function formatTime(time: Timestamp): string {
  return String(toJson(TimestampSchema, time));
}
