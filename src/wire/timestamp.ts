import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { invalidField } from "../model/errors.ts";
import { timeMaxSeconds, timeMinSeconds } from "../model/records.ts";

/** Microseconds since 1970 as a protobuf Timestamp. */
export function fromMicros(micros: number): Timestamp {
  const seconds = Math.floor(micros / 1e6);
  return { $typeName: "google.protobuf.Timestamp", seconds: BigInt(seconds), nanos: (micros - seconds * 1e6) * 1000 };
}

/**
 * A protobuf Timestamp as microseconds since 1970. It rounds up, so that a read by time never returns an earlier batch.
 * @throws {TailraceError} `invalid_field`, naming `field`, if the time is outside protobuf's years 0001 to 9999.
 */
export function toMicros(time: Timestamp, field: string): number {
  const seconds = Number(time.seconds);
  const inRange = seconds >= timeMinSeconds && seconds <= timeMaxSeconds && time.nanos >= 0 && time.nanos < 1e9;
  if (!inRange) throw invalidField(field, "it is not a valid timestamp", "Use a time from year 1 to year 9999");
  return microsOf(time);
}

/** Like `toMicros`, for a time that a node has checked. */
export function microsOf(time: Timestamp): number {
  return Number(time.seconds) * 1e6 + Math.ceil(time.nanos / 1000);
}
