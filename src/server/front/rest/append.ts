/**
 * Appends by plain HTTP: `POST` and `PUT /v1/streams/NAME/records`. docs/reference/rest.md is the reference.
 *
 * By default the whole body is the value of one record, whatever its content type. It can instead be split into lines
 * or array elements. A body that is split may have any size, and is stored as it arrives (`body-batches.ts`,
 * `body-upload.ts`).
 * @module
 */

import { toJsonString } from "@bufbuild/protobuf";
import { byteOrderMark } from "../../../base/json-field.ts";
import { jsonLineStart } from "../../../base/json-lines.ts";
import { isJsonType } from "../../../model/content-type.ts";
import { invalidField } from "../../../model/errors.ts";
import { RecordFields } from "../../../model/record-fields.ts";
import { RecordsWriter } from "../../../model/records-writer.ts";
import type { StreamSettings } from "../../../model/stream-settings.ts";
import { withDefaults } from "../../../model/with-defaults.ts";
import { decompressChunks, encodingHeader, encodingsIn } from "../../../protocol/compression.ts";
import { RequestBody } from "../../../protocol/request-body.ts";
import { AppendResponseSchema, Routing } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { receiptJson } from "../../../wire/receipt-json.ts";
import { logService } from "../../service/operations/log-service.ts";
import { authorizeOptions } from "../../service/operations/stream-for-append.ts";
import { type BodyFormat, type SplitFormat, wholePayload } from "../body-splitters.ts";
import { bodyOf, type FrontContext, type HttpCall } from "../context.ts";
import { decodeInTurns } from "../in-turns.ts";
import type { WebRequest } from "../web-request.ts";
import { WebResponse } from "../web-response.ts";
import { bodyBatches, type Pace } from "./body-batches.ts";
import { BodyUpload, type UploadTarget } from "./body-upload.ts";
import {
  appendNames,
  conditionsIn,
  creationSettingsIn,
  dueTimeIn,
  idOf,
  oneOf,
  type Query,
  queryOf,
  routingOf,
} from "./query.ts";
import { allFields, streamOf } from "./request.ts";

/** Content types of newline-delimited JSON. */
const jsonLinesType = /^application\/(x-)?(ndjson|jsonl|jsonlines|json-lines)$/;

export async function appendBody(web: WebRequest, api: FrontContext, call: HttpCall): Promise<WebResponse> {
  const stream = streamOf(web);
  const query = queryOf(web, appendNames);
  const asked = splitOf(web, query);
  const paths = { keyField: pathOf(query, "key_field"), timeField: pathOf(query, "time_field") };
  const fields = RecordFields.of(paths, dueTimeIn(query, api.agreedMicros));
  const options = { ...conditionsIn(query), field: "body" };
  const isRefusedElsewhere = routingOf(query) === Routing.REFUSE;
  const { streamId } = idOf(query);
  const settings = creationSettingsIn(query);
  const split = asked === "lines" && takesJson(api, stream, settings) ? "json lines" : asked;
  // A request with a producer is always stored as one batch. Each batch takes one sequence number, so a second batch
  // would take the number of the client's next request, which would then be dropped as a duplicate. A
  // second batch would also repeat the writer sequence.
  if (split !== undefined && options.producer === undefined && options.writerSequence === undefined) {
    const target = { stream, streamId, isRefusedElsewhere, options, settings };
    const upload = await appendStreamed(web, api, call, target, { split, fields }, paceOf(web, api, query));
    const { receipt, recordCount, batchCount } = upload;
    if (receipt === undefined) throw invalidField("body", "it holds no record", "Send at least one record");
    const counts = { ...(batchCount > 1 && { recordCount, batchCount }), ...fields?.missing };
    return receiptResponse(toJsonString(AppendResponseSchema, receipt, allFields), counts);
  }
  api.pipeline.authorizeEarly(logService.append, call, stream);
  const body = await bodyOf(web, api, call);
  // An empty body is an empty record, unless it closes the stream.
  const isRecord = split === undefined && !(options.close && body.length === 0);
  const isMarked = isRecord && body[0] === byteOrderMark[0] && takesJson(api, stream, settings);
  const value = isMarked ? body.subarray(jsonLineStart(body, 0, body.length)) : body;
  const payload = isRecord
    ? oneRecord(value, fields)
    : await decodeInTurns(api, call, wholePayload(body, { split: split ?? "lines", fields }));
  const command = { stream, streamId, payload, message: undefined, isRefusedElsewhere, options, settings };
  const receipt = await api.pipeline.run(logService.append, command, call);
  return receiptResponse(receiptJson(receipt), fields && { ...fields.missing });
}

