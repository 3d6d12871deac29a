import { fromBinary } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { recordsOf } from "../../client/read/reader.ts";
import { eachRecord, sliceRecords } from "../../model/records.ts";
import { type Batch, type Record, RecordSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";

/** A stored record. It is decoded on first use, because a fast tail shows few of the records that it receives. */
export class StreamRecord {
  readonly offset: number;
  readonly appendTime: Timestamp | undefined;
  /** A serialized `Record`. */
  readonly bytes: Uint8Array;
  #fields: Record | undefined;

  constructor(offset: number, appendTime: Timestamp | undefined, bytes: Uint8Array) {
    this.offset = offset;
    this.appendTime = appendTime;
    this.bytes = bytes;
  }

  get fields(): Record {
    this.#fields ??= fromBinary(RecordSchema, this.bytes);
    return this.#fields;
  }

  /** A copy that doesn't keep the whole response in memory. */
  detached(): StreamRecord {
    return new StreamRecord(this.offset, this.appendTime, this.bytes.slice());
  }
}

/** The requested records of batches in `Form.PAYLOAD`, as views of the payloads. */
export function recordsIn(batches: readonly Batch[]): StreamRecord[] {
  const records: StreamRecord[] = [];
  for (const batch of batches) {
    const payload = sliceRecords(batch.payload, batch.skip, recordsOf(batch));
    let offset = Number(batch.startOffset) + batch.skip;
    eachRecord(payload, (start, end) => {
      records.push(new StreamRecord(offset++, batch.appendTime, payload.subarray(start, end)));
    });
  }
  return records;
}

/** ISO 8601 in UTC, with as many digits as the time has: 3, 6 or 9. */
export function exactTime({ seconds, nanos }: Timestamp): string {
  const fraction = String(nanos)
    .padStart(9, "0")
    .replace(/(000){1,2}$/, "");
  return new Date(Number(seconds) * 1_000).toISOString().replace(/000Z$/, `${fraction}Z`);
}
