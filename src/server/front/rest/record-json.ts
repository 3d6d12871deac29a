/**
 * A record as one line of JSON, for REST reads and Server-Sent Events:
 *
 *     {"offset":"7","time":"2026-01-31T12:00:00Z","key":"a","value":"hello","headers":[{"name":"b","value":"c"}]}
 * @module
 */

import type { StepMeter } from "../../../base/steps.ts";
import { recordAt, sliceRecords } from "../../../model/records.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { jsonMembersOfRecord, restStyle, type ValueForm } from "../../../wire/record-json.ts";
import { fromMicros } from "../../../wire/timestamp.ts";

/** Yields the members of each record's JSON object, without the braces, and undefined for a pause. */
export function* recordMembers(
  { batch, skip, take }: BatchSlice,
  values: ValueForm,
  meter: StepMeter,
): Generator<string | undefined> {
  const style = restStyle(values);
  const appendTime = style.formatTime(fromMicros(batch.appendTimeMicros));
  const payload = sliceRecords(batch.payload, skip, take);
  for (let at = 0, offset = batch.baseOffset + skip; at < payload.length; offset++) {
    const { start, end } = recordAt(payload, at);
    if (meter.isDue(end - at)) yield;
    yield jsonMembersOfRecord({ payload, start, end }, offset, appendTime, style);
    at = end;
  }
}
