import { cutRecords } from "../../base/records.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";

/** Turns records into output, and keeps it in memory until it is taken. */
export interface RecordPrinter {
  /** Skips `skip` records of the batch, and prints the next `take`. May overwrite those records in the payload. */
  add(batch: Batch, skip: number, take: number): void;
  /** Buffered bytes. */
  readonly byteLength: number;
  /** Whether the last line has no newline yet. No other state carries over from one record to the next. */
  readonly owesNewline?: boolean;
  /** The output so far, in order. The caller owns the pieces. */
  takeAll(): Uint8Array[];
}

/** Skips `skip` records of the batch, and returns the bytes of the next `take`. */
export function recordsToPrint({ payload, recordCount }: Batch, skip: number, take: number): Uint8Array {
  return take === recordCount ? payload : cutRecords(payload, skip, take);
}
