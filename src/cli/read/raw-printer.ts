/**
 * Prints the values of records, with nothing between them.
 * @module
 */
import { recordAt, recordValue } from "../../model/records.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { printPlainValues } from "./plain-values.ts";
import { RecordPrinter, recordsToPrint } from "./record-printer.ts";

export class RawPrinter extends RecordPrinter {
  override add(batch: Batch, skip: number, take: number): void {
    const records = recordsToPrint(batch, skip, take);
    for (let at = 0; at < records.length;) {
      at = printPlainValues(records, at, false, this.out);
      if (at === records.length) break;
      const { start, end } = recordAt(records, at);
      this.out.add(recordValue(records, start, end));
      at = end;
    }
  }
}
