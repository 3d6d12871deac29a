/**
 * Byte arrays, and little-endian numbers in them. A u64 is a number below 2^53, stored as two 32-bit halves.
 * @module
 */

/**
 * A new array of up to this size has no `ArrayBuffer`. Its first view makes the runtime allocate one, which costs four
 * times as much as a copy, and lengthens the next garbage collection.
 */
const copiedMaxBytes = "Bun" in globalThis ? 1000 : 64;

export function putU16(into: Uint8Array, at: number, value: number): void {
  into[at] = value;
  into[at + 1] = value >>> 8;
}

export function putU32(into: Uint8Array, at: number, value: number): void {
  into[at] = value;
  into[at + 1] = value >>> 8;
  into[at + 2] = value >>> 16;
  into[at + 3] = value >>> 24;
}

/** @param value An integer from 0 to 2^53 - 1. */
export function putU64(into: Uint8Array, at: number, value: number): void {
  putU32(into, at, value >>> 0);
  putU32(into, at + 4, Math.floor(value / 0x1_0000_0000));
}

/** A view for reading numbers. Unlike the `read` functions below, it throws when reading past the end. */
export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** Reads a u64. A value of 2^53 or more is rounded, but never to less than 2^53, so callers can reject it. */
export function getU64(view: DataView, at: number): number {
  return view.getUint32(at, true) + view.getUint32(at + 4, true) * 0x1_0000_0000;
}

/** The caller checks the bounds. */
export function readU16(bytes: Uint8Array, at: number): number {
  return (bytes[at] ?? 0) | ((bytes[at + 1] ?? 0) << 8);
}

/** The caller checks the bounds. On hot paths this is cheaper than creating a view. */
export function readU32(bytes: Uint8Array, at: number): number {
  const low = (bytes[at] ?? 0) | ((bytes[at + 1] ?? 0) << 8);
  return (low | ((bytes[at + 2] ?? 0) << 16) | ((bytes[at + 3] ?? 0) << 24)) >>> 0;
}

/** Like `getU64`, but the caller checks the bounds. */
export function readU64(bytes: Uint8Array, at: number): number {
  return readU32(bytes, at) + readU32(bytes, at + 4) * 0x1_0000_0000;
}

/**
 * Returns a plain `Uint8Array` view. Sockets and decompressors return a `Buffer`, whose `slice` is a view instead of a
 * copy. Changing that "copy" would change the original, and keeping it would retain the whole underlying buffer.
 */
export function plainBytes({ buffer, byteOffset, byteLength }: Uint8Array): Uint8Array {
  return new Uint8Array(buffer, byteOffset, byteLength);
}

/** Like `plainBytes`, but returns a copy if that is cheaper. */
export function plainOrCopied(bytes: Uint8Array): Uint8Array {
  return bytes.length <= copiedMaxBytes ? new Uint8Array(bytes) : plainBytes(bytes);
}

/** A view or a copy of a range, whichever is cheaper. Neither array may be changed afterwards. */
export function bytesBetween(bytes: Uint8Array, start: number, end = bytes.length): Uint8Array {
  if (start === 0 && end === bytes.length) return bytes;
  return bytes.length <= copiedMaxBytes ? bytes.slice(start, end) : bytes.subarray(start, end);
}

export function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false;
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false;
  return true;
}

/**
 * Concatenates arrays.
 * @param memory If given, the result is written here instead of into a new allocation. It must be large enough.
 */
export function joinBytes(parts: readonly Uint8Array[], memory?: ArrayBuffer): Uint8Array<ArrayBuffer> {
  const bytes = byteLengthOf(parts);
  const all = memory === undefined ? new Uint8Array(bytes) : new Uint8Array(memory, 0, bytes);
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
  }
  return all;
}

export function byteLengthOf(parts: readonly Uint8Array[]): number {
  return parts.reduce((sum, { length }) => sum + length, 0);
}

export function allZero(bytes: Uint8Array): boolean {
  for (let i = 0; i < bytes.length; i++) if (bytes[i] !== 0) return false;
  return true;
}

/** The next multiple of `unit` at or above `value`. */
export function roundUp(value: number, unit: number): number {
  return Math.ceil(value / unit) * unit;
}
