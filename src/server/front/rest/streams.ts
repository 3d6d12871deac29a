/**
 * StreamService over REST: list, create, describe and configure streams, and set the defaults of a prefix.
 * @module
 */

import { create, fromJsonString, toJson, toJsonString } from "@bufbuild/protobuf";
import { invalidField } from "../../../model/errors.ts";
import { checkedJsonText } from "../../../protocol/json-text.ts";
import {
  CreateStreamRequestSchema,
  GetStreamRequestSchema,
  ListStreamsRequestSchema,
  SetDefaultsRequestSchema,
  SetDefaultsResponseSchema,
  type Stream,
  StreamSchema,
  type StreamSettings,
  StreamSettingsSchema,
  UpdateStreamRequestSchema,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { streamService } from "../../service/operations/streams.ts";
import { noStore } from "../caching.ts";
import { bodyOf, type FrontContext, type HttpCall } from "../context.ts";
import type { WebRequest } from "../web-request.ts";
import { json } from "../web-response.ts";
import { bigintOf, conditionalQuery, numberOf, queryOf } from "./query.ts";
import { allFields, streamOf } from "./request.ts";

const uncached = { "cache-control": noStore };

export async function listAll(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Response> {
  const query = queryOf(web, ["prefix", "page_size", "page_token"]);
  const request = create(ListStreamsRequestSchema, {
    prefix: query.get("prefix") ?? "",
    pageSize: numberOf(query, "page_size"),
    pageToken: query.get("page_token") ?? "",
  });
  const { streams, nextPageToken, stale } = await api.pipeline.run(streamService.listStreams, request, call);
  const page = { streams: streams.map((stream) => toJson(StreamSchema, stream, allFields)), stale };
  // Omit an empty `nextPageToken`, because clients may take its mere presence as a sign that there are more pages.
  if (nextPageToken === "") return json(JSON.stringify(page), uncached);
  const next = new URLSearchParams([...query.set("page_token", nextPageToken)]);
  return json(JSON.stringify({ ...page, nextPageToken }), { ...uncached, link: `<?${next}>; rel="next"` });
}

/** Creates the stream. The body is optional, and holds the stream's settings. */
export async function createOne(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Response> {
  const name = streamOf(web);
  queryOf(web, []);
  api.pipeline.authorizeEarly(streamService.createStream, call, name);
  const body = await bodyOf(web, api, call);
  const request = create(CreateStreamRequestSchema, {
    name,
    settings: body.length === 0 ? undefined : settingsIn(body),
  });
  const { stream, created } = await api.pipeline.run(streamService.createStream, request, call);
  return streamResponse(stream, created ? 201 : 200);
}

export async function describeOne(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Response> {
  const name = streamOf(web);
  queryOf(web, []);
  const request = create(GetStreamRequestSchema, { name });
  const { stream, stale } = await api.pipeline.run(streamService.getStream, request, call);
  return streamResponse(stream, 200, stale);
}

/** Changes the settings that are in the body. */
export async function changeSettings(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Response> {
  const name = streamOf(web);
  const query = conditionalQuery(web, ["expected_version", "stream_id"]);
  api.pipeline.authorizeEarly(streamService.updateStream, call, name);
  const request = create(UpdateStreamRequestSchema, {
    name,
    streamId: bigintOf(query, "stream_id"),
    expectedSettingsVersion: bigintOf(query, "expected_version"),
    settings: settingsIn(await bodyOf(web, api, call)),
  });
  const { stream } = await api.pipeline.run(streamService.updateStream, request, call);
  return streamResponse(stream);
}

/** Replaces the defaults of a prefix with the settings in the body. DELETE removes them. */
export async function changeDefaults(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Response> {
  const prefix = queryOf(web, ["prefix"]).get("prefix");
  // An empty prefix is more likely an unset variable than a wish to change all streams.
  if (!prefix)
    throw invalidField("prefix", "it is missing or empty", "Add ?prefix=answers/, or ?prefix=* for all streams");
  const settings = web.method === "DELETE" ? undefined : settingsIn(await bodyOf(web, api, call));
  const request = create(SetDefaultsRequestSchema, { prefix, settings });
  const response = await api.pipeline.run(streamService.setDefaults, request, call);
  return json(toJsonString(SetDefaultsResponseSchema, response, allFields), uncached);
}

function settingsIn(body: Uint8Array): StreamSettings {
  try {
    return fromJsonString(StreamSettingsSchema, checkedJsonText(StreamSettingsSchema, body, "reject"));
  } catch (error) {
    const why = error instanceof Error ? error.message.slice(0, 200) : "it can't be parsed";
    const hint =
      'Send only the settings, as JSON. Write seconds and bytes without a unit: {"retentionAgeS": "604800"}. ' +
      "To append, add /records to the path";
    throw invalidField("body", why, hint);
  }
}

function streamResponse(stream: Stream = create(StreamSchema), status = 200, isStale = false): Response {
  // A settings version of 0 means that fields are hidden, because the caller lacks read permission. Omit those fields
  // instead of showing zeros.
  if (stream.settingsVersion === 0n) return json(toJsonString(StreamSchema, stream), uncached, status);
  const headers = {
    ...uncached,
    "tailrace-stream-id": String(stream.id),
    "tailrace-first-offset": String(stream.logStart),
    "tailrace-next-offset": String(stream.highWatermark),
    ...(stream.closed && { "tailrace-closed": "true" }),
    ...(isStale && { "tailrace-stale": "true" }),
  };
  return json(toJsonString(StreamSchema, stream, allFields), headers, status);
}
