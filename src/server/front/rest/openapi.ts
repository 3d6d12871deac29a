/**
 * The OpenAPI document of the REST interface. Tests compare it with the routes, their parameters and real responses.
 * @module
 */

import { ScalarType } from "@bufbuild/protobuf";
import { closeReasons, givenCloseReasons } from "../../../model/close-reason.ts";
import { restPrefix } from "../paths.ts";
import { problemType } from "../problems.ts";
import { eventsType } from "./format.ts";
import { fieldOf, type MessageRoute, messageRoutes, wordsOf } from "./message-route.ts";
import { allSchemas, bodySchemaOf, digits, ref, responseSchemaOf, type Schema, text } from "./openapi-schemas.ts";
import { appendNames } from "./query.ts";
import { readNames } from "./read.ts";
import { getSnapshotNames, setSnapshotNames } from "./snapshots.ts";

const count: Schema = { type: "integer", minimum: 0 };
const binary: Schema = { type: "string", format: "binary" };
const oneOf = (...words: string[]): Schema => ({ type: "string", enum: words });

const schemasByScalar: Partial<Record<ScalarType, Schema>> = {
  [ScalarType.UINT64]: digits,
  [ScalarType.UINT32]: count,
  [ScalarType.BOOL]: { type: "boolean" },
};

/** Schema and description of each query parameter. */
const parameters = {
  from: [text, "An offset, earliest (default), latest, -N for N records before the end, or an RFC 3339 time"],
  offset: [text, "The offset after the last record that the state includes, also in the form of Durable Streams"],
  allow_empty: [{ type: "boolean" }, "Accept an empty body as the state"],
  end: [digits, "Stop before this offset"],
  max_records: [count, "Maximum number of records in the response"],
  max_bytes: [count, "Soft limit for the stored bytes in the response; 1 MiB by default"],
  wait_ms: [count, "Long polling: wait up to this time for a record"],
  stream_id: [digits, "Fail unless the stream still has this id"],
  previous_digest: [
    text,
    "Fail if a restore or recovery has replaced the records before from. The header tailrace-digest of the last read; empty at first",
  ],
  consistency: [oneOf("local", "linearizable"), "How fresh the response must be, in a cluster"],
  at_least_offset: [digits, "Before reading, wait up to wait_ms until the node has all records below this offset"],
  format: [oneOf("json", "ndjson", "text", "bytes"), "The format of the response; overrides the Accept header"],
  values: [
    oneOf("text", "json", "base64"),
    "How values are encoded in JSON. If set, a JSON response is a list of records",
  ],
  follow: [{ type: "boolean" }, "Send Server-Sent Events"],
  heartbeat_ms: [count, "For Server-Sent Events: the heartbeat interval, 100 to 5000"],
  last_event_id: [text, "For Server-Sent Events: continue after this event. The Last-Event-ID header takes precedence"],
  stream: [{ type: "array", items: text }, "The streams to follow"],
  split: [oneOf("lines", "array"), "Store a record for each line, or for each element of a JSON array"],
  key_field: [text, "The JSON field to use as each record's key, such as user.id"],
  time_field: [text, "The JSON field to use as each record's time"],
  delay: [text, "Hold each record back from groups and subscriptions for this long: seconds, or a time such as 2h"],
  due: [text, "Hold the records back from groups and subscriptions until this time (RFC 3339)"],
  routing: [
    oneOf("pass_on", "refuse"),
    "If another node leads the stream, pass_on forwards the request, and refuse fails with an error that names the leader",
  ],
  producer_id: [text, "The producer of an exactly-once append: a UUID, or 32 hexadecimal digits"],
  producer_epoch: [count, "The producer's epoch. A higher epoch fences off the lower ones"],
  producer_sequence: [digits, "The sequence number of the producer's batch, starting at 0"],
  fence: [text, "The current fence token"],
  expected_offset: [digits, "Append only at this offset"],
  writer_sequence: [text, "Append only if this text sorts after the stream's last writer sequence"],
  close: [{ type: "boolean" }, "Close the stream with these records. The body may be empty"],
  close_reason: [oneOf(...givenCloseReasons), "With `close`: why the stream is closed. Default: done"],
  content_type: [text, "If this append creates the stream: its content type"],
  expires_at: [text, "If this append creates the stream: the RFC 3339 time at which it is deleted"],
  idle_ttl: [text, "If this append creates the stream: delete it after this time without a use, such as 90s or 1d"],
  writer_timeout: [text, "If this append creates the stream: close it after this time without a sign of its writer"],
} satisfies Record<string, readonly [Schema, string]>;

type Parameter = keyof typeof parameters;

interface Operation {
  readonly summary: string;
  readonly query?: readonly Parameter[];
  /** Replaces the usual descriptions of parameters. */
  readonly meanings?: Partial<Record<Parameter, string>>;
  /** Request headers, with their descriptions. */
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Schema;
  readonly responses: Readonly<Record<number, Schema>>;
}

