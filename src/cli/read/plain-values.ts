/**
 * The hot path of `tailrace read`: prints records that have only a value, and no key, headers or time. Nearly all
 * records that were appended as lines of text are like that.
 * @module
 */
import { recordsTag } from "../../model/records.ts";
import type { OutputBuffer } from "./output-buffer.ts";

const valueTag = 0x1a;
const newline = 0x0a;

/**
 * Prints the values of the records from `records[start]` onward. Stops at the first record that has a field other than
 * the value, or a size of 16 KiB or more, and returns that record's position. The printed records are overwritten:
 * their values are moved together within `records`, which avoids allocating a view for each value.
 */
export function printPlainValues(records: Uint8Array, start: number, asLines: boolean, out: OutputBuffer): number {
  let printedEnd = start;
  let at = start;
  while (records[at] === recordsTag) {
    const recordStart = shortVarintEnd(records, at + 1);
    const recordEnd = recordStart + shortVarint(records, at + 1);
    if (recordStart < 0 || recordEnd > records.length) break;
    if (recordEnd > recordStart) {
      const valueStart = records[recordStart] === valueTag ? shortVarintEnd(records, recordStart + 1) : -1;
      if (valueStart < 0 || valueStart + shortVarint(records, recordStart + 1) !== recordEnd) break;
      records.copyWithin(printedEnd, valueStart, recordEnd);
      printedEnd += recordEnd - valueStart;
    }
    if (asLines) records[printedEnd++] = newline;
    at = recordEnd;
  }
  if (printedEnd > start) out.add(records.subarray(start, printedEnd));
  return at;
}

/** The end of a varint of one or two bytes; -1 if it is longer. */
function shortVarintEnd(bytes: Uint8Array, at: number): number {
  if ((bytes[at] ?? 0x80) < 0x80) return at + 1;
  return (bytes[at + 1] ?? 0x80) < 0x80 ? at + 2 : -1;
}

function shortVarint(bytes: Uint8Array, at: number): number {
  const first = bytes[at] ?? 0;
  return first < 0x80 ? first : (first & 0x7f) | ((bytes[at + 1] ?? 0) << 7);
}
