/**
 * Encodes stored batches for responses, in steps: one batch may have 250,000 records, or 800,000 headers.
 * @module
 */
import { toJson, toJsonString } from "@bufbuild/protobuf";
import { base64Encode } from "@bufbuild/protobuf/wire";
import { TimestampSchema } from "@bufbuild/protobuf/wkt";
import { StepMeter, type Steps, stepBytes } from "../../base/steps.ts";
import { eachRecord, recordsWithin, sliceRecords, valueBounds } from "../../model/records.ts";
import type { BatchSlice } from "../../stream/types.ts";
import { toBatchMessage } from "../../wire/batch-message.ts";
import { type DecodedRecord, decodeRecord } from "../../wire/decode-record.ts";
import { BatchSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import type { ResponseForm } from "../service/operations/requests.ts";

/** Size of the buffers that are written to the socket. */
export const bufferBytes = 64 << 10;
/** Up to this size, a loop copies faster than `set`, which needs a new view. */
const loopCopyMaxBytes = 32;
/** Encoding the other fields of a batch costs as much as this many bytes of records. */
const batchFieldsBytes = 32;
const noBytes = new Uint8Array(0);

type TextSink = Pick<TextParts, "add">;

/** Encodes text, in buffers of a suitable size for the socket. */
export class TextParts {
  readonly #encoding: "utf8" | "latin1";
  readonly #parts: Uint8Array[] = [];
  #text = "";

  constructor(encoding: "utf8" | "latin1" = "utf8") {
    this.#encoding = encoding;
  }

  add(text: string): void {
    this.#text += text;
    if (this.#text.length >= bufferBytes) this.#encode();
  }

  take(): Uint8Array[] {
    if (this.#text !== "") this.#encode();
    return this.#parts;
  }

  #encode(): void {
    this.#parts.push(Buffer.from(this.#text, this.#encoding));
    this.#text = "";
  }
}

/** Yields the records of a slice as payloads for one step each. A larger record is alone in its payload. */
function* runsOf({ batch, skip, take }: BatchSlice, maxBytes = stepBytes): Generator<Uint8Array> {
  let rest = take > 0 && take === batch.recordCount ? batch.payload : sliceRecords(batch.payload, skip, take);
  while (rest.length > maxBytes) {
    const { bytes } = recordsWithin(rest, maxBytes);
    yield rest.subarray(0, bytes);
    rest = rest.subarray(bytes);
  }
  if (rest.length > 0) yield rest;
}

interface ValueLayout {
  /** The first byte, if there are any values. */
  readonly opening?: number;
  /** The byte after each value. */
  readonly terminator?: number;
  /** A buffer of this size gets no further run of records. Default: there is only one buffer. */
  readonly fullBytes?: number;
}

/** Copies the values of the records into new buffers. */
export function* valueBuffers(
  slices: readonly BatchSlice[],
  { opening, terminator, fullBytes = Number.POSITIVE_INFINITY }: ValueLayout,
): Steps<Uint8Array<ArrayBuffer>[]> {
  const meter = new StepMeter();
  const buffers: Uint8Array<ArrayBuffer>[] = [];
  const runs: Uint8Array[] = [];
  let length = opening === undefined ? 0 : 1;
  function* fill(): Steps<void> {
    const buffer = new Uint8Array(length);
    let at = 0;
    if (opening !== undefined && buffers.length === 0) buffer[at++] = opening;
    for (const run of runs.splice(0)) {
      if (meter.isDue(run.length)) yield;
      at = copyValues(run, terminator, buffer, at);
    }
    buffers.push(buffer);
    length = 0;
  }
  for (const slice of slices) {
    for (const run of runsOf(slice, bufferBytes)) {
      if (meter.isDue(run.length)) yield;
      runs.push(run);
      eachRecord(run, (start, end) => {
        const value = valueBounds(run, start, end);
        length += value.end - value.start + (terminator === undefined ? 0 : 1);
      });
      if (length >= fullBytes) yield* fill();
    }
  }
  if (runs.length > 0) yield* fill();
  return buffers;
}

function copyValues(run: Uint8Array, terminator: number | undefined, into: Uint8Array, position: number): number {
  let at = position;
  eachRecord(run, (recordStart, recordEnd) => {
    const { start, end } = valueBounds(run, recordStart, recordEnd);
    if (end - start > loopCopyMaxBytes) into.set(run.subarray(start, end), at);
    else for (let from = start; from < end; from++) into[at + from - start] = run[from] ?? 0;
    at += end - start;
    if (terminator !== undefined) into[at++] = terminator;
  });
  return at;
}

/** Adds a `Batch` in protobuf's JSON, as protobuf-es writes it. */
export function* addBatchJson(text: TextSink, meter: StepMeter, slice: BatchSlice, form: ResponseForm): Steps<void> {
  const { batch, skip, take } = slice;
  text.add("{");
  if (form === "records" && take > 0) {
    yield* addRecordsJson(text, meter, slice, rpcRecordJson);
  } else if (form !== "records" && batch.payload.length > 0) {
    text.add('"payload":"');
    for (let at = 0; at < batch.payload.length; at += 3 * bufferBytes) {
      const part = batch.payload.subarray(at, at + 3 * bufferBytes);
      if (meter.isDue(part.length)) yield;
      text.add(base64Encode(part));
    }
    text.add('",');
  }
  if (meter.isDue(batchFieldsBytes)) yield;
  const message = toBatchMessage(batch, skip, take, form === "records" ? "recordBytes" : form);
  message.payload = noBytes;
  text.add(toJsonString(BatchSchema, message).slice(1));
}

/** Adds the member `records` of a `Batch`, and a comma. */
export function* addRecordsJson(
  text: TextSink,
  meter: StepMeter,
  slice: BatchSlice,
  recordJson: (record: DecodedRecord) => string,
): Steps<void> {
  let comma = "";
  text.add('"records":[');
  for (const run of runsOf(slice)) {
    if (meter.isDue(batchFieldsBytes + run.length)) yield;
    eachRecord(run, (start, end) => {
      text.add(comma + recordJson(decodeRecord(run, start, end)));
      comma = ",";
    });
  }
  text.add("],");
}

/** Empty values are omitted. */
function rpcRecordJson({ key, headers, value, time }: DecodedRecord): string {
  const before = keyMember(key) + headersMember(headers, unlessEmpty);
  if (value.length === 0) return `{${(before + timeMember(time)).slice(1)}}`;
  return `{${before && `${before.slice(1)},`}"value":"${base64Encode(value)}"${timeMember(time)}}`;
}

function unlessEmpty(value: Uint8Array): string {
  return value.length === 0 ? "" : valueMember(value);
}

/** The value comes first, and empty values are shown. */
export function restRecordJson({ key, headers, value, time }: DecodedRecord): string {
  return `{"value":"${base64Encode(value)}"${keyMember(key)}${headersMember(headers, valueMember)}${timeMember(time)}}`;
}

function keyMember(key: DecodedRecord["key"]): string {
  return key === undefined ? "" : `,"key":"${base64Encode(key)}"`;
}

function headersMember(headers: DecodedRecord["headers"], member: typeof valueMember): string {
  if (headers.length === 0) return "";
  return `,"headers":[${headers.map(({ name, value }) => `{"name":${JSON.stringify(name)}${member(value)}}`).join(",")}]`;
}

function valueMember(value: Uint8Array): string {
  return `,"value":"${base64Encode(value)}"`;
}

function timeMember(time: DecodedRecord["time"]): string {
  return time === undefined ? "" : `,"time":"${toJson(TimestampSchema, time)}"`;
}
