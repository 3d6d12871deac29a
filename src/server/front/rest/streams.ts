/**
 * StreamService over REST: list, create, describe, configure, trim and delete.
 * @module
 */
import { create, fromJsonString, toJson, toJsonString } from "@bufbuild/protobuf";
import { invalidField } from "../../../base/errors.ts";
import {
  CreateStreamRequestSchema,
  DeleteStreamRequestSchema,
  DeleteStreamResponseSchema,
  GetStreamRequestSchema,
  ListStreamsRequestSchema,
  type Stream,
  StreamSchema,
  type StreamSettings,
  StreamSettingsSchema,
  TrimStreamRequestSchema,
  TrimStreamResponseSchema,
  UpdateStreamRequestSchema,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import type { RequestContext } from "../../api/app.ts";
import { noStore } from "../caching.ts";
import type { Call } from "../../service/call/call.ts";
import type { ApiContext } from "../../service/context.ts";
import { createStream, deleteStream, getStream, listStreams, trimStream, updateStream } from "../../service/operations/streams.ts";
import { checkedJsonText } from "../../protocol/json-text.ts";
import { bigintOf, numberOf, type Query, queryOf } from "./query.ts";
import { allFields, bodyOf, json, streamOf } from "./request.ts";

const uncached = { "cache-control": noStore };

export async function listAll(c: RequestContext, api: ApiContext, call: Call): Promise<Response> {
  const query = queryOf(c, ["prefix", "page_size", "page_token"]);
  const request = create(ListStreamsRequestSchema, {
    prefix: query.get("prefix") ?? "",
    pageSize: numberOf(query, "page_size"),
    pageToken: query.get("page_token") ?? "",
  });
  const { streams, nextPageToken } = await listStreams(api, request, call);
  const page = { streams: streams.map((stream) => toJson(StreamSchema, stream, allFields)) };
  // Omit an empty `nextPageToken`, because clients may take its mere presence as a sign that there are more pages.
  if (nextPageToken === "") return json(JSON.stringify(page), uncached);
  const next = new URLSearchParams([...query.set("page_token", nextPageToken)]);
  return json(JSON.stringify({ ...page, nextPageToken }), { ...uncached, link: `<?${next}>; rel="next"` });
}

/** Creates the stream. The body is optional, and holds the stream's settings. */
export async function createOne(c: RequestContext, api: ApiContext, call: Call): Promise<Response> {
  const name = streamOf(c);
  queryOf(c, []);
  const body = await bodyOf(c, api, call);
  const request = create(CreateStreamRequestSchema, {
    name,
    settings: body.length === 0 ? undefined : settingsIn(body),
  });
  const { stream, created } = await createStream(api, request, call);
  return streamResponse(stream, created ? 201 : 200);
}

export async function describeOne(c: RequestContext, api: ApiContext, call: Call): Promise<Response> {
  const name = streamOf(c);
  queryOf(c, []);
  const { stream } = await getStream(api, create(GetStreamRequestSchema, { name }), call);
  return streamResponse(stream);
}

/** Changes the settings that are in the body. */
export async function changeSettings(c: RequestContext, api: ApiContext, call: Call): Promise<Response> {
  const name = streamOf(c);
  const query = conditionalQuery(c, ["expected_version", "stream_id"]);
  const request = create(UpdateStreamRequestSchema, {
    name,
    streamId: bigintOf(query, "stream_id"),
    expectedSettingsVersion: bigintOf(query, "expected_version"),
    settings: settingsIn(await bodyOf(c, api, call)),
  });
  const { stream } = await updateStream(api, request, call);
  return streamResponse(stream);
}

export async function trimOne(c: RequestContext, api: ApiContext, call: Call): Promise<Response> {
  const name = streamOf(c);
  const query = conditionalQuery(c, ["before", "stream_id"]);
  const logStart = bigintOf(query, "before");
  if (logStart === undefined) {
    const todo = "Add ?before=OFFSET to delete the records below that offset. To delete the stream, omit /records";
    throw invalidField("before", "it is missing", todo);
  }
  const request = create(TrimStreamRequestSchema, { name, logStart, streamId: bigintOf(query, "stream_id") });
  return json(toJsonString(TrimStreamResponseSchema, await trimStream(api, request, call), allFields), uncached);
}

export async function deleteOne(c: RequestContext, api: ApiContext, call: Call): Promise<Response> {
  const name = streamOf(c);
  const streamId = bigintOf(conditionalQuery(c, ["stream_id"]), "stream_id");
  const request = create(DeleteStreamRequestSchema, { name, streamId });
  return json(toJsonString(DeleteStreamResponseSchema, await deleteStream(api, request, call), allFields), uncached);
}

/**
 * Parses the query of a request that changes a stream. Conditional headers are rejected, because ignoring them would
 * mislead the client.
 */
function conditionalQuery(c: RequestContext, known: readonly string[]): Query {
  const header = ["if-match", "if-unmodified-since"].find((name) => (c.req.header(name) ?? "*") !== "*");
  if (header === undefined) return queryOf(c, known);
  throw invalidField(header, "streams have no entity tags or dates", "Use the parameter stream_id as the condition");
}

function settingsIn(body: Uint8Array): StreamSettings {
  try {
    return fromJsonString(StreamSettingsSchema, checkedJsonText(StreamSettingsSchema, body, "reject"));
  } catch (error) {
    const why = error instanceof Error ? error.message.slice(0, 200) : "it can't be parsed";
    const todo =
      'Send only the settings, as JSON. Write seconds and bytes without a unit: {"retentionAgeS": "604800"}. ' +
      "To append, add /records to the path";
    throw invalidField("body", why, todo);
  }
}

function streamResponse(stream: Stream = create(StreamSchema), status = 200): Response {
  // A settings version of 0 means that fields are hidden, because the caller lacks read permission. Omit those fields
  // instead of showing zeros.
  if (stream.settingsVersion === 0n) return json(toJsonString(StreamSchema, stream), uncached, status);
  const headers = {
    ...uncached,
    "tailrace-stream-id": String(stream.id),
    "tailrace-first-offset": String(stream.logStart),
    "tailrace-next-offset": String(stream.highWatermark),
  };
  return json(toJsonString(StreamSchema, stream, allFields), headers, status);
}
