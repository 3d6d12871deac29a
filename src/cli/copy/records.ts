/**
 * Reads records for a copy. They are never decoded, so fields of later versions are kept too.
 * @module
 */
import { joinBytes } from "../../base/bytes.ts";
import { writeVarint } from "../../base/varint.ts";
import { atOffset, recordsOf } from "../../client/read/reader.ts";
import { eachRecord, lastField, recordsTag, sliceRecords, timeTag } from "../../model/records.ts";
import { encodeTime } from "../../model/records-writer.ts";
import { Form } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { Batch } from "../../wire/gen/tailrace/v1/record_pb.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import type { Side } from "./side.ts";

/** Consecutive records, as two payloads. */
export interface Records {
  readonly count: number;
  readonly stored: Uint8Array;
  /** Records without a time have their append time instead. */
  readonly timed: Uint8Array;
}

export interface Range {
  readonly start: bigint;
  readonly end: bigint;
  /** The digest before `start`. Empty if it is not known. */
  readonly digest: Uint8Array;
}

/** The default of `batch_max_records`. */
const readMaxRecords = 10_000;
/** How long a lagging node may take to get the first record. */
const readWaitMs = 5_000;

/** Returns about 1 MiB from the start of the range, with the digest after it. */
export async function readRecords(
  side: Side,
  { name, id }: Stream,
  range: Range,
): Promise<Records & Pick<Range, "digest">> {
  const request = {
    stream: name,
    streamId: id,
    start: { at: atOffset(Number(range.start)) },
    endOffset: range.end,
    previousDigest: range.digest,
    form: Form.PAYLOAD,
    maxRecords: readMaxRecords,
    atLeastOffset: range.start + 1n,
    waitMs: readWaitMs,
  };
  const {
    batches,
    nextOffset,
    digest = range.digest,
  } = await side.call(({ log }, options) => log.read(request, options));
  const parts = batches.map((batch) => ({ batch, stored: sliceRecords(batch.payload, batch.skip, recordsOf(batch)) }));
  return {
    count: Number(nextOffset - range.start),
    stored: joinBytes(parts.map(({ stored }) => stored)),
    timed: joinBytes(parts.map(({ batch, stored }) => withAppendTime(stored, batch))),
    digest,
  };
}

function withAppendTime(payload: Uint8Array, batch: Batch): Uint8Array {
  const { seconds = 0n, nanos = 0 } = batch.appendTime ?? {};
  const time = encodeTime({ seconds: Number(seconds), nanos });
  // The length prefix of a record may grow by a byte.
  const timed = new Uint8Array(payload.length + recordsOf(batch) * (time.length + 1));
  let at = 0;
  eachRecord(payload, (start, end) => {
    const addedBytes = lastField(payload, start, end, timeTag) < 0 ? time.length : 0;
    timed[at] = recordsTag;
    at = writeVarint(end - start + addedBytes, timed, at + 1);
    timed.set(payload.subarray(start, end), at);
    at += end - start;
    if (addedBytes > 0) timed.set(time, at);
    at += addedBytes;
  });
  return timed.subarray(0, at);
}

/** The first `count` records, and the rest. */
export function split({ count: total, stored, timed }: Records, count: number): [Records, Records] {
  const first = { count, stored: sliceRecords(stored, 0, count), timed: sliceRecords(timed, 0, count) };
  const rest = {
    count: total - count,
    stored: stored.subarray(first.stored.length),
    timed: timed.subarray(first.timed.length),
  };
  return [first, rest];
}
