/**
 * The bodies of the REST routes for streams, where they differ from the messages of the RPCs.
 * @module
 */

import { create, isFieldSet, type JsonValue, toJson, toJsonString } from "@bufbuild/protobuf";
import type { Steps } from "../../../base/steps.ts";
import { invalidField } from "../../../model/errors.ts";
import { decodeJson } from "../../../protocol/json-steps.ts";
import { toCloseReason } from "../../../wire/close-reason.ts";
import {
  type ListStreamsResponse,
  type Stream,
  StreamSchema,
  type StreamSettings,
  StreamSettingsSchema,
  StreamState,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { noStore } from "../caching.ts";
import { json } from "../web-response.ts";
import type { Query } from "./query.ts";
import { allFields } from "./request.ts";

const uncached = { "cache-control": noStore };

export function pageResponse({ streams, nextPageToken, stale }: ListStreamsResponse, query: Query): Response {
  const page = { streams: streams.map(listedJson), stale };
  // Omit an empty `nextPageToken`, because clients may take its mere presence as a sign that there are more pages.
  if (nextPageToken === "") return json(JSON.stringify(page), uncached);
  const next = new URLSearchParams([...query.set("page_token", nextPageToken)]);
  return json(JSON.stringify({ ...page, nextPageToken }), { ...uncached, link: `<?${next}>; rel="next"` });
}

/** The offsets, size and close of an unavailable stream are unknown. Zeros would describe it as empty and open. */
function listedJson(stream: Stream): JsonValue {
  const all = toJson(StreamSchema, stream, allFields);
  if (stream.state !== StreamState.UNAVAILABLE) return all;
  const known = StreamSchema.fields.filter((field) => isFieldSet(stream, field)).map(({ jsonName }) => jsonName);
  return Object.fromEntries(Object.entries(all ?? {}).filter(([name]) => known.includes(name)));
}

export function* settingsIn(body: Uint8Array): Steps<StreamSettings> {
  try {
    return yield* decodeJson(StreamSettingsSchema, body);
  } catch (error) {
    const why = error instanceof Error ? error.message.slice(0, 200) : "it can't be parsed";
    const hint =
      'Send only the settings, as JSON. Write seconds and bytes without a unit: {"retentionAgeS": "604800"}. ' +
      "To append, add /records to the path";
    throw invalidField("body", why, hint);
  }
}

/** The response of CreateStream, GetStream or UpdateStream. */
export interface StreamResult {
  readonly stream?: Stream;
  readonly created?: boolean;
  readonly stale?: boolean;
}

export function streamResponse({ stream = create(StreamSchema), created, stale }: StreamResult): Response {
  const status = created ? 201 : 200;
  // A settings version of 0 means that fields are hidden, because the caller lacks read permission. Omit those fields
  // instead of showing zeros.
  if (stream.settingsVersion === 0n) return json(toJsonString(StreamSchema, stream), uncached, status);
  const headers = {
    ...uncached,
    "tailrace-stream-id": String(stream.id),
    "tailrace-first-offset": String(stream.logStart),
    "tailrace-next-offset": String(stream.highWatermark),
    ...(stream.closed && { "tailrace-closed": "true", "tailrace-close-reason": toCloseReason(stream.closeReason) }),
    ...(stale && { "tailrace-stale": "true" }),
  };
  return json(toJsonString(StreamSchema, stream, allFields), headers, status);
}
