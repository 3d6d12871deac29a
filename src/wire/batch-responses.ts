/**
 * Serializes responses that contain batches, as a list of buffers (parts). A large payload is not copied: the buffer
 * that was read from disk becomes a part of its own. protobuf-es would copy the payload once for each enclosing
 * message, and again whenever its own buffer grows.
 * @module
 */

import { bytesBetween } from "../base/bytes.ts";
import { varintBytes, writeVarint } from "../base/varint.ts";
import type { StoredBatch } from "../model/batch.ts";
import { sliceRecords } from "../model/records.ts";
import { writeField, writeTime } from "./write-fields.ts";

/** `take` records of a batch, after the first `skip`. */
interface Slice {
  readonly batch: StoredBatch;
  readonly skip: number;
  readonly take: number;
}

/** Corresponds to the API's enum `Form`. */
type Form = "records" | "payload" | "stored";

/** Serializes the field `batches` of a ReadResponse. The caller may append the response's other fields. */
export function encodeReadBatches(slices: readonly Slice[], form: Form): Uint8Array[] {
  const writer = new PartsWriter(slices);
  for (const slice of slices) writer.batch(readBatchesTag, slice, form);
  return writer.take();
}

/** A TailResponse with a batch. @param stream The stream's number in the request. */
export function encodeTailBatch(stream: number, slice: Slice, form: Form): Uint8Array[] {
  const writer = new PartsWriter([slice]);
  writer.number(tailStreamTag, stream);
  writer.batch(tailBatchTag, slice, form);
  return writer.take();
}

const readBatchesTag = 0x0a;
const tailStreamTag = 0x08;
const tailBatchTag = 0x12;
const tags = {
  payload: 0x12,
  header: 0x1a,
  startOffset: 0x20,
  recordCount: 0x28,
  appendTime: 0x32,
  index: 0x38,
  term: 0x40,
  digest: 0x4a,
  kind: 0x58,
  skip: 0x60,
  take: 0x68,
};

/** Payloads up to this size are copied, because that is cheaper than sending a separate part. */
const copiedMaxBytes = 2 << 10;
/**
 * Upper bound for the size of a batch's fields without its payload, including the tags and lengths before the batch.
 * The stored header has 128 bytes.
 */
const fieldsMaxBytes = 256;
/** Scratch space for the fields of one batch, until their length is known. */
const fields = new Uint8Array(fieldsMaxBytes);

class PartsWriter {
  readonly #parts: Uint8Array[] = [];
  /** The buffer for everything except large payloads. */
  readonly #bytes: Uint8Array;
  #start = 0;
  #end = 0;

  constructor(slices: readonly Slice[]) {
    let bytes = 0;
    for (const { batch } of slices) bytes += fieldsMaxBytes + (isCopied(batch) ? batch.payload.length : 0);
    this.#bytes = new Uint8Array(bytes);
  }

  number(tag: number, value: number): void {
    this.#end = writeNumber(tag, value, this.#bytes, this.#end);
  }

  batch(tag: number, slice: Slice, form: Form): void {
    const { batch, skip, take } = slice;
    // A payload is a serialized `Records` message. The field `records` has the same number in `Records` and in `Batch`,
    // so the bytes can be embedded as they are.
    const isSliced = form === "records" && (take < batch.recordCount || take === 0);
    const payload = isSliced ? sliceRecords(batch.payload, skip, take) : batch.payload;
    const fieldsBytes = writeFields(slice, form);
    const payloadTagBytes = form === "records" ? 0 : 1 + varintBytes(payload.length);
    const bytes = this.#bytes;
    bytes[this.#end] = tag;
    let at = writeVarint(fieldsBytes + payloadTagBytes + payload.length, bytes, this.#end + 1);
    bytes.set(fields.subarray(0, fieldsBytes), at);
    at += fieldsBytes;
    if (form !== "records") at = writeField(tags.payload, payload.length, bytes, at);
    if (isCopied(batch)) {
      bytes.set(payload, at);
      this.#end = at + payload.length;
    } else {
      this.#parts.push(bytes.subarray(this.#start, at), payload);
      this.#start = at;
      this.#end = at;
    }
  }

  take(): Uint8Array[] {
    if (this.#end > this.#start) this.#parts.push(bytesBetween(this.#bytes, this.#start, this.#end));
    return this.#parts;
  }
}

function isCopied({ payload }: StoredBatch): boolean {
  return payload.length <= copiedMaxBytes;
}

/** Writes all fields but the records into `fields`. Returns their length. */
function writeFields({ batch, skip, take }: Slice, form: Form): number {
  const isSliced = form === "records";
  let at = form === "stored" ? writeBytes(tags.header, batch.header, 0) : 0;
  at = writeNumber(tags.startOffset, isSliced ? batch.baseOffset + skip : batch.baseOffset, fields, at);
  at = writeNumber(tags.recordCount, isSliced ? take : batch.recordCount, fields, at);
  at = writeTime(tags.appendTime, batch.appendTimeMicros, fields, at);
  at = writeNumber(tags.index, batch.index, fields, at);
  at = writeNumber(tags.term, batch.term, fields, at);
  at = writeBytes(tags.digest, batch.digest, at);
  at = writeNumber(tags.kind, batch.kind, fields, at);
  if (isSliced) return at;
  at = writeNumber(tags.skip, skip, fields, at);
  // 0 means all remaining records, which is the usual case.
  return writeNumber(tags.take, skip + take === batch.recordCount ? 0 : take, fields, at);
}

/** Writes a field unless its value is 0, as protobuf does for fields with implicit presence. */
function writeNumber(tag: number, value: number, into: Uint8Array, at: number): number {
  return value === 0 ? at : writeField(tag, value, into, at);
}

function writeBytes(tag: number, value: Uint8Array, at: number): number {
  const start = writeField(tag, value.length, fields, at);
  fields.set(value, start);
  return start + value.length;
}
