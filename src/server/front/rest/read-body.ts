/**
 * Bodies of REST reads. They are built from the stored batches with few copies, so a response that waits for its client
 * takes little more memory than its batches. A response may have a million small records, so the encoder yields to
 * other calls between batches.
 * @module
 */

import { type JsonValue, toJson } from "@bufbuild/protobuf";
import { byteLengthOf, joinBytes } from "../../../base/bytes.ts";
import { eachRecord, recordValue, sliceRecords } from "../../../model/records.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import { ReadResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { BatchSchema, type Record, RecordSchema } from "../../../wire/gen/tailrace/v1/record_pb.ts";
import type { ValueForm } from "../../../wire/record-json.ts";
import { decodingCost } from "../../service/decoding-cost.ts";
import { encodedOnce } from "../../service/feeds.ts";
import type { ReadOutput } from "../../service/operations/read.ts";
import { readResponse } from "../../service/operations/responses.ts";
import { gzipHeaders } from "../gzip.ts";
import { type AnyResponse, WebResponse } from "../web-response.ts";
import type { Format } from "./format.ts";
import { recordMembers } from "./record-json.ts";
import { allFields } from "./request.ts";

/** Size of the buffers in which lines are written to the socket. */
const bufferBytes = 64 << 10;
/** A smaller body is sent in one piece. */
const streamedMinBytes = 16 << 10;
/**
 * Fields to skip when writing the rest of a batch's JSON. `records` has been written already, and the other fields
 * listed here are used only by reads in the forms PAYLOAD and STORED.
 */
const notInRecordsForm = ["records", "payload", "header", "codec", "kind", "skip", "take"];
type HeaderFields = { readonly [name: string]: string };
const none = new Uint8Array(0);

/** The form of a response body. Without `values`, JSON is a ReadResponse. */
export interface Representation {
  readonly format: Exclude<Format, "events">;
  readonly values: ValueForm | undefined;
}

interface BodyOptions {
  readonly turns: { take(bytes: number): Promise<void> | undefined };
  readonly headers: HeaderFields;
  /** See `Gzip.whole`. Undefined if the response must not be compressed. */
  readonly gzip?: ((parts: Uint8Array[]) => Promise<Uint8Array | undefined>) | undefined;
}

/** A body of known length, whose parts are produced or released while the client reads. */
interface Body {
  readonly parts: Iterable<Uint8Array>;
  readonly length: number;
}

/** A body, and the headers that describe it. */
interface Content extends Body {
  readonly headers: HeaderFields;
}

export async function recordsResponse(
  answer: ReadOutput,
  representation: Representation,
  options: BodyOptions,
): Promise<AnyResponse> {
  const { format, values } = representation;
  const { headers, gzip } = options;
  if (format === "bytes") {
    const [value] = await valuesOf(inTurns(answer, options.turns));
    if (value === undefined) return new WebResponse(204, { ...headers });
    return new WebResponse(200, { ...headers, "content-type": "application/octet-stream" }, new Uint8Array(value));
  }
  const encode = () => contentOf(answer, { format, values }, options.turns);
  const { shared, logStart, highWatermark, lagMs, closeReason, isStale, digest, unchecked } = answer;
  if (shared === undefined) {
    const content = await packed(await encode(), gzip);
    return content.length < streamedMinBytes ? inOnePiece(joined(content), headers) : streamed(content, headers);
  }
  // JSON also reports the state of the stream, which may differ between long polls.
  const state =
    format === "json"
      ? [logStart, highWatermark, lagMs && Math.ceil(lagMs), closeReason, isStale, !digest, unchecked]
      : [];
  const form = `rest ${format} ${values} ${state}`;
  return inOnePiece(await encodedOnce(shared, form, () => encode().then(joined)), headers);
}

async function contentOf(
  answer: ReadOutput,
  { format, values }: Representation & { readonly format: "json" | "ndjson" | "text" },
  turns: BodyOptions["turns"],
): Promise<Content> {
  const slices = inTurns(answer, turns);
  switch (format) {
    case "json": {
      const body = await (values ? recordsJson(answer, slices, values) : batchesJson(answer, slices));
      return typed(body, "application/json");
    }
    case "ndjson":
      return typed(await ndjson(slices, values ?? "text"), "application/x-ndjson");
    case "text":
      return typed(lines(await valuesOf(slices)), "text/plain; charset=utf-8");
  }
}

/**
 * A ReadResponse as JSON, built record by record. Building it as one message and one string would take several times
 * the memory. Also, on Node the protobuf library is slow with large values.
 */
async function batchesJson(answer: ReadOutput, slices: AsyncIterable<BatchSlice>): Promise<Body> {
  const text = new TextParts();
  text.add('{"batches":[');
  for await (const slice of slices) {
    if (slice !== answer.batches[0]) text.add(",");
    for (const batch of readResponse({ ...answer, batches: [slice] }, "records", "json").batches) {
      text.add('{"records":[');
      for (const [at, record] of batch.records.entries()) {
        if (at > 0) text.add(",");
        text.add(recordJson(record));
      }
      batch.records = [];
      text.add(`],${end(toJson(BatchSchema, batch, allFields), notInRecordsForm)}`);
    }
  }
  text.add(`],${positions(answer)}`);
  return text.take();
}

/** A list of records, followed by the other fields of a ReadResponse. */
async function recordsJson(answer: ReadOutput, slices: AsyncIterable<BatchSlice>, form: ValueForm): Promise<Body> {
  const text = new TextParts();
  text.add('{"records":[');
  let comma = "";
  for await (const slice of slices) {
    for (const members of recordMembers(slice, form)) {
      text.add(`${comma}{${members}}`);
      comma = ",";
    }
  }
  text.add(`],${positions(answer)}`);
  return text.take();
}