function operation(
  operationId: string,
  { summary, query = [], meanings, headers = {}, body, responses }: Operation,
): Schema {
  const inQuery = query.map((name) => {
    const [schema, description] = parameters[name];
    return { name, in: "query", required: name === "stream", description: meanings?.[name] ?? description, schema };
  });
  const inHeaders = Object.entries(headers).map(([name, description]) => ({
    name,
    in: "header",
    description,
    schema: text,
  }));
  return {
    operationId,
    summary,
    parameters: [...inQuery, ...inHeaders],
    requestBody: body,
    responses: { ...responses, default: { $ref: "#/components/responses/Problem" } },
  };
}

function response(description: string, schemasByType: Readonly<Record<string, Schema>>, headers?: Schema): Schema {
  return { description, headers, content: contentOf(schemasByType) };
}

function jsonResponse(description: string, name: string, headers?: Schema): Schema {
  return response(description, { "application/json": ref(name) }, headers);
}

function contentOf(schemasByType: Readonly<Record<string, Schema>>): Schema {
  return Object.fromEntries(Object.entries(schemasByType).map(([type, schema]) => [type, { schema }]));
}

const header = (description: string, schema = digits): Schema => ({ description, schema });
const streamHeaders = {
  "Tailrace-Stream-Id": header("The id of the stream"),
  "Tailrace-First-Offset": header("The offset of the stream's first record"),
  "Tailrace-Next-Offset": header("The offset that the next append gets"),
  "Tailrace-Closed": header("Present if the stream is closed", oneOf("true")),
  "Tailrace-Close-Reason": header("With Tailrace-Closed: why the stream was closed", oneOf(...closeReasons)),
  "Tailrace-Stale": header("Present if the node has lost contact with the leader", oneOf("true")),
};
const readHeaders = {
  ...streamHeaders,
  "Tailrace-Next-Offset": header("The offset to read from next"),
  "Tailrace-Closed": header("Present if the response reaches the end of a closed stream", oneOf("true")),
  "Tailrace-High-Watermark": header("The offset after the stream's last record"),
  "Tailrace-Lag-Ms": header("How far this node may be behind the leader"),
  "Tailrace-Digest": header("The previous_digest of the next read, if this read had that parameter", text),
  Link: header("The URL of the next read. Absent at the offset in `end`, and at the end of a closed stream", text),
  ETag: header("Present only if the response has the complete requested range", text),
};
const snapshotHeaders = {
  "Tailrace-Stream-Id": readHeaders["Tailrace-Stream-Id"],
  "Tailrace-First-Offset": readHeaders["Tailrace-First-Offset"],
  "Tailrace-High-Watermark": readHeaders["Tailrace-High-Watermark"],
  "Tailrace-Stale": readHeaders["Tailrace-Stale"],
  "Tailrace-Next-Offset": header("The snapshot's offset, from which to read next"),
  "Stream-Next-Offset": header("The same offset, for Durable Streams", text),
  "Tailrace-Digest": header("The previous_digest of that read", text),
  ETag: header("Identifies the snapshot", text),
};
const lastEventId = { "Last-Event-ID": "For Server-Sent Events: continue after this event" };
const events = {
  ...text,
  description: "Each message is a JsonRecord. Other events: heartbeat, gap, end, deleted, reconnect, failure",
};

const nameInPath = {
  name: "name",
  in: "path",
  required: true,
  description: "The name of the stream. A slash may be written as / or %2F",
  schema: { type: "string", pattern: "^[a-zA-Z0-9._/-]{1,255}$" },
  example: "orders",
};

const segmentInPath = {
  name: "name",
  in: "path",
  required: true,
  schema: { type: "string", pattern: "^[a-zA-Z0-9._-]{1,255}$" },
  example: "billing",
};

const append: Operation = {
  summary: "Append one record of any type, or a record for each line or element",
  query: appendNames,
  body: {
    content: contentOf({
      "text/plain": text,
      "application/json": { type: "object", description: "Any JSON value, not only an object" },
      "application/x-ndjson": text,
      "application/octet-stream": binary,
    }),
  },
  responses: { 200: jsonResponse("The records are durable", "Receipt") },
};

const read: Operation = {
  summary: "Read records, wait for them, or follow the stream",
  query: [...readNames, "heartbeat_ms", "last_event_id"],
  headers: { "If-None-Match": "The ETag of an earlier response", ...lastEventId },
  responses: {
    200: response(
      "The records",
      {
        "application/json": { anyOf: [ref("RecordList"), ref("ReadResponse")] },
        "application/x-ndjson": { ...text, description: "A JsonRecord on each line" },
        "text/plain": text,
        "application/octet-stream": binary,
        [eventsType]: events,
      },
      readHeaders,
    ),
    204: { description: "format=bytes found no record, or the stream has ended according to the last event id" },
    304: { description: "The ETag in If-None-Match is still valid" },
  },
};

function page(operationId: string, summary: string, type: string, more: Operation["responses"] = {}): Schema {
  const schema = type === "application/json" ? { type: "object" } : text;
  return {
    get: operation(operationId, { summary, responses: { 200: response(summary, { [type]: schema }), ...more } }),
  };
}

