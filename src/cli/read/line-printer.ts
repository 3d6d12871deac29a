/**
 * Prints records as lines: each value is followed by a newline. If the appended line had no trailing newline, none is
 * printed, so a file is read back exactly as it was appended.
 * @module
 */
import { recordAt, recordHeader, recordValue } from "../../model/records.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { newlineHeaderName, restHeaderName } from "../append/line-batcher.ts";
import { printPlainValues } from "./plain-values.ts";
import { RecordPrinter, recordsToPrint } from "./record-printer.ts";

const newline = 0x0a;
const headerName = new TextEncoder().encode(newlineHeaderName);
const restName = new TextEncoder().encode(restHeaderName);
const none = Buffer.from("none");

export class LinePrinter extends RecordPrinter {
  override add(batch: Batch, skip: number, take: number): void {
    const records = recordsToPrint(batch, skip, take);
    for (let at = 0; at < records.length;) {
      if (!this.owesNewline) at = printPlainValues(records, at, true, this.out);
      if (at === records.length) break;
      const { start, end } = recordAt(records, at);
      this.#addRecord(records, start, end);
      at = end;
    }
  }

  #addRecord(payload: Uint8Array, start: number, end: number): void {
    if (this.owesNewline && recordHeader(payload, start, end, restName) === undefined) this.out.addByte(newline);
    this.out.add(recordValue(payload, start, end));
    const header = recordHeader(payload, start, end, headerName);
    this.owesNewline = header !== undefined && none.equals(header);
    if (!this.owesNewline) this.out.addByte(newline);
  }
}
