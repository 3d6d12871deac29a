/**
 * Prints records as JSON, one per line. `tailrace tail` puts the member `stream` first.
 * @module
 */
import { sliceRecords } from "../../model/records.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { type JsonStyle, jsonMembers } from "../../wire/record-json.ts";
import { isoOf } from "../common/iso-of.ts";
import { unescapedControls } from "../common/one-line.ts";
import { RecordPrinter } from "./record-printer.ts";

const style: JsonStyle = { values: "text", quotesOffset: false, formatTime: isoOf, escapes: unescapedControls };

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
  const run = {
    payload: sliceRecords(batch.payload, skip, take),
    firstOffset: toPosition(batch.startOffset, "start_offset") + skip,
    appendTime: batch.appendTime,
  };
  const head = stream === undefined ? "" : `"stream":${JSON.stringify(stream)},`;
  let lines = "";
  for (const members of jsonMembers(run, style)) lines += `{${head}${members}}\n`;
  return lines;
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