async function ndjson(slices: AsyncIterable<BatchSlice>, form: ValueForm): Promise<Body> {
  const text = new TextParts();
  for await (const slice of slices) for (const members of recordMembers(slice, form)) text.add(`{${members}}\n`);
  return text.take();
}

/** The fields of a ReadResponse that follow its batches, and the closing brace. */
function positions(answer: ReadOutput): string {
  const response = readResponse({ ...answer, batches: [] }, "records", "json");
  return end(toJson(ReadResponseSchema, response, allFields), ["batches"]);
}

/** A record as JSON, with a fast path for records that have only a value. An empty list of headers is omitted. */
function recordJson(record: Record): string {
  const { value, headers } = record;
  const base64 = Buffer.from(value.buffer, value.byteOffset, value.length).toString("base64");
  const start = `{"value":"${base64}"`;
  if (record.key === undefined && record.time === undefined && headers.length === 0) return `${start}}`;
  record.value = none;
  const json = toJson(RecordSchema, record, allFields);
  return `${start},${end(json, headers.length === 0 ? ["value", "headers"] : ["value"])}`;
}

/**
 * Completes a partly written object with the fields of `json` that are not in `written`. There must be at least one
 * such field.
 */
function end(json: JsonValue, written: readonly string[]): string {
  const fields = Object.entries(json ?? {}).filter(([name]) => !written.includes(name));
  return JSON.stringify(Object.fromEntries(fields)).slice(1);
}

/** Encodes text as UTF-8, in buffers of a suitable size for the socket. */
class TextParts {
  readonly #encoder = new TextEncoder();
  readonly #parts: Uint8Array[] = [];
  #text = "";

  add(text: string): void {
    this.#text += text;
    if (this.#text.length >= bufferBytes) this.#encode();
  }

  take(): Body {
    this.#encode();
    return { parts: released(this.#parts), length: byteLengthOf(this.#parts) };
  }

  #encode(): void {
    this.#parts.push(this.#encoder.encode(this.#text));
    this.#text = "";
  }
}

/** The values of a response's records, as views of its batches. */
async function valuesOf(slices: AsyncIterable<BatchSlice>): Promise<Uint8Array[]> {
  const values: Uint8Array[] = [];
  for await (const { batch, skip, take } of slices) {
    const payload = sliceRecords(batch.payload, skip, take);
    eachRecord(payload, (start, end) => values.push(recordValue(payload, start, end)));
  }
  return values;
}

async function* inTurns({ batches }: ReadOutput, turns: BodyOptions["turns"]): AsyncGenerator<BatchSlice> {
  for (const slice of batches) {
    const turn = turns.take(decodingCost([slice]));
    if (turn !== undefined) await turn;
    yield slice;
  }
}

/** The values, each followed by a line feed. Empties `values` while the client reads. */
function lines(values: Uint8Array[]): Body {
  const length = values.reduce((sum, value) => sum + value.length + 1, 0);
  return { parts: lineBuffers(values, length), length };
}

function* lineBuffers(values: Uint8Array[], length: number): Generator<Uint8Array> {
  let leftBytes = length;
  let buffer = new Uint8Array(Math.min(bufferBytes, leftBytes));
  let filled = 0;
  for (const [number, value] of values.entries()) {
    // Release each value once it is copied, not at the end.
    values[number] = none;
    for (let at = 0; at <= value.length; ) {
      const part = value.subarray(at, at + buffer.length - filled);
      buffer.set(part, filled);
      filled += part.length;
      at += part.length;
      if (at === value.length && filled < buffer.length) {
        buffer[filled++] = 0x0a;
        at++;
      }
      if (filled < buffer.length) continue;
      yield buffer;
      leftBytes -= filled;
      buffer = new Uint8Array(Math.min(bufferBytes, leftBytes));
      filled = 0;
    }
  }
}

/** Yields the parts, and drops each from the array so that its memory can be freed. */
function* released(parts: Uint8Array[]): Generator<Uint8Array> {
  for (const [number, part] of parts.entries()) {
    parts[number] = none;
    yield part;
  }
}

function typed(body: Body, contentType: string): Content {
  return { ...body, headers: { "content-type": contentType } };
}

async function packed(content: Content, gzip: BodyOptions["gzip"]): Promise<Content> {
  if (gzip === undefined) return content;
  const parts = [...content.parts];
  const zipped = await gzip(parts);
  if (zipped === undefined) return { ...content, parts: released(parts) };
  return { parts: [zipped], length: zipped.length, headers: { ...content.headers, ...gzipHeaders } };
}

interface JoinedContent {
  readonly body: Uint8Array;
  readonly headers: HeaderFields;
}

function joined({ parts, headers }: Content): JoinedContent {
  return { body: joinBytes([...parts]), headers };
}

function inOnePiece({ body, headers }: JoinedContent, others: HeaderFields): WebResponse {
  return new WebResponse(200, { ...others, ...headers, "content-length": String(body.length) }, body);
}

/** A response whose body is produced while the client reads it. */
function streamed({ parts, length, headers }: Content, others: HeaderFields): Response {
  const iterator = parts[Symbol.iterator]();
  const body = new ReadableStream<Uint8Array>(
    {
      pull(controller) {
        const { done, value } = iterator.next();
        if (done === true) controller.close();
        else controller.enqueue(value);
      },
    },
    { highWaterMark: 0 },
  );
  return new Response(body, { headers: { ...others, ...headers, "content-length": String(length) } });
}
