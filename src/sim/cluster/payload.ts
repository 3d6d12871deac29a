/**
 * The payloads that simulated clients append. Each carries a value that identifies its append.
 * @module
 */
import { eachRecord, recordValue } from "../../model/records.ts";
import { RecordsWriter } from "../../model/records-writer.ts";

/** A payload of `count` records. The first one contains the value. */
export function payloadOf(value: string, count: number): Uint8Array {
  const writer = new RecordsWriter();
  writer.add(new TextEncoder().encode(value));
  for (let i = 1; i < count; i++) writer.add(new Uint8Array(0));
  return writer.take();
}

/** The value in a batch's payload. */
export function valueIn(payload: Uint8Array): string {
  let value = "";
  let isFirst = true;
  eachRecord(payload, (start, end) => {
    if (isFirst) value = new TextDecoder().decode(recordValue(payload, start, end));
    isFirst = false;
  });
  return value;
}
