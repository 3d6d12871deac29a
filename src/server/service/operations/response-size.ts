/**
 * Keeps responses within the default limit of gRPC clients: 4 MiB for a message, headers included. A larger batch is
 * split into parts, each a batch with some of its records.
 * - A record that exceeds the limit is sent alone: a part has at least one record.
 * - Batches in form STORED are never split: their digest covers all their bytes.
 * @module
 */
import { recordsWithin, sliceRecords } from "../../../model/records.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import type { ResponseForm } from "./requests.ts";

/** The largest message that gRPC clients accept by default. */
const clientMaxBytes = 4 << 20;
/** Reserved for the other fields of a response. */
const responseFieldsMaxBytes = 16 << 10;
/** Upper bound for the fields of a batch without its payload. */
const batchFieldsMaxBytes = 128;
/** Upper bound for the stored header, which a batch includes only in the form STORED. */
const storedHeaderMaxBytes = 136;
/** Limit on the batches that share a frame of a tail, and so a write to the socket. */
const groupMaxBytes = 16 << 10;
/** A frame is encoded in one step, and as JSON a small record takes thirty times its stored size. */
const frameMaxRecords = 10_000;

/**
 * Maximum total size of the batches in one response, counting their payloads and their other fields.
 * @param maxBytes The request's `max_bytes`: a client that asks for more than 4 MiB accepts larger responses.
 */
export function responseMaxBytes(maxBytes: number): number {
  return Math.max(maxBytes, clientMaxBytes) - responseFieldsMaxBytes;
}

/** Returns as many leading batches as fit into one response. If even the first is too large, returns its first part. */
export function fittingBatches(
  slices: readonly BatchSlice[],
  form: ResponseForm,
  maxBytes: number,
): readonly BatchSlice[] {
  let bytes = 0;
  for (const [at, slice] of slices.entries()) {
    bytes += messageBytes(slice, form);
    if (bytes <= maxBytes) continue;
    if (at > 0) return slices.slice(0, at);
    return [form === "stored" ? slice : firstPart(slice, maxBytes)];
  }
  return slices;
}

/** Groups the slices of a tail's read into frames. Small slices share a frame, and a slice that is too large is split. */
export function* framesOf(
  slices: readonly BatchSlice[],
  form: ResponseForm,
  maxBytes: number,
): Generator<readonly BatchSlice[]> {
  let group: BatchSlice[] = [];
  let groupBytes = 0;
  for (const slice of slices) {
    const bytes = messageBytes(slice, form);
    if (group.length > 0 && groupBytes + bytes > groupMaxBytes) {
      yield group;
      [group, groupBytes] = [[], 0];
    }
    if (bytes <= groupMaxBytes) {
      group.push(slice);
      groupBytes += bytes;
    } else for (const part of partsOf(slice, form, maxBytes)) yield [part];
  }
  if (group.length > 0) yield group;
}

/** Splits a slice into as many parts as it needs. */
export function* partsOf(slice: BatchSlice, form: ResponseForm, maxBytes: number): Generator<BatchSlice> {
  const maxRecords = form === "records" ? frameMaxRecords : slice.take;
  if (form === "stored" || (messageBytes(slice, form) <= maxBytes && slice.take <= maxRecords)) {
    yield slice;
    return;
  }
  const { batch } = slice;
  let { skip, take } = slice;
  while (take > 0) {
    const part = firstPart({ batch, skip, take: Math.min(take, maxRecords) }, maxBytes);
    yield part;
    skip += part.take;
    take -= part.take;
  }
}

function messageBytes({ batch }: BatchSlice, form: ResponseForm): number {
  return batch.payload.length + batchFieldsMaxBytes + (form === "stored" ? storedHeaderMaxBytes : 0);
}

/** Returns a batch with as many leading records as fit, but at least one. */
function firstPart({ batch, skip, take: most }: BatchSlice, maxBytes: number): BatchSlice {
  const wanted = sliceRecords(batch.payload, skip, most);
  const { records: take, bytes } = recordsWithin(wanted, maxBytes - batchFieldsMaxBytes);
  const payload = wanted.subarray(0, bytes);
  const part = { ...batch, payload, payloadBytes: bytes, baseOffset: batch.baseOffset + skip, recordCount: take };
  return { batch: part, skip: 0, take };
}
