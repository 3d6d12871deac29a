/**
 * Records as applications read them.
 * @module
 */
import { fromBinary } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { eachRecord, onlyValue, sliceRecords } from "../model/records.ts";
import { type Batch, type Record as RecordMessage, RecordSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import { toMicros } from "../wire/timestamp.ts";
import type { Codec } from "./codec.ts";
import { type ReadPart, recordsOf } from "./reader.ts";

/** A record that was read. */
export interface StoredRecord<Out> {
  readonly value: Out;
  readonly offset: number;
  readonly key: Uint8Array | undefined;
  /** In the writer's order. A name may occur more than once. */
  readonly headers: readonly { readonly name: string; readonly value: Uint8Array }[];
  /** Event time, chosen by the writer. Defaults to the append time. */
  readonly time: Date;
  readonly appendTime: Date;
}

/** Decodes the records of one stream. */
export class RecordReader<Out> {
  readonly #stream: string;
  readonly #codec: Codec<never, Out>;

  constructor(stream: string, codec: Codec<never, Out>) {
    this.#stream = stream;
    this.#codec = codec;
  }

  /**
   * Yields the records of one part of a read, until the signal aborts. Yields promises only if the codec is
   * asynchronous, because awaiting each record would dominate the cost.
   * @param done Called when the caller has finished with a record and asks for the next. Receives the next record's
   *   offset, and the digest of that position.
   */
  *recordsOf(
    { batches, startOffset }: ReadPart,
    signal: AbortSignal,
    done?: (nextOffset: number, digest: Uint8Array) => void,
  ): Generator<StoredRecord<Out> | Promise<StoredRecord<Out>>, void> {
    let offset = startOffset;
    for (const batch of batches) {
      const appendTime = dateOf(batch.appendTime);
      for (const fields of fieldsIn(batch)) {
        // Check the signal before each record, because a part may have thousands of records.
        if (signal.aborted) return;
        yield this.recordOf(fields, offset, appendTime);
        offset += 1;
        done?.(offset, batch.digest);
      }
    }
  }

  recordOf(fields: Fields, offset: number, appendTime: Date): StoredRecord<Out> | Promise<StoredRecord<Out>> {
    let value: Out | Promise<Out>;
    try {
      value = this.#codec.decode(fields.value);
    } catch (error) {
      throw this.#undecodable(offset, error);
    }
    if (!(value instanceof Promise)) return storedRecord(fields, value, offset, appendTime);
    return value.then(
      (decoded) => storedRecord(fields, decoded, offset, appendTime),
      (error) => Promise.reject(this.#undecodable(offset, error)),
    );
  }

  #undecodable(offset: number, cause: unknown): TypeError {
    const why = cause instanceof Error ? cause.message : String(cause);
    return new TypeError(`Cannot decode record ${offset} of stream "${this.#stream}": ${why}`, { cause });
  }
}

type Fields = Pick<RecordMessage, "value" | "key" | "time"> & Pick<StoredRecord<unknown>, "headers">;

const noHeaders = Object.freeze([]);

/** The records in a batch that belong to the requested range. */
function fieldsIn(batch: Batch): Fields[] {
  const payload = sliceRecords(batch.payload, batch.skip, recordsOf(batch));
  const records: Fields[] = [];
  eachRecord(payload, (start, end) => {
    const value = onlyValue(payload, start, end);
    records.push(value ? { value, headers: noHeaders } : fromBinary(RecordSchema, payload.subarray(start, end)));
  });
  return records;
}

function storedRecord<Out>(
  { key, headers, time }: Fields,
  value: Out,
  offset: number,
  appendTime: Date,
): StoredRecord<Out> {
  return { value, offset, key, headers, time: time === undefined ? appendTime : dateOf(time), appendTime };
}

export function dateOf(time: Timestamp | undefined): Date {
  return new Date(time === undefined ? 0 : toMicros(time, "time") / 1_000);
}
