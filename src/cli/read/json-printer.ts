/**
 * Prints records as JSON, one per line. The members, in this order:
 * - `stream`: only in the output of `tailrace tail`.
 * - `offset`: a number.
 * - `time`: the record's timestamp, or the append time if it has none; ISO 8601, UTC.
 * - `appendTime`: only if the record has a timestamp.
 * - `key`: text, or `keyBase64` when it is not UTF-8; neither when the record has no key.
 * - `value`: text, or `valueBase64` when it is not UTF-8.
 * - `headers`: a list of `{ name, value }` or `{ name, valueBase64 }`; left out when there are none.
 * @module
 */
import { fromBinary } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { type Batch, type Record, RecordsSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { toMicros } from "../../wire/timestamp.ts";
import { terminalSafeJson } from "../one-line.ts";
import { RecordPrinter } from "./record-printer.ts";

export class JsonPrinter extends RecordPrinter {
  override add(batch: Batch, skip: number, take: number): void {
    this.out.add(Buffer.from(jsonLines(batch, skip, take)));
  }
}

/** Formats `take` records of the batch as JSON lines, after skipping the first `skip` records. */
export function jsonLines(
  batch: Pick<Batch, "payload" | "startOffset" | "appendTime">,
  skip: number,
  take: number,
  stream?: string,
): string {
  const firstOffset = toPosition(batch.startOffset, "start_offset") + skip;
  const appended = batch.appendTime === undefined ? "" : isoOf(batch.appendTime);
  const { records } = fromBinary(RecordsSchema, batch.payload);
  const lines = records.slice(skip, skip + take).map((record, position) => {
    const json = jsonOf(record, firstOffset + position, appended);
    return `${JSON.stringify(stream === undefined ? json : { stream, ...json })}\n`;
  });
  return terminalSafeJson(lines.join(""));
}

function jsonOf(record: Record, offset: number, appendTime: string): object {
  const { key, value, headers, time } = record;
  const json = { offset, ...(time ? { time: isoOf(time), appendTime } : { time: appendTime }) };
  if (key !== undefined) Object.assign(json, textOrBase64("key", key));
  Object.assign(json, textOrBase64("value", value));
  if (headers.length === 0) return json;
  return { ...json, headers: headers.map((header) => ({ name: header.name, ...textOrBase64("value", header.value) })) };
}

// Without `ignoreBOM` a byte order mark at the beginning would be lost.
const strictUtf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Returns `{ name: text }`, or `{ nameBase64: base64 }` if the bytes are not UTF-8. */
export function textOrBase64(name: string, bytes: Uint8Array): object {
  try {
    return { [name]: strictUtf8.decode(bytes) };
  } catch {
    return { [`${name}Base64`]: Buffer.from(bytes).toString("base64") };
  }
}

/** ISO 8601 in UTC, with microseconds unless the time is a whole number of milliseconds. */
export function isoOf(time: Timestamp): string {
  const micros = toMicros(time, "time");
  const iso = new Date(Math.floor(micros / 1000)).toISOString();
  const rest = micros - Math.floor(micros / 1000) * 1000;
  return rest === 0 ? iso : `${iso.slice(0, -1)}${String(rest).padStart(3, "0")}Z`;
}
