/**
 * Converts offsets, indexes and ids, which are uint64 on the wire and numbers below 2^53 in the code.
 * @module
 */
import { invalidField } from "../model/errors.ts";

/** JSON parsers round larger numbers, so positions from this value on are rejected. */
export const positionLimit = 2 ** 53;

/** @throws {TailraceError} `invalid_field`, naming `field`, if the value is 2^53 or more. */
export function toPosition(value: bigint, field: string): number {
  if (value < 0n || value >= BigInt(positionLimit)) {
    throw invalidField(field, `${value} is not below 2^53`, "Use a whole number from 0 to 2^53 - 1");
  }
  return Number(value);
}

/** Like `toPosition`, for a field that may be absent. */
export function optionalPosition(value: bigint | undefined, field: string): number | undefined {
  return value === undefined ? undefined : toPosition(value, field);
}

export function fromPosition(value: number): bigint {
  return BigInt(value);
}
