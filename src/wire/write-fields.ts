/**
 * Writes protobuf fields in place, for responses that are serialized by hand. Each function returns the position after
 * the field.
 * @module
 */
import { varintBytes, writeVarint } from "../base/varint.ts";

export const secondsTag = 0x08;
export const nanosTag = 0x10;

/** Writes a one-byte tag and a varint, which is either the field's value or the length of the data that follows. */
export function writeField(tag: number, value: number, into: Uint8Array, at: number): number {
  into[at] = tag;
  return writeVarint(value, into, at + 1);
}

/** Writes a Timestamp. @param micros Must not be negative. Append times never are. */
export function writeTime(tag: number, micros: number, into: Uint8Array, at: number): number {
  const seconds = Math.floor(micros / 1e6);
  const nanos = (micros - seconds * 1e6) * 1000;
  const length = (seconds > 0 ? 1 + varintBytes(seconds) : 0) + (nanos > 0 ? 1 + varintBytes(nanos) : 0);
  let next = writeField(tag, length, into, at);
  if (seconds > 0) next = writeField(secondsTag, seconds, into, next);
  if (nanos > 0) next = writeField(nanosTag, nanos, into, next);
  return next;
}
