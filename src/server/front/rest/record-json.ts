/**
 * A record as one line of JSON, for REST reads and Server-Sent Events:
 *
 *     {"offset":"7","time":"2026-01-31T12:00:00Z","key":"a","value":"hello","headers":[{"name":"b","value":"c"}]}
 * @module
 */
import { sliceRecords } from "../../../model/records.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { jsonMembers, restStyle, type ValueForm } from "../../../wire/record-json.ts";
import { fromMicros } from "../../../wire/timestamp.ts";

/** Yields the members of each record's JSON object, without the braces. Decodes records lazily. */
export function recordMembers({ batch, skip, take }: BatchSlice, values: ValueForm): Generator<string> {
  const run = {
    payload: sliceRecords(batch.payload, skip, take),
    firstOffset: batch.baseOffset + skip,
    appendTime: fromMicros(batch.appendTimeMicros),
  };
  return jsonMembers(run, restStyle(values));
}
