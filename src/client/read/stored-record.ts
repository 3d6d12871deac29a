/**
 * Records as applications read them.
 * @module
 */
import { fromBinary } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { eachRecord, onlyValue, sliceRecords } from "../../model/records.ts";
import { type Batch, type Record as RecordMessage, RecordSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { microsOf } from "../../wire/timestamp.ts";
import type { Codec } from "../common/codec.ts";
import { atOffset, type ReadOptions, type ReadPart, recordsOf } from "./reader.ts";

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

/** A record of `read`. */
export interface ReadRecord<Out> extends StoredRecord<Out> {
  /**
   * Keep this text to continue after the record, with `from: { position }`. Unlike an offset, it names the stream's
   * history: the read fails if the stream was created again, or has lost the record.
   */
  readonly position: string;
}

export interface DecodeOptions {
  /**
   * Called instead of ending the read if the codec rejects a record. The record is skipped when the function has
   * finished, and a cursor moves past it. To end the read, throw.
   */
  readonly onUndecodable?: ((error: TypeError, record: StoredRecord<Uint8Array>) => unknown) | undefined;
}

/** The part of a digest that a position has. */
const positionDigestBytes = 8;

/** Where to continue after a position. It has the form of an event id: `OFFSET@STREAM_ID.DIGEST`. */
export function parsePosition(position: string): Pick<ReadOptions, "start" | "streamId" | "previousDigest"> {
  const [, offset, streamId, digest = ""] = /^(\d{1,15})@(\d{1,19})(?:\.((?:[\da-f]{2}){8}))?$/.exec(position) ?? [];
  if (streamId === undefined) throw new TypeError(`${JSON.stringify(position)} is not the position of a record`);
  const previousDigest = Uint8Array.from(digest.match(/../g) ?? [], (byte) => Number.parseInt(byte, 16));
  return { start: atOffset(Number(offset) + 1), streamId: BigInt(streamId), previousDigest };
}

/** The part of a position that follows its offset. */
export function historyOf(streamId: bigint, digest: Uint8Array): string {
  let history = digest.length > 0 ? `@${streamId}.` : `@${streamId}`;
  for (const byte of digest.subarray(0, positionDigestBytes)) history += (byte + 256).toString(16).slice(1);
  return history;
}

/** Decodes the records of one stream. */
export class RecordReader<Out> {
  readonly stream: string;
  readonly #codec: Codec<never, Out>;
  readonly #options: DecodeOptions;

  constructor(stream: string, codec: Codec<never, Out>, options: DecodeOptions = {}) {
    this.stream = stream;
    this.#codec = codec;
    this.#options = options;
  }

  /**
   * Yields the records of one part of a read, up to its `nextOffset`, or until the signal aborts. Yields promises only
   * if it must, because awaiting each record would dominate the cost. A promise of undefined is a skipped record.
   * @param done Called when the caller has finished with a record and asks for the next. Receives the next record's
   *   offset, and the digest of that position.
   */
  *recordsOf(
    { batches, startOffset, nextOffset, streamId }: ReadPart,
    signal: AbortSignal,
    done?: (nextOffset: number, digest: Uint8Array) => void,
  ): Generator<ReadRecord<Out> | Promise<ReadRecord<Out> | undefined>, void> {
    let offset = startOffset;
    for (const batch of batches) {
      const appendTime = dateOf(batch.appendTime);
      const history = historyOf(streamId, batch.digest);
      for (const fields of fieldsIn(batch)) {
        // Check the signal before each record, because a part may have thousands of records.
        if (signal.aborted || offset >= nextOffset) return;
        yield this.#decode(storedRecord(fields, offset, appendTime, offset + history));
        offset += 1;
        done?.(offset, batch.digest);
      }
    }
  }

  /** @throws {TypeError} The codec rejects the record. */
  async recordOf(fields: Fields, offset: number, appendTime: Date): Promise<StoredRecord<Out>> {
    const { position: _, ...record } = (await this.#decode(storedRecord(fields, offset, appendTime, ""))) ?? {};
    return record as StoredRecord<Out>;
  }

  #decode(record: ReadRecord<Uint8Array>): ReadRecord<Out> | Promise<ReadRecord<Out> | undefined> {
    try {
      const value = this.#codec.decode(record.value);
      if (!(value instanceof Promise)) return withValue(record, value);
      return value.then(
        (decoded) => withValue(record, decoded),
        (error) => this.#skip(record, error),
      );
    } catch (error) {
      return this.#skip(record, error);
    }
  }

  async #skip(record: StoredRecord<Uint8Array>, cause: unknown): Promise<undefined> {
    const why = cause instanceof Error ? cause.message : String(cause);
    const error = new TypeError(`Cannot decode record ${record.offset} of stream "${this.stream}": ${why}`, { cause });
    const { onUndecodable } = this.#options;
    if (onUndecodable === undefined) throw error;
    await onUndecodable(error, record);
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

function storedRecord(
  { value, key, headers, time }: Fields,
  offset: number,
  appendTime: Date,
  position: string,
): ReadRecord<Uint8Array> {
  return { value, offset, key, headers, time: time === undefined ? appendTime : dateOf(time), appendTime, position };
}

/** Changes the record in place, which is faster than a copy. */
function withValue<Out>(record: ReadRecord<unknown>, value: Out): ReadRecord<Out> {
  (record as { value: unknown }).value = value;
  return record as ReadRecord<Out>;
}

export function dateOf(time: Timestamp | undefined): Date {
  return new Date(time === undefined ? 0 : microsOf(time) / 1_000);
}
