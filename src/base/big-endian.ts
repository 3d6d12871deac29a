/**
 * Big-endian numbers in byte arrays, for network protocols.
 * @module
 */

export function readUint32(from: Uint8Array, at: number): number {
  const value =
    ((from[at] ?? 0) << 24) | ((from[at + 1] ?? 0) << 16) | ((from[at + 2] ?? 0) << 8) | (from[at + 3] ?? 0);
  return value >>> 0;
}

/** Returns the position after the number. */
export function writeUint32(into: Uint8Array, at: number, value: number): number {
  into[at] = value >>> 24;
  into[at + 1] = value >>> 16;
  into[at + 2] = value >>> 8;
  into[at + 3] = value;
  return at + 4;
}
