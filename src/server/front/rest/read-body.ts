/**
 * Bodies of REST reads. They are built from the stored batches with few copies, so a response that waits for its client
 * takes little more memory than its batches. A response may have a million small records, so it is encoded in steps.
 * @module
 */

import { type JsonValue, toJson } from "@bufbuild/protobuf";
import { byteLengthOf, joinBytes } from "../../../base/bytes.ts";
import { StepMeter, type Steps } from "../../../base/steps.ts";
import { toBatchMessage } from "../../../wire/batch-message.ts";
import { ReadResponseSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { BatchSchema } from "../../../wire/gen/tailrace/v1/record_pb.ts";
import type { ValueForm } from "../../../wire/record-json.ts";
import type { ReadOutput } from "../../service/operations/read.ts";
import { readResponse } from "../../service/operations/responses.ts";
import { gzipHeaders } from "../gzip.ts";
import { encodeInTurns, sharedEncoding, type TakesTurns } from "../in-turns.ts";
import { addRecordsJson, bufferBytes, restRecordJson, TextParts, valueBuffers } from "../record-encoding.ts";
import { type AnyResponse, WebResponse } from "../web-response.ts";
import type { Format } from "./format.ts";
import { recordMembers } from "./record-json.ts";
import { allFields } from "./request.ts";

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
  readonly call: TakesTurns;
  readonly headers: HeaderFields;
  /** See `Gzip.whole`. Undefined if the response must not be compressed. */
  readonly gzip?: ((parts: Uint8Array[]) => Promise<Uint8Array | undefined>) | undefined;
}

/** A body of known length, whose parts are released while the client reads. */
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
  const { call, headers, gzip } = options;
  if (format === "bytes") {
    const [value] = await encodeInTurns(call, valueBuffers(answer.batches, {}));
    if (value === undefined) return new WebResponse(204, { ...headers });
    return new WebResponse(200, { ...headers, "content-type": "application/octet-stream" }, value);
  }
  const encode = () => contentOf(answer, { format, values });
  const { shared, logStart, highWatermark, lagMs, closeReason, isStale, digest, unchecked } = answer;
  if (shared === undefined) {
    const content = await packed(await encodeInTurns(call, encode()), gzip);
    return content.length < streamedMinBytes ? inOnePiece(joined(content), headers) : streamed(content, headers);
  }
  // JSON also reports the state of the stream, which may differ between long polls.
  const state =
    format === "json"
      ? [logStart, highWatermark, lagMs && Math.ceil(lagMs), closeReason, isStale, !digest, unchecked]
      : [];
  const form = `rest ${format} ${values} ${state}`;
  const encoding = sharedEncoding(shared, form, function* () {
    return joined(yield* encode());
  });
  return inOnePiece(await encodeInTurns(call, encoding), headers);
}

function* contentOf(
  answer: ReadOutput,
  { format, values }: Representation & { readonly format: "json" | "ndjson" | "text" },
): Steps<Content> {
  switch (format) {
    case "json":
      return typed(yield* values ? recordsJson(answer, values) : batchesJson(answer), "application/json");
    case "ndjson":
      return typed(yield* ndjson(answer, values ?? "text"), "application/x-ndjson");
    case "text": {
      const lines = yield* valueBuffers(answer.batches, { terminator: 0x0a, fullBytes: bufferBytes });
      return typed(lines, "text/plain; charset=utf-8");
    }
  }
}

/** A ReadResponse as JSON. Building it as one message and one string would take several times the memory. */
function* batchesJson(answer: ReadOutput): Steps<Uint8Array[]> {
  const text = new TextParts();
  const meter = new StepMeter();
  text.add('{"batches":[');
  for (const slice of answer.batches) {
    text.add(slice === answer.batches[0] ? "{" : ",{");
    yield* addRecordsJson(text, meter, slice, restRecordJson);
    const batch = toBatchMessage(slice.batch, slice.skip, slice.take, "recordBytes");
    text.add(end(toJson(BatchSchema, batch, allFields), notInRecordsForm));
  }
  text.add(`],${positions(answer)}`);
  return text.take();
}

/** A list of records, followed by the other fields of a ReadResponse. */
function* recordsJson(answer: ReadOutput, form: ValueForm): Steps<Uint8Array[]> {
  const text = new TextParts();
  text.add('{"records":[');
  let comma = "";
  yield* eachMembers(answer, form, (members) => {
    text.add(`${comma}{${members}}`);
    comma = ",";
  });
  text.add(`],${positions(answer)}`);
  return text.take();
}

function* ndjson(answer: ReadOutput, form: ValueForm): Steps<Uint8Array[]> {
  const text = new TextParts();
  yield* eachMembers(answer, form, (members) => text.add(`{${members}}\n`));
  return text.take();
}

function* eachMembers({ batches }: ReadOutput, form: ValueForm, visit: (members: string) => void): Steps<void> {
  const meter = new StepMeter();
  for (const slice of batches) {
    for (const members of recordMembers(slice, form, meter)) {
      if (members === undefined) yield;
      else visit(members);
    }
  }
}

/** The fields of a ReadResponse that follow its batches, and the closing brace. */
function positions(answer: ReadOutput): string {
  const response = readResponse(answer);
  return end(toJson(ReadResponseSchema, response, allFields), ["batches"]);
}

/**
 * Completes a partly written object with the fields of `json` that are not in `written`. There must be at least one
 * such field.
 */
function end(json: JsonValue, written: readonly string[]): string {
  const fields = Object.entries(json ?? {}).filter(([name]) => !written.includes(name));
  return JSON.stringify(Object.fromEntries(fields)).slice(1);
}

/** Yields the parts, and drops each from the array so that its memory can be freed. */
function* released(parts: Uint8Array[]): Generator<Uint8Array> {
  for (const [number, part] of parts.entries()) {
    parts[number] = none;
    yield part;
  }
}

function typed(parts: Uint8Array[], contentType: string): Content {
  return { parts: released(parts), length: byteLengthOf(parts), headers: { "content-type": contentType } };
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
