/**
 * Protobuf's variable-length integers, read and written in place. Lengths and tags may have at most 5 bytes, as in the
 * strictest protobuf libraries. Non-minimal encodings within that size are allowed.
 * @module
 */

/** The end of the varint that starts at `at`; -1 if it is truncated by `end`, or has more than 10 bytes or 64 bits. */
export function varintEnd(bytes: Uint8Array, at: number, end: number): number {
  const last = Math.min(end, at + 10);
  for (let position = at; position < last; position++) {
    const byte = bytes[position] ?? 0x80;
    if (byte >= 0x80) continue;
    return position === at + 9 && byte > 1 ? -1 : position + 1;
  }
  return -1;
}

/**
 * Decodes the varint in `bytes[at, end)`, where `end` comes from `varintEnd`. Returns -1 if the value is 2^32 or more,
 * or takes more than 5 bytes.
 */
export function varint32(bytes: Uint8Array, at: number, end: number): number {
  if (end - at > 5) return -1;
  let value = 0;
  let scale = 1;
  for (let position = at; position < end; position++) {
    value += ((bytes[position] ?? 0) & 0x7f) * scale;
    scale *= 128;
  }
  return value < 2 ** 32 ? value : -1;
}

/** The value of a varint in `bytes[at, end)` as a signed 64-bit integer; beyond 2^53 it is rounded. */
export function varintSigned64(bytes: Uint8Array, at: number, end: number): number {
  let low = 0;
  let high = 0;
  for (let position = at; position < end; position++) {
    const bits = (bytes[position] ?? 0) & 0x7f;
    const shift = 7 * (position - at);
    if (shift < 28) low += bits * 2 ** shift;
    else if (shift === 28) {
      low += (bits & 0x0f) * 2 ** 28;
      high |= bits >> 4;
    } else high |= bits << (shift - 32);
  }
  return high * 2 ** 32 + low;
}

/** The encoded size of `value`, an integer from 0 to 2^53 - 1. */
export function varintBytes(value: number): number {
  if (value < 128) return 1;
  let count = 1;
  for (let rest = value; rest >= 128; rest = Math.floor(rest / 128)) count++;
  return count;
}

/** Writes `value`, an integer from 0 to 2^53 - 1, and returns the position after it. The caller checks the bounds. */
export function writeVarint(value: number, into: Uint8Array, at: number): number {
  let rest = value;
  let position = at;
  while (rest >= 128) {
    into[position++] = (rest & 0x7f) | 0x80;
    rest = Math.floor(rest / 128);
  }
  into[position++] = rest;
  return position;
}
