/**
 * Appends by plain HTTP:
 *
 *     POST /v1/streams/NAME/records?stream_id=&producer_id=&producer_epoch=&producer_sequence=&fence=&expected_offset=
 *                                        &routing=
 *
 * The body is the value of one record, whatever its content type, even JSON. Exceptions: in newline-delimited JSON
 * (`application/x-ndjson`) each line is a record, and all lines are one batch. Form content types are rejected: they
 * are the default of `curl -d`, which also drops line breaks.
 * @module
 */
import { fromBinary, toJsonString } from "@bufbuild/protobuf";
import type { Context } from "hono";
import { invalidField } from "../../base/errors.ts";
import { RecordsWriter } from "../../base/records-writer.ts";
import { wideEncoding } from "../../base/text-file.ts";
import { AppendResponseSchema, Routing } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { ApiEnv } from "./app.ts";
import { append } from "./append.ts";
import type { Call } from "./call.ts";
import type { ApiContext } from "./context.ts";
import { conditionNames, conditionsIn, routingOf } from "./rest-query.ts";
import { allFields, bodyOf, idOf, json, queryOf, streamOf } from "./rest-request.ts";

/** Content types of newline-delimited JSON. */
const jsonLinesType = /^application\/(x-)?(ndjson|jsonl|jsonlines|json-lines)$/;
const formType = /^(application\/x-www-form-urlencoded|multipart\/.*)$/;
const newline = 0x0a;
const carriageReturn = 0x0d;

export async function appendBody(c: Context<ApiEnv>, api: ApiContext, call: Call): Promise<Response> {
  call.fate = "nothing_written";
  const stream = streamOf(c);
  const query = queryOf(c, ["stream_id", "routing", ...conditionNames]);
  const type = contentType(c.req.header("content-type"));
  const body = await bodyOf(c, api, call);
  const payload = jsonLinesType.test(type) ? recordForEachLine(body) : oneRecord(body);
  const options = { ...conditionsIn(query), field: "body" };
  const isRefusedElsewhere = routingOf(query) === Routing.REFUSE;
  const command = () => ({ stream, ...idOf(query), payload, isRefusedElsewhere, options });
  const response = fromBinary(AppendResponseSchema, await append(api, command, call));
  return json(toJsonString(AppendResponseSchema, response, allFields), {});
}

/** The type without its parameters. @throws {TailraceError} `invalid_field`: it is a form's. */
function contentType(header = ""): string {
  const type = (header.split(";", 1)[0] ?? "").trim().toLowerCase();
  if (!formType.test(type)) return type;
  const todo = "Name the type of the record: with curl, add -H 'content-type: text/plain' and use --data-binary @FILE";
  throw invalidField("content-type", `a form (${type.slice(0, 80)}) is not a record`, todo);
}

function oneRecord(value: Uint8Array): Uint8Array {
  const writer = new RecordsWriter(value.length + 16);
  writer.add(value);
  return writer.take();
}

/** Empty lines are left out. @throws {TailraceError} `invalid_field`: lines of UTF-16 and UTF-32 text don't end with one byte. */
function recordForEachLine(body: Uint8Array): Uint8Array {
  const encoding = wideEncoding(body);
  if (encoding) throw invalidField("body", `it is ${encoding} text`, "Send newline-delimited JSON as UTF-8");
  const writer = new RecordsWriter(body.length + 16);
  for (let start = 0; start < body.length; ) {
    const found = body.indexOf(newline, start);
    const next = found < 0 ? body.length : found + 1;
    let end = found < 0 ? body.length : found;
    if (end > start && body[end - 1] === carriageReturn) end--;
    if (end > start) writer.add(body, start, end);
    start = next;
  }
  return writer.take();
}
