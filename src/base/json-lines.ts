/**
 * Skips the blank lines and byte order marks in a file with one JSON value per line.
 * @module
 */
import { byteOrderMark, isJsonSpace } from "./json-field.ts";

/** Where the value of the line `bytes[start, end)` begins: after a byte order mark, or at `end` if the line is blank. */
export function jsonLineStart(bytes: Uint8Array, start: number, end: number): number {
  let at = start;
  while (at < end && bytes[at] === byteOrderMark[at - start]) at++;
  const valueStart = at - start === byteOrderMark.length ? at : start;
  for (at = valueStart; at < end; at++) if (!isJsonSpace(bytes[at])) return valueStart;
  return end;
}
