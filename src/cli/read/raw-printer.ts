/**
 * Records as their values, with nothing between them.
 * @module
 */
import { eachRecord, recordValue } from "../../base/records.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { loneValueStart } from "./line-printer.ts";
import { OutputBuffer } from "./output-buffer.ts";
import type { RecordPrinter } from "./record-printer.ts";

export class RawPrinter implements RecordPrinter {
  readonly #out = new OutputBuffer();

  get byteLength(): number {
    return this.#out.byteLength;
  }

  add({ payload }: Batch, skip: number, take: number): void {
    this.#out.stage(payload);
    let position = 0;
    eachRecord(payload, (start, end) => {
      if (position >= skip && position < skip + take) this.#addRecord(payload, start, end);
      position++;
    });
  }

  takeAll(): Uint8Array[] {
    return this.#out.takeAll();
  }

  #addRecord(payload: Uint8Array, start: number, end: number): void {
    const valueStart = loneValueStart(payload, start, end);
    if (valueStart >= 0) this.#out.add(payload, valueStart, end);
    else {
      const value = recordValue(payload, start, end);
      this.#out.add(value, 0, value.length);
    }
  }
}
