/**
 * Reads over REST: a range of records in the client's preferred format, with headers for continuing the read and for
 * caching.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { ReadRequestSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { logService } from "../../service/operations/log-service.ts";
import type { ReadOutput } from "../../service/operations/read.ts";
import { jsonMaxRecords, readQuery } from "../../service/operations/requests.ts";
import { cacheControl, entityTag, matchesTag, noStore } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { mayGzip } from "../gzip.ts";
import type { WebRequest } from "../web-request.ts";
import type { AnyResponse } from "../web-response.ts";
import { eventsHead, wantsEvents } from "./events.ts";
import { formatOf } from "./format.ts";
import {
  bigintOf,
  consistencyOf,
  digestOf,
  idOf,
  isFollowing,
  numberOf,
  type Query,
  queryOf,
  startOf,
  valueFormOf,
} from "./query.ts";
import { type Representation, recordsResponse } from "./read-body.ts";
import { streamOf } from "./request.ts";

const rangeNames = ["from", "end", "max_records", "max_bytes", "wait_ms", "stream_id", "previous_digest"] as const;
/** The query parameters of a read. */
export const readNames = [...rangeNames, "consistency", "at_least_offset", "format", "values", "follow"] as const;

export async function readRecords(web: WebRequest, api: FrontContext, call: HttpCall): Promise<AnyResponse> {
  const stream = streamOf(web);
  const query = queryOf(web, readNames);
  const representation = representationOf(web, query);
  const { streamId } = idOf(query);
  const request = create(ReadRequestSchema, {
    stream,
    start: startOf(query.get("from")),
    maxRecords: maxRecordsOf(representation, numberOf(query, "max_records")),
    maxBytes: numberOf(query, "max_bytes"),
    waitMs: numberOf(query, "wait_ms"),
    streamId: bigintOf(query, "stream_id"),
    endOffset: bigintOf(query, "end"),
    atLeastOffset: bigintOf(query, "at_least_offset"),
    consistency: consistencyOf(query),
    previousDigest: digestOf(query),
  });
  const answer = await api.pipeline.run(logService.read, readQuery(request, api.limits, "encoded"), call);
  const headers = positionHeaders(answer, query);
  if (web.isHead && wantsEvents(web)) return eventsHead(headers);
  // Some CDNs, such as Cloudflare, ignore `vary`, and would serve the first reader's format to all others.
  headers["cache-control"] = query.has("format") ? cacheControl(api, answer, { stream, streamId }) : noStore;
  // Send the same `vary` header for all formats. Otherwise nginx replaces one cached format with another.
  headers["vary"] = "Accept, Accept-Encoding";
  // Values are arbitrary user data, so browsers must not treat them as a page or a script.
  headers["x-content-type-options"] = "nosniff";
  const tag = entityTag(answer, `${representation.format}.${representation.values ?? ""}`);
  if (tag !== undefined) {
    headers["etag"] = tag;
    if (matchesTag(web.header("if-none-match"), tag)) return new Response(null, { status: 304, headers });
  }
  const gzip = mayGzip(call) ? (parts: Uint8Array[]) => api.gzip.whole(call, parts) : undefined;
  const response = await recordsResponse(answer, representation, { call, headers, gzip });
  // Only the body is left, and each part of it is released when it is sent.
  const length = response instanceof Response ? response.headers.get("content-length") : null;
  if (length !== null) api.responseMemory.correct(call, Number(length));
  return response;
}

function representationOf(web: WebRequest, query: Query): Representation {
  // Called only to validate `follow`. Only a HEAD request gets here with `follow=true`.
  isFollowing(query);
  const format = formatOf(web, query);
  const values = query.has("values") || format === "ndjson" ? valueFormOf(query) : undefined;
  return { format: format === "events" ? "json" : format, values };
}

/**
 * Limits the number of records. In JSON, a record with its offset and time may take thirty times its stored size, so
 * `max_bytes` alone doesn't bound such a response.
 */
function maxRecordsOf({ format, values }: Representation, asked: number): number {
  if (format === "bytes") return 1;
  if (format === "text" || values === undefined) return asked;
  return Math.min(asked === 0 ? jsonMaxRecords : asked, jsonMaxRecords);
}

function positionHeaders(answer: ReadOutput, query: Query): Record<string, string> {
  const { streamId, logStart, nextOffset, highWatermark, lagMs } = answer;
  const headers: Record<string, string> = {
    "tailrace-stream-id": String(streamId),
    "tailrace-first-offset": String(logStart),
    "tailrace-next-offset": String(nextOffset),
    "tailrace-high-watermark": String(highWatermark),
  };
  if (lagMs !== undefined) headers["tailrace-lag-ms"] = String(Math.ceil(lagMs));
  if (answer.isStale) headers["tailrace-stale"] = "true";
  const digest = answer.digest && Buffer.from(answer.digest).toString("hex");
  if (digest !== undefined) headers["tailrace-digest"] = digest;
  if (answer.closeReason) {
    headers["tailrace-closed"] = "true";
    headers["tailrace-close-reason"] = answer.closeReason;
  } else if (nextOffset < Number(query.get("end") ?? Number.POSITIVE_INFINITY)) {
    const next = new URLSearchParams([...query]);
    next.set("from", String(nextOffset));
    next.set("stream_id", String(streamId));
    if (digest !== undefined) next.set("previous_digest", digest);
    headers["link"] = `<?${next}>; rel="next"`;
  }
  return headers;
}
