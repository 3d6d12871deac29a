/**
 * Long polls, HEAD, and the parts that all reads share.
 *
 * A reader's first request is linearizable, so it sees what its client has written through any node. A long poll with a
 * cursor continues a live read. It is served from this node's copy, without asking the leader.
 * @module
 */

import { anyBytesType, mediaTypeOf } from "../../../model/content-type.ts";
import { invalidField } from "../../../model/errors.ts";
import type { Start } from "../../../stream/types.ts";
import { durableStreams, type StreamHead } from "../../service/operations/durable-streams.ts";
import type { ReadOutput } from "../../service/operations/read.ts";
import { maxBytesOf, type ReadQuery } from "../../service/operations/requests.ts";
import { cacheBriefly, closeTag, matchesTag, noStore } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { gzipHeaders, mayGzip } from "../gzip.ts";
import { encodeInTurns, sharedEncoding } from "../in-turns.ts";
import type { WebRequest } from "../web-request.ts";
import { type AnyResponse, WebResponse } from "../web-response.ts";
import { bodyOfSlices } from "./messages.ts";
import { isCursorOf, nextCursor, parseCursor, parseOffset } from "./offsets.ts";
import { contentHeaders, type HeaderFields, positionHeaders } from "./reply.ts";

/** How long a long poll waits. Proxies and serverless platforms commonly end a silent request after 30 seconds. */
const longPollMaxMs = 15_000;

/** The query of a GET. */
export interface Reading {
  readonly start: Extract<Start, { at: "offset" | "earliest" | "latest" }>;
  /** 0 if the request has none. */
  readonly cursor: number;
  /** Set if the request continues a live read: whether that was a read of this stream, and not of an earlier one. */
  readonly continues: ((streamId: number) => boolean) | undefined;
}

/** Ignores unknown parameters, as the protocol demands. @throws {TailraceError} `invalid_field` */
export function readingIn({ query }: WebRequest): Reading {
  const live = query.get("live") ?? undefined;
  if (live !== undefined && live !== "long-poll" && live !== "sse") {
    throw invalidField("live", `${JSON.stringify(live.slice(0, 80))} is not a mode`, "Use long-poll or sse");
  }
  const offsets = query.getAll("offset");
  if (offsets.length > 1) throw invalidField("offset", `it is given ${offsets.length} times`, "Give it once");
  if (offsets.length === 0 && live !== undefined) {
    throw invalidField("offset", "a live read needs one", "Add offset=-1 for all messages, or offset=now for new ones");
  }
  const start = startOf(offsets[0] ?? "-1");
  const cursor = parseCursor(query.get("cursor"));
  const continues =
    start.at === "offset" && cursor > 0 ? (streamId: number) => isCursorOf(cursor, streamId) : undefined;
  return { start, cursor, continues };
}

function startOf(offset: string): Reading["start"] {
  if (offset === "-1") return { at: "earliest" };
  return offset === "now" ? { at: "latest" } : { at: "offset", offset: parseOffset(offset, "offset") };
}

export async function longPoll(
  web: WebRequest,
  api: FrontContext,
  call: HttpCall,
  stream: string,
  { start, cursor, continues }: Reading,
): Promise<AnyResponse> {
  const waitMs = Math.min(longPollMaxMs, api.limits.readMaxWaitMs);
  const query = { ...readQueryOf(api, stream, start), waitMs, continues };
  const answer = await api.pipeline.run(durableStreams.poll, query, call);
  const { batches, nextOffset, closeReason } = answer;
  const isEmpty = batches.length === 0;
  const isUpToDate = isEmpty || (nextOffset >= answer.highWatermark && !answer.isStale);
  const headers: HeaderFields = { ...positionHeaders(nextOffset, closeReason), "cache-control": noStore };
  if (isUpToDate) headers["stream-up-to-date"] = "true";
  if (!closeReason) headers["stream-cursor"] = String(nextCursor(cursor, answer, api.clock.nowMicros()));
  if (isEmpty) return new WebResponse(204, headers);

  const contentType = answer.keeping.contentType || anyBytesType;
  const encode = () => bodyOfSlices(batches, mediaTypeOf(contentType));
  const body = await encodeInTurns(call, sharedEncoding(answer.shared, "durable_streams body", encode));
  const mayCompress = mayGzip(call, body.length);
  headers["vary"] = "Accept-Encoding";
  if (start.at !== "latest") {
    // A cached end of the stream would hide a client's own writes, unless the reader goes on to poll from there.
    const isReusable = !answer.isStale && (continues !== undefined || !isUpToDate);
    headers["cache-control"] = await cacheBriefly(api, answer, { stream, isReusable });
    headers["etag"] = entityTag(startOffsetOf(answer), endOf(answer), { isUpToDate, isWeak: mayCompress });
    if (matchesTag(web.header("if-none-match"), headers["etag"])) return new WebResponse(304, headers);
  }
  const zipped = mayCompress ? await api.gzip.whole(call, [body]) : undefined;
  api.responseMemory.correct(call, (zipped ?? body).length);
  return new WebResponse(
    200,
    Object.assign(headers, contentHeaders(contentType), zipped && gzipHeaders),
    zipped ?? body,
  );
}

/** A read that neither waits nor asks the leader. */
export function readQueryOf({ limits }: FrontContext, stream: string, start: Start): ReadQuery {
  const maxBytes = maxBytesOf(0, limits);
  return { stream, start, maxBytes, waitMs: 0, form: "records", sending: "encoded", isLinearizable: false };
}

export function startOffsetOf({ batches: [first], nextOffset }: ReadOutput): number {
  return first === undefined ? nextOffset : first.batch.baseOffset + first.skip;
}

/** Where a read ends. It retains no batch. */
interface ReadEnd extends Pick<ReadOutput, "streamId" | "nextOffset" | "closeReason"> {
  readonly digest: string;
}

export function endOf({ streamId, batches, nextOffset, closeReason }: ReadOutput): ReadEnd {
  const digest = Buffer.from(batches.at(-1)?.batch.digest.subarray(0, 8) ?? []).toString("hex");
  return { streamId, nextOffset, closeReason, digest };
}

/** The digest tells a restored stream from the original. A 304 can't remove a header, so the tag covers them, too. */
export function entityTag(
  startOffset: number,
  end: ReadEnd,
  { isUpToDate, isWeak }: { readonly isUpToDate: boolean; readonly isWeak: boolean },
): string {
  const { streamId, digest, nextOffset, closeReason } = end;
  return `${isWeak ? "W/" : ""}"${streamId}:${startOffset}:${nextOffset}:${digest}${closeReason ? `:${closeTag(closeReason)}` : isUpToDate ? ":u" : ""}"`;
}

export async function describeStream(
  _web: WebRequest,
  api: FrontContext,
  call: HttpCall,
  name: string,
): Promise<Response> {
  return new Response(null, { headers: headHeaders(await api.pipeline.run(durableStreams.head, { name }, call)) });
}

export function headHeaders({
  settings: { contentType, idleTtlS, expiresAt },
  nextOffset,
  closeReason,
}: StreamHead): HeaderFields {
  return {
    ...positionHeaders(nextOffset, closeReason),
    "content-type": contentType || anyBytesType,
    "cache-control": noStore,
    ...(idleTtlS > 0 && { "stream-ttl": String(idleTtlS) }),
    ...(expiresAt > 0 && { "stream-expires-at": new Date(expiresAt / 1000).toISOString() }),
  };
}