const paths: Record<string, Schema> = {
  "/v1/streams/{name}/records": {
    parameters: [nameInPath],
    post: operation("appendRecords", append),
    put: operation("uploadRecords", {
      ...append,
      summary: "Like POST, for curl -T. Without a content type, each line is a record",
    }),
    get: operation("readRecords", read),
  },
  "/v1/snapshots/{name}": {
    parameters: [nameInPath],
    put: operation("setSnapshot", {
      summary: "Save the application's state for an offset",
      query: setSnapshotNames,
      meanings: {
        previous_digest: "Fail if the stream has another history. The header tailrace-digest that came with the offset",
        last_event_id: "The whole position: the id of the last Server-Sent Event that the state includes",
      },
      body: { content: contentOf({ "application/octet-stream": binary, "*/*": binary }) },
      responses: { 200: jsonResponse("The snapshot is durable", "SetSnapshotResponse") },
    }),
    get: operation("getSnapshot", {
      summary: "Get the stream's snapshot",
      query: getSnapshotNames,
      meanings: { at_least_offset: "Ask the leader unless the node has a snapshot at this offset or a higher one" },
      headers: { "If-None-Match": "The ETag of an earlier response" },
      responses: {
        200: response("The value, with its content type", { "*/*": binary }, snapshotHeaders),
        304: { description: "The ETag in If-None-Match is still valid" },
      },
    }),
  },
  "/v1/events": {
    get: operation("followStreams", {
      summary: "Follow several streams by Server-Sent Events",
      query: ["stream", "from", "values", "heartbeat_ms", "last_event_id"],
      headers: lastEventId,
      responses: {
        200: response("The events", { [eventsType]: events }),
        204: { description: "All streams have ended, according to the last event id" },
      },
    }),
  },
  "/v1/streams/{name}": {
    head: operation("getOffsets", {
      summary: "Get the first and the next offset",
      responses: { 200: { description: "The stream exists", headers: streamHeaders } },
    }),
  },
  "/v1/session": {
    post: operation("beginSession", {
      summary: "Turn the bearer token of a web page into a cookie",
      responses: { 204: { description: "The cookie is set" } },
    }),
    delete: operation("endSession", {
      summary: "Remove the session cookie",
      responses: { 204: { description: "The cookie is removed" } },
    }),
  },
  "/": page("getExamples", "Examples to try", "text/plain"),
  "/healthz": page("getLiveness", "The process is alive", "text/plain"),
  "/readyz": page("getReadiness", "The node is ready for clients", "application/json", {
    503: response("The node is not ready", { "application/json": { type: "object" } }),
  }),
  "/version": page("getVersion", "The version of the node", "application/json"),
  "/metrics": page("getMetrics", "Metrics for Prometheus", "text/plain"),
  "/openapi.json": page("getOpenApi", "This document", "application/json"),
};

for (const route of messageRoutes) {
  const { path, method } = route.rest;
  const named = path.includes("{name}") && { parameters: [path.startsWith(restPrefix) ? nameInPath : segmentInPath] };
  paths[path] = { ...named, ...paths[path], [method.toLowerCase()]: declaredOperation(route) };
}

/** The entry of a route that its operation declares. */
function declaredOperation(route: MessageRoute): Schema {
  const { operationId = route.method.localName, summary, result, created, query, body } = route.rest;
  const inQuery = Object.entries(query).map(([name, { field, description, ifMissing }]) => {
    const { scalar, enum: choices } = fieldOf(route, field);
    const schema = choices
      ? { ...text, enum: Object.keys(wordsOf(choices)) }
      : (schemasByScalar[scalar ?? ScalarType.STRING] ?? text);
    return { name, in: "query", required: ifMissing !== undefined, description, schema };
  });
  const { name } = responseSchemaOf(route);
  const headers = route.rest.response === "stream" && !route.isChange ? streamHeaders : undefined;
  const responses = { 200: jsonResponse(result, name, headers), ...(created && { 201: jsonResponse(created, name) }) };
  const sent = bodySchemaOf(route);
  const requestBody = sent && {
    content: contentOf({ "application/json": ref(sent.name) }),
    ...(body === "settings" && { required: true }),
  };
  return { ...operation(operationId, { summary, responses }), parameters: inQuery, requestBody };
}

/** The document is public, so it states the version of the interface, not the node's version. */
export const openApiDocument: Schema = {
  openapi: "3.1.0",
  info: {
    title: "tailrace",
    version: "1",
    description: "A durable, replicated log. Offsets and ids are strings of digits.",
    license: { name: "Apache-2.0", identifier: "Apache-2.0" },
  },
  // Relative to this document, so that it works behind a proxy and below a prefix.
  servers: [{ url: "." }],
  security: [{}, { token: [] }, { certificate: [] }],
  paths,
  components: {
    schemas: allSchemas(),
    responses: { Problem: response("The request failed", { [problemType]: ref("Problem") }) },
    securitySchemes: { token: { type: "http", scheme: "bearer" }, certificate: { type: "mutualTLS" } },
  },
};
