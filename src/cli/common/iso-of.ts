import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { toMicros } from "../../wire/timestamp.ts";

/** ISO 8601 in UTC, with microseconds unless the time is a whole number of milliseconds. */
export function isoOf(time: Timestamp): string {
  const micros = toMicros(time, "time");
  const iso = new Date(Math.floor(micros / 1000)).toISOString();
  const rest = micros - Math.floor(micros / 1000) * 1000;
  return rest === 0 ? iso : `${iso.slice(0, -1)}${String(rest).padStart(3, "0")}Z`;
}

/** For tables and messages: ISO 8601 in UTC, in whole seconds. A missing time is a dash. */
export function shortTime(time: Timestamp | Date | undefined): string {
  if (time === undefined) return "-";
  return (time instanceof Date ? time.toISOString() : isoOf(time)).replace(/\.\d+Z$/, "Z");
}
