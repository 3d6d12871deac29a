/**
 * The reads that a group needs from its stream: the next records that were never leased (the "window"), and the records
 * of a lease. Neither renews the stream's lifetime.
 * @module
 */
import { hash } from "node:crypto";
import { create, fromBinary } from "@bufbuild/protobuf";
import { dueMsOf } from "../model/due-time.ts";
import { TailraceError } from "../model/errors.ts";
import { eachRecord, recordKey, sliceRecords } from "../model/records.ts";
import type { BatchSlice, ReadRequest, Stream } from "../stream/types.ts";
import { type ReceivedRecord, ReceivedRecordSchema } from "../wire/gen/tailrace/v1/consumer_pb.ts";
import { RecordSchema } from "../wire/gen/tailrace/v1/record_pb.ts";
import { fromPosition } from "../wire/position.ts";
import { fromMicros } from "../wire/timestamp.ts";
import type { RecordFacts } from "./backlogs.ts";

/** Limit on the stored bytes of one read of leased records. */
const readMaxBytes = 1 << 20;
/** Upper bound for the response fields that accompany a record. */
const recordFieldsMaxBytes = 48;
const hashBytes = Buffer.alloc(8);

export type ConsumedStream = Pick<Stream, "highWatermark" | "read" | "confirm">;

/** The highest log start that a read has reported. A node without a replica may have no other way to learn it. */
export interface KnownStart {
  logStart: number;
}

/** A record in the payload of its batch. */
export interface StoredRecord {
  readonly payload: Uint8Array;
  readonly start: number;
  readonly end: number;
  readonly appendTimeMicros: number;
}

/** Records by offset. */
export type StoredRecords = Map<number, StoredRecord>;

export interface Window {
  readonly facts: RecordFacts;
  readonly records: StoredRecords;
}

/**
 * Reads from `startOffset`, or from the log start if that is higher.
 * @param fits Gets the size of the window with each further record. If it returns false, the window ends before that.
 */
export async function readWindow(
  stream: ConsumedStream,
  known: KnownStart,
  request: Omit<ReadRequest, "controlBatches">,
  fits: (bytes: number, isFirst: boolean) => boolean = () => true,
): Promise<Window> {
  const records: StoredRecords = new Map();
  for (;;) {
    const { logStart } = known;
    const startOffset = Math.max(request.startOffset, logStart);
    const keys: bigint[] = [];
    const bytes: number[] = [];
    const dues: number[] = [];
    const facts = { logStart, startOffset, keys, bytes, dues };
    if (startOffset >= Math.min(stream.highWatermark, request.endOffset ?? Number.POSITIVE_INFINITY)) {
      return { facts, records };
    }
    const slices = await readUnlessTrimmed(stream, known, { ...request, startOffset });
    if (slices === undefined) continue;
    for (const slice of fitting(slices, fits)) addRecords(records, detached(slice));
    for (const { payload, start, end } of records.values()) {
      keys.push(hashOf(recordKey(payload, start, end)));
      bytes.push(end - start + recordFieldsMaxBytes);
      dues.push(dueMsOf(payload, start, end));
    }
    return { facts, records };
  }
}

/**
 * Reads the records at these ascending offsets into `records`, unless they are there already. Trimmed records stay
 * missing.
 * @returns The first offset that this node lacks although it has caught up with the leader. Undefined on success.
 */
export async function readLeased(
  stream: ConsumedStream,
  known: KnownStart,
  offsets: readonly number[],
  records: StoredRecords,
): Promise<number | undefined> {
  for (const [at, offset] of offsets.entries()) {
    const isMissing = () => !records.has(offset) && offset >= known.logStart;
    const read = async () => {
      let maxRecords = 1;
      while (offsets[at + maxRecords] === offset + maxRecords) maxRecords++;
      const slices = await readUnlessTrimmed(stream, known, {
        startOffset: offset,
        maxRecords,
        maxBytes: readMaxBytes,
      });
      for (const slice of slices ?? []) addRecords(records, detached(slice));
    };
    if (isMissing()) await read();
    if (!isMissing()) continue;
    // The record was first leased through another node, and this node lags. Catch up, then read again.
    await stream.confirm();
    await read();
    if (isMissing()) return offset;
  }
  return undefined;
}

/** `Stream.readPatienceMs` for `readLeased`. */
export function leasedPatienceMs(
  stream: Pick<Stream, "readPatienceMs">,
  offsets: readonly number[],
  records: StoredRecords,
): number | undefined {
  const missing = offsets.find((offset) => !records.has(offset));
  return missing === undefined ? undefined : stream.readPatienceMs(missing);
}

/** The serialized `Record`. */
export function bytesOf({ payload, start, end }: StoredRecord): Uint8Array {
  return payload.subarray(start, end);
}

/** A record that stands for a close has no append time. */
export function receivedRecord(offset: number, deliveries: number, stored: StoredRecord): ReceivedRecord {
  return create(ReceivedRecordSchema, {
    offset: fromPosition(offset),
    deliveries,
    record: fromBinary(RecordSchema, bytesOf(stored)),
    appendTime: stored.appendTimeMicros === 0 ? undefined : fromMicros(stored.appendTimeMicros),
  });
}

/** Resolves with undefined if the start was trimmed, and then raises the known log start. */
async function readUnlessTrimmed(
  stream: ConsumedStream,
  known: KnownStart,
  request: Omit<ReadRequest, "controlBatches">,
): Promise<readonly BatchSlice[] | undefined> {
  try {
    return (await stream.read({ ...request, controlBatches: false })).batches;
  } catch (error) {
    const isTrimmed = error instanceof TailraceError && error.reason === "below_log_start";
    if (!isTrimmed || error.facts.logStart === undefined) throw error;
    known.logStart = Math.max(known.logStart, error.facts.logStart);
    return undefined;
  }
}

function* fitting(
  slices: readonly BatchSlice[],
  fits: (bytes: number, isFirst: boolean) => boolean,
): Generator<BatchSlice> {
  let bytes = 0;
  let hasRoom = true;
  for (const slice of slices) {
    let take = 0;
    eachRecord(sliceRecords(slice.batch.payload, slice.skip, slice.take), (start, end) => {
      const isFirst = bytes === 0;
      bytes += end - start + recordFieldsMaxBytes;
      hasRoom &&= fits(bytes, isFirst);
      if (hasRoom) take++;
    });
    if (take > 0) yield { ...slice, take };
  }
}

function addRecords(records: StoredRecords, { batch, skip, take }: BatchSlice): void {
  const { appendTimeMicros, baseOffset } = batch;
  const payload = sliceRecords(batch.payload, skip, take);
  let offset = baseOffset + skip;
  eachRecord(payload, (start, end) => records.set(offset++, { payload, start, end, appendTimeMicros }));
}

/** Copies the records out of their batch, so that they don't keep the whole batch in memory. */
function detached({ batch, skip, take }: BatchSlice): BatchSlice {
  const payload = new Uint8Array(sliceRecords(batch.payload, skip, take));
  return { batch: { ...batch, baseOffset: batch.baseOffset + skip, payload }, skip: 0, take };
}

/** The first 64 bits of the key's SHA-256, or 0 if there is no key. All nodes must compute the same hash. */
function hashOf(key: Uint8Array | undefined): bigint {
  if (key === undefined) return 0n;
  // A digest as text takes half the time of one in a buffer of its own.
  hashBytes.write(hash("sha256", key, "hex"), "hex");
  return hashBytes.readBigUInt64LE() || 1n;
}
