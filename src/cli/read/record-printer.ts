import { sliceRecords } from "../../model/records.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { OutputBuffer } from "./output-buffer.ts";

/** Turns records into output, and keeps it in memory until it is taken. */
export abstract class RecordPrinter {
  protected readonly out = new OutputBuffer();
  /**
   * The last line was printed without a newline. If another line follows, the newline is printed before it. No other
   * state carries over from one record to the next.
   */
  owesNewline: boolean;

  /** @param owesNewline The final state of an earlier printer, if this printer continues its output. */
  constructor(owesNewline = false) {
    this.owesNewline = owesNewline;
  }

  /** Skips `skip` records of the batch, and prints the next `take`. May overwrite those records in the payload. */
  abstract add(batch: Batch, skip: number, take: number): void;

  /** Buffered bytes. */
  get byteLength(): number {
    return this.out.byteLength;
  }

  /** The output so far, in order. The caller owns the pieces. */
  takeAll(): Uint8Array[] {
    return this.out.takeAll();
  }
}

/** Skips `skip` records of the batch, and returns the bytes of the next `take`. */
export function recordsToPrint({ payload, recordCount }: Batch, skip: number, take: number): Uint8Array {
  return take === recordCount ? payload : sliceRecords(payload, skip, take);
}
