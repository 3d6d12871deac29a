/**
 * Validates the arguments that applications pass to the client. Otherwise a value that can't be serialized would look
 * like a lost connection, and be retried for a minute.
 * @module
 */

import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { type GivenCloseReason, givenCloseReasons } from "../../model/close-reason.ts";
import { fromMicros } from "../../wire/timestamp.ts";

/** @throws {RangeError} The argument is not an integer from `min` to `max`. */
export function checkWhole(value: number, name: string, { min = 0, max = Number.MAX_SAFE_INTEGER } = {}): void {
  if (Number.isInteger(value) && value >= min && value <= max) return;
  const type = typeof value === "number" ? "" : `, of type ${typeof value}`;
  throw new RangeError(
    `${name} is ${value}${type}: it must be a whole number, ${min} ${max === Number.MAX_SAFE_INTEGER ? "or more" : `to ${max}`}`,
  );
}

/** @throws {RangeError} The argument is not a valid `Date`. */
export function timestampOf(time: Date, name: string): Timestamp {
  if (Number.isFinite(time?.getTime?.())) return fromMicros(time.getTime() * 1_000);
  throw new RangeError(`${name} is ${time}: it must be a valid Date`);
}

/** A reason that got lost would make the stream look complete. @throws {TypeError} */
export function checkCloseReason(close: boolean | undefined, reason: GivenCloseReason | undefined): void {
  if (reason === undefined || (close && givenCloseReasons.includes(reason))) return;
  throw new TypeError(`closeReason is "${reason}": give "done", "stopped" or "failed", with close`);
}
