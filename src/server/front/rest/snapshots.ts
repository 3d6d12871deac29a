/**
 * Snapshots over REST. The body is the value, and the position has the same parameters and headers as in a read.
 * @module
 */

import { create, toJsonString } from "@bufbuild/protobuf";
import { anyBytesType, mediaTypeOf } from "../../../model/content-type.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { Consistency } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import {
  type GetSnapshotRequest,
  GetSnapshotRequestSchema,
  type SetSnapshotRequest,
  SetSnapshotRequestSchema,
  SetSnapshotResponseSchema,
  type Snapshot,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { withSaveHint } from "../../service/operations/snapshots.ts";
import { streamService } from "../../service/operations/streams.ts";
import { isPublic, matchesTag, noCache, noStore } from "../caching.ts";
import { bodyOf, type FrontContext, type HttpCall } from "../context.ts";
import { formatOffset, parseOffset } from "../durable-streams/offsets.ts";
import { contentHeaders, safetyHeaders } from "../durable-streams/reply.ts";
import { gzipHeaders, mayGzip } from "../gzip.ts";
import { decodedName, pathBelow, snapshotsPrefix } from "../paths.ts";
import type { WebRequest } from "../web-request.ts";
import { json } from "../web-response.ts";
import { parseEventId, shortDigest } from "./event-ids.ts";
import { bigintOf, consistencyOf, digestOf, oneOf, type Query, queryOf } from "./query.ts";
import { allFields } from "./request.ts";

export const setSnapshotNames = ["offset", "stream_id", "previous_digest", "last_event_id", "allow_empty"] as const;
export const getSnapshotNames = ["stream_id", "consistency", "at_least_offset"] as const;

/** curl sends this type unless it is given one. */
const formType = "application/x-www-form-urlencoded";

export async function putSnapshot(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Response> {
  const name = decodedName(pathBelow(web, snapshotsPrefix));
  const query = queryOf(web, setSnapshotNames);
  api.pipeline.authorizeEarly(streamService.setSnapshot, call, name);
  const condition = ["if-match", "if-none-match", "if-unmodified-since"].find((header) => web.header(header));
  if (condition) throw invalidField(condition, "a save can't have this condition", "Use stream_id and previous_digest");
  if (web.header("content-range") !== undefined)
    throw invalidField(
      "content-range",
      "a snapshot can't be saved in parts",
      "Send the whole value without this header",
    );
  const allowsEmpty = oneOf(query, "allow_empty", { false: false, true: true });
  query.delete("allow_empty");
  const type = web.header("content-type") ?? "";
  const request = create(SetSnapshotRequestSchema, {
    name,
    ...positionIn(query),
    contentType: mediaTypeOf(type) === formType ? "" : type,
    value: await bodyOf(web, api, call).catch((error: unknown) => Promise.reject(withSaveHint(error))),
  });
  // A failed command earlier in a pipeline must not erase the only copy of a state.
  if (request.value.length === 0 && !allowsEmpty)
    throw invalidField("value", "the body is empty", "Add allow_empty=true if that is the state");
  const response = await api.pipeline.run(streamService.setSnapshot, request, call);
  return json(toJsonString(SetSnapshotResponseSchema, response, allFields), { "cache-control": noStore });
}

function positionIn(query: Query): Pick<SetSnapshotRequest, "offset" | "streamId" | "previousDigest"> {
  const eventId = query.get("last_event_id");
  if (eventId !== undefined) {
    if (query.size > 1) throw invalidField("last_event_id", "it includes the offset", "Omit the other parameters");
    const [position = "end"] = parseEventId(eventId, 1);
    if (position === "end") throw invalidField("last_event_id", "it has no offset", "Use the id of the last record");
    const { nextOffset, streamId, digest = "" } = position;
    const id = streamId === undefined ? undefined : BigInt(streamId);
    return { offset: BigInt(nextOffset), streamId: id, previousDigest: Buffer.from(digest, "hex") };
  }
  const text = query.get("offset");
  const offset = text?.includes("_") ? BigInt(parseOffset(text, "offset")) : bigintOf(query, "offset");
  if (offset === undefined)
    throw invalidField(
      "offset",
      "it is missing",
      "Add ?offset=N, the offset after the last record that the state includes",
    );
  if (query.get("previous_digest") === "")
    throw invalidField("previous_digest", "it is empty", "Use the header tailrace-digest of your last read");
  return { offset, streamId: bigintOf(query, "stream_id"), previousDigest: digestOf(query) };
}

export async function getSnapshot(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Response> {
  const name = decodedName(pathBelow(web, snapshotsPrefix));
  const query = queryOf(web, getSnapshotNames);
  const request = create(GetSnapshotRequestSchema, {
    name,
    streamId: bigintOf(query, "stream_id"),
    linearizable: consistencyOf(query) === Consistency.LINEARIZABLE,
    atLeastOffset: bigintOf(query, "at_least_offset"),
  });
  const known = web.header("if-none-match");
  if (web.isHead || known !== undefined) {
    const { headers, content, sizeBytes } = await represent(api, { ...request, omitValue: true }, call);
    if (matchesTag(known, headers.etag)) return new Response(null, { status: 304, headers });
    const length = !mayGzip(call, sizeBytes) && { "content-length": String(sizeBytes) };
    if (web.isHead) return new Response(null, { headers: { ...headers, ...content, ...length } });
  }
  const { headers, content, value } = await represent(api, request, call);
  const zipped = await api.gzip.whole(call, [value]);
  const encoding = { ...(zipped && gzipHeaders), "content-length": String((zipped ?? value).length) };
  return new Response(zipped ?? (value as Uint8Array<ArrayBuffer>), {
    headers: { ...headers, ...content, ...encoding },
  });
}

/** `content` has the headers that a response with status 304 omits. */
async function represent(api: FrontContext, request: GetSnapshotRequest, call: HttpCall) {
  const found = await api.pipeline.run(streamService.getSnapshot, request, call);
  const { name } = request;
  const { snapshot, streamId, logStart, highWatermark, value } = found;
  if (snapshot === undefined) {
    const words = {
      what: `Cannot read the snapshot of stream "${name}"`,
      why: "it has none",
      todo: `Read its records, which start at offset ${logStart}`,
    };
    const facts = { streamId: Number(streamId), logStart: Number(logStart), nextOffset: Number(highWatermark) };
    throw new TailraceError("snapshot_not_found", words, { stream: name, ...facts });
  }
  const headers = {
    ...safetyHeaders,
    vary: "Accept-Encoding",
    etag: tagOf(streamId, snapshot),
    // A cache would keep the flag `stale` after later revalidations.
    "cache-control": isPublic(api, name) && !found.stale ? `public, ${noCache}` : noStore,
    "tailrace-stream-id": String(streamId),
    "tailrace-first-offset": String(logStart),
    "tailrace-next-offset": String(snapshot.offset),
    "tailrace-high-watermark": String(highWatermark),
    "tailrace-digest": Buffer.from(found.digest).toString("hex"),
    "stream-next-offset": formatOffset(Number(snapshot.offset)),
    ...(found.stale && { "tailrace-stale": "true" }),
  };
  const content = contentHeaders(found.contentType || anyBytesType);
  return { headers, content, value, sizeBytes: Number(snapshot.sizeBytes) };
}

/** The time tells equal values apart that have another content type or history. Weak, like the tags of reads. */
function tagOf(streamId: bigint, { offset, hash, saved }: Snapshot): string {
  return `W/"${streamId}.${offset}.${shortDigest(hash)}.${saved?.seconds}.${saved?.nanos}"`;
}