/** How to split the body. Undefined if the body is one record. @throws {TailraceError} `invalid_field`. */
function splitOf(web: WebRequest, query: Query): SplitFormat | undefined {
  const type = (web.header("content-type")?.split(";", 1)[0] ?? "").trim().toLowerCase();
  const split = query.has("split") ? oneOf(query, "split", { lines: "lines", array: "array" }) : undefined;
  // A browser's `fetch` and `curl -d ''` may send any content type with an empty body.
  const isBareClose = query.get("close") === "true" && web.header("content-length") === "0";
  // The form content type is accepted with `split`, because it is the default of libcurl, and therefore of syslog-ng.
  // Without `split` it is rejected: the request probably comes from `curl -d`, which drops line breaks.
  const isForm = type === "application/x-www-form-urlencoded" && split === undefined && !isBareClose;
  if (isForm || type.startsWith("multipart/")) {
    const hint = "Set the record's content type. With curl, use -H 'content-type: text/plain' --data-binary @FILE";
    throw invalidField("content-type", `a form (${type.slice(0, 80)}) can't be stored as a record`, hint);
  }
  if (split !== "array" && jsonLinesType.test(type)) return "ndjson";
  const isCurlUpload = web.method === "PUT" && type === "";
  return split ?? (isCurlUpload ? "lines" : undefined);
}

/** Whether the stream accepts only JSON, or will if this request creates it. */
function takesJson(api: FrontContext, name: string, given: Partial<StreamSettings> = {}): boolean {
  const state = api.state();
  if (state.kind !== "serving") return false;
  const known = state.streams.list({ prefix: name, limit: 1 }).streams.find((stream) => stream.name === name);
  return isJsonType((known?.settings ?? withDefaults(state.streams.defaults, name, given)).contentType ?? "");
}

function pathOf(query: Query, name: string): string | undefined {
  const path = query.get(name);
  if (path === "") throw invalidField(name, "it is empty", "Name a JSON field, such as id or user.id");
  return path;
}

/**
 * Chooses when partly filled batches are appended. A plain POST of NDJSON that fits into one batch must stay atomic,
 * even if it is chunked and slow. So records are appended as they arrive (`live`) only if the client opts in, with PUT
 * or `split=lines`.
 */
function paceOf(web: WebRequest, api: FrontContext, query: Query): Pace {
  if (Number(web.header("content-length")) <= api.limits.requestMaxBytes) return "sized";
  return web.method === "PUT" || query.get("split") === "lines" ? "live" : "patient";
}

async function appendStreamed(
  web: WebRequest,
  api: FrontContext,
  call: HttpCall,
  target: UploadTarget,
  format: BodyFormat,
  pace: Pace,
): Promise<BodyUpload> {
  const encodings = encodingsIn(web.header(encodingHeader));
  await api.pipeline.hold(logService.append, target.stream, call);
  // Only the last batch closes the stream, and a denial must precede the first.
  authorizeOptions(api, target.stream, target.options, call);
  const memory = api.bodyMemory.of(call);
  const received = new RequestBody(call.channel, call, { memory: api.bodyMemory.streamed(call), framing: "none" });
  const chunks = decompressChunks(received, encodings, { maxBytes: api.limits.requestMaxBytes, memory });
  const upload = new BodyUpload(api, call, target);
  try {
    for await (const batch of bodyBatches(api, call, chunks, format, pace)) await upload.append(batch);
    await upload.finish();
    return upload;
  } catch (error) {
    throw upload.explain(error);
  } finally {
    // End the body first: a decoder can't end while it waits for input.
    for (const iterator of [received, chunks]) iterator.return?.().catch(() => {});
  }
}

function oneRecord(value: Uint8Array, fields: RecordFields | undefined): Uint8Array {
  return RecordsWriter.payloadOf(value, 0, value.length, fields?.encode(value));
}

/** Adds the counts to the receipt's JSON object. They are strings of digits, like the offsets. */
function receiptResponse(receipt: string, counts: Readonly<Record<string, number>> | undefined): WebResponse {
  const members = counts && Object.entries(counts).map(([name, count]) => `,"${name}":"${count}"`);
  const body = members === undefined ? receipt : `${receipt.slice(0, -1)}${members.join("")}}`;
  return new WebResponse(200, { "content-type": "application/json" }, Buffer.from(body));
}
