/** Converts a position in a response. @throws {RangeError} No node sends such a value. */
export function toPosition(value: bigint, field: string): number {
  if (value > Number.MAX_SAFE_INTEGER) throw new RangeError(`Invalid ${field}: ${value} is not below 2^53`);
  return Number(value);
}
