/**
 * A writer sequence is a value that must increase with each append that has one. It is stored as a header of the batch's
 * first record, and counts only if the batch has `BatchFlag.writerSequence`.
 * @module
 */
import { present } from "../base/assert.ts";
import { joinBytes } from "../base/bytes.ts";
import { invalidField } from "./errors.ts";
import { recordAt, recordHeader } from "./records.ts";
import { encodeHeader, RecordsWriter } from "./records-writer.ts";

const maxBytes = 256;
const headerName = "tailrace-sequence";
const headerNameBytes = new TextEncoder().encode(headerName);

/** @throws {TailraceError} `invalid_field` */
export function checkedWriterSequence(sequence: Uint8Array): Uint8Array {
  if (sequence.length > 0 && sequence.length <= maxBytes) return sequence;
  const hint = `Use 1 to ${maxBytes} bytes, such as a number that is padded with zeros`;
  throw invalidField("writer_sequence", `it has ${sequence.length} bytes`, hint);
}

/** Returns a copy of a checked payload, with the sequence as the first header of its first record. */
export function withWriterSequence(payload: Uint8Array, sequence: Uint8Array): Uint8Array {
  const { start, end } = recordAt(payload, 0);
  const fields = joinBytes([encodeHeader(headerName, sequence), payload.subarray(start, end)]);
  const writer = new RecordsWriter(fields.length + 16);
  writer.add(fields, 0, 0, fields);
  return joinBytes([writer.take(), payload.subarray(end)]);
}

/** The sequence of a batch that has the flag. Returns a copy, which retains no read buffer. */
export function writerSequenceOf(payload: Uint8Array): Uint8Array {
  const { start, end } = recordAt(payload, 0);
  const value = recordHeader(payload, start, end, headerNameBytes);
  return new Uint8Array(present(value, "a batch with a writer sequence has its header"));
}

/** Whether `sequence` sorts after `last`, compared bytewise. */
export function isAfter(sequence: Uint8Array, last: Uint8Array): boolean {
  const at = sequence.findIndex((byte, index) => byte !== last[index]);
  return at >= 0 && (sequence[at] ?? 0) > (last[at] ?? -1);
}
