/**
 * The record header `tailrace-due`, which holds a record back from groups and subscriptions until a time (RFC 3339).
 * @module
 */
import { parseIsoTime } from "../base/iso-time.ts";
import type { Steps } from "../base/steps.ts";
import { invalidField, type TailraceError } from "./errors.ts";
import { dueHeader, eachRecordInSteps, firstHeader, recordHeader } from "./records.ts";
import type { StreamSettings } from "./stream-settings.ts";

const dueHeaderBytes = new TextEncoder().encode(dueHeader);
const decoder = new TextDecoder();
/** No valid time is longer. */
const dueMaxBytes = 64;

/**
 * The due time of the record in `payload[start, end)`, in milliseconds since 1970. 0 if it has none. A malformed header
 * counts as none, because releases without due times accepted any value.
 */
export function dueMsOf(payload: Uint8Array, start: number, end: number): number {
  const value = recordHeader(payload, start, end, dueHeaderBytes);
  const parsed = value === undefined ? 0 : parseDue(value);
  return typeof parsed === "number" ? parsed : 0;
}

/** Whether a payload has due times. It needn't be checked. False if the first one is malformed, which fails the append. */
export function hasDueTimes(payload: Uint8Array): boolean {
  const value = firstHeader(payload, dueHeaderBytes);
  return value !== undefined && typeof parseDue(value) === "number";
}

/**
 * The latest due time in a checked payload. 0 if it has none.
 * @throws {TailraceError} `invalid_field`: a due time is malformed.
 */
export function* latestDueMs(payload: Uint8Array, field: string): Steps<number> {
  if (firstHeader(payload, dueHeaderBytes) === undefined) return 0;
  let latestMs = 0;
  let index = 0;
  yield* eachRecordInSteps(payload, (start, end) => {
    const value = recordHeader(payload, start, end, dueHeaderBytes);
    const parsed = value === undefined ? 0 : parseDue(value);
    if (typeof parsed === "string") {
      const why = `the header ${dueHeader} of record ${index} ${parsed}`;
      throw invalidField(field, why, "Use RFC 3339, such as 2030-05-01T12:00:00Z or 2030-05-01T14:00:00+02:00");
    }
    latestMs = Math.max(latestMs, parsed);
    index++;
  });
  return latestMs;
}

/** The latest due time of an append, and the time of the append. */
export interface AppendedDue {
  readonly latestMs: number;
  readonly nowMicros: number;
  /** The fixed end of the stream's lifetime, which a quota may set. Default: the setting `expiresAt`. */
  readonly endMicros?: number | undefined;
}

/** The error for a record that its stream may delete before it is due. Undefined if the stream keeps it long enough. */
export function dueTooLate(
  { latestMs, nowMicros, endMicros }: AppendedDue,
  settings: StreamSettings,
  field: string,
): TailraceError | undefined {
  const { retentionAgeS, idleTtlS } = settings;
  const expiresAt = endMicros || settings.expiresAt;
  const tooLate = (limit: string, hint: string) => {
    const due = `a record is due at ${new Date(latestMs).toISOString()} (${dueHeader})`;
    const whyWithoutView = `${due}, but the stream may delete it before then`;
    return invalidField(field, `${due}, but ${limit}`, `Use an earlier due time, or ${hint}`).withFacts({
      whyWithoutView,
    });
  };
  const delayS = latestMs / 1e3 - nowMicros / 1e6;
  if (retentionAgeS > 0 && delayS > retentionAgeS) {
    return tooLate(`the stream keeps records for only ${retentionAgeS} s`, "raise the stream's retention age");
  }
  if (idleTtlS > 0 && delayS > idleTtlS) {
    return tooLate(`the stream expires after ${idleTtlS} s without use`, "use a stream that lives longer");
  }
  if (expiresAt > 0 && latestMs * 1000 > expiresAt) {
    return tooLate(
      `the stream expires at ${new Date(expiresAt / 1000).toISOString()}`,
      "use a stream that lives longer",
    );
  }
  return undefined;
}

/** Milliseconds since 1970, rounded up and at least 1. A string is a fault, which completes "the header ...". */
export function parseDue(value: Uint8Array): number | string {
  if (value.length > dueMaxBytes) return "is not a time";
  // RFC 3339 allows a leap second, and any number of digits in a fraction.
  const text = decoder.decode(value).replace(/(?<=\.\d{9})\d+/, "");
  const withoutLeap = text.replace(/(?<=\d\d:59):60/, ":59");
  const time = parseIsoTime(withoutLeap);
  if (time === undefined) return "is not a time";
  if (time.fault !== undefined) return time.fault;
  if (!time.hasZone) return "has no time zone";
  return Math.max(Math.ceil(time.micros / 1000) + (withoutLeap === text ? 0 : 1000), 1);
}
