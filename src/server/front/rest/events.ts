/**
 * Follows streams by Server-Sent Events. A browser's EventSource reconnects whenever a response ends, gives up on any
 * status but 200, and exposes neither the status nor the body to its page. So temporary errors are sent with status
 * 200. A permanent error is sent as an event, unless it rejects the first request or the credentials of a reconnect.
 * @module
 */

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, type ConnectError } from "@connectrpc/connect";
import { invalidField } from "../../../model/errors.ts";
import { checkStreamName } from "../../../model/stream-name.ts";
import { detailOf } from "../../../protocol/errors.ts";
import { TailRequestSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { openCluster } from "../../service/context.ts";
import { noDigest } from "../../service/history.ts";
import { type TailedStream, tailQuery } from "../../service/operations/requests.ts";
import type { TailFrame } from "../../service/operations/tail-frames.ts";
import type { Outcome } from "../../service/pipeline.ts";
import { noStore } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { type EventEncoder, streamEvents } from "../event-stream.ts";
import type { Chunks } from "../frame-writing.ts";
import { problemOf } from "../problems.ts";
import type { WebRequest } from "../web-request.ts";
import { parseEventId, type ReaderPosition } from "./event-ids.ts";
import { type EventStream, EventWriter } from "./event-writer.ts";
import { acceptedFormat, eventsType } from "./format.ts";
import { bigintOf, digestOf, isFollowing, numberOf, type Query, queryOf, startOf, valueFormOf } from "./query.ts";
import { streamOf } from "./request.ts";

/** How long browsers wait before they reconnect. */
const retryMs = 1_000;

const commonNames = ["from", "values", "heartbeat_ms", "last_event_id"];
/** Without the charset, the Python library `requests` decodes the body as Latin-1. */
const headers = { "content-type": `${eventsType}; charset=utf-8`, "cache-control": noStore, "x-accel-buffering": "no" };

/** Whether a GET or HEAD of a stream's records asks for events. */
export function wantsEvents(web: WebRequest): boolean {
  const follow = web.query.get("follow");
  if (follow !== null) return follow === "true";
  return !web.query.has("format") && acceptedFormat(web) === "events";
}

/** The response to a HEAD whose GET would send events. */
export function eventsHead(position: Record<string, string>): Response {
  return new Response(null, { headers: { ...position, ...headers } });
}

/** Follows the stream in the path. */
export function followOne(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Outcome> {
  const stream = streamOf(web);
  const query = queryOf(web, ["follow", "end", "stream_id", "previous_digest", ...commonNames]);
  // Called only to validate `follow`.
  isFollowing(query);
  const start = {
    stream,
    start: startOf(query.get("from")),
    streamId: bigintOf(query, "stream_id"),
    endOffset: bigintOf(query, "end"),
    previousDigest: digestOf(query),
  };
  return follow(web, api, call, [start], query);
}

/** Follows the streams in the query. */
export function followSeveral(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Outcome> {
  const query = queryOf(web, ["stream", ...commonNames], ["stream", "from"]);
  const names = web.query.getAll("stream").flatMap((list) => list.split(","));
  if (names.length === 0) throw invalidField("stream", "it is missing", "Name the streams: ?stream=NAME&stream=NAME");
  const positions = web.query.getAll("from");
  if (positions.length > 1 && positions.length !== names.length) {
    const why = `it is given ${positions.length} times for ${names.length} streams`;
    throw invalidField("from", why, "Give one position for all streams, or one for each stream");
  }
  const streams = names.map((stream, at) => {
    checkStreamName(stream, "stream");
    return { stream, start: startOf(positions[at] ?? positions[0]) };
  });
  return follow(web, api, call, streams, query);
}

/** The response to a failed EventSource request. Undefined if the error should be sent with its own status. */
export function eventRejection(web: WebRequest, failure: ConnectError): Response | undefined {
  if (web.method !== "GET" || web.isHead || acceptedFormat(web) !== "events") return undefined;
  if (isTemporary(failure)) {
    // The body has no empty line, because according to the standard that would reset the browser's last event id.
    const waitMs = Math.max(retryMs, detailOf(failure)?.retryAfterMs ?? 0);
    return new Response(`retry: ${waitMs}\n: ${JSON.stringify(problemOf(failure))}\n`, { headers });
  }
  const isReconnect = web.header("last-event-id") !== undefined;
  return isReconnect && !isAuthError(failure) ? new Response(finalFailure(failure), { headers }) : undefined;
}

async function follow(
  web: WebRequest,
  api: FrontContext,
  call: HttpCall,
  starts: NonNullable<MessageInitShape<typeof TailRequestSchema>["streams"]>,
  query: Query,
): Promise<Outcome> {
  const request = create(TailRequestSchema, { streams: starts, heartbeatMs: numberOf(query, "heartbeat_ms") });
  if (web.isHead) return noContent(call);
  const asked = tailQuery(request, api.limits);
  const values = valueFormOf(query);
  // The header takes precedence: a browser that reconnects repeats the original URL, but sends its latest id here.
  const lastId = web.header("last-event-id") || query.get("last_event_id");
  const resumed = lastId ? parseEventId(lastId, asked.streams.length) : [];
  const followed = asked.streams.flatMap((stream, at) => continued(stream, resumed[at]) ?? []);
  // All streams have ended. Status 204 tells a browser not to reconnect.
  if (followed.length === 0) return noContent(call);
  const eventDigests = openCluster(api).features.nodes.transient.event_digests;
  await eventDigests.refresh();
  const hadDigests = resumed.some((position) => position !== "end" && position.digest !== undefined);
  const hasDigests = digestChoice(eventDigests, hadDigests);
  const streams = asked.streams.map(
    ({ stream, start }, at): EventStream => ({
      name: stream,
      notBeforeMicros: start.at === "time" ? start.micros : 0,
      position: resumed[at] ?? { nextOffset: start.at === "offset" ? start.offset : 0 },
    }),
  );
  const encoder = new RestEvents(new EventWriter(streams, values, hasDigests), followed.length);
  return streamEvents(api, call, { ...asked, streams: followed }, encoder);
}

/** An older node would reject an id with a digest. While a node is silent, a reader keeps the form that it has. */
function digestChoice(feature: { isOnAllNodes(): boolean | undefined }, had: boolean): () => boolean {
  let hasDigests = had;
  return () => {
    hasDigests = feature.isOnAllNodes() ?? hasDigests;
    return hasDigests;
  };
}

class RestEvents implements EventEncoder {
  readonly headers = headers;
  readonly #writer: EventWriter;
  readonly #streamCount: number;
  /** The first frame of each stream, until all have arrived. */
  #first: TailFrame[] | undefined = [];

  constructor(writer: EventWriter, streamCount: number) {
    this.#writer = writer;
    this.#streamCount = streamCount;
  }

  encode(frame: TailFrame): Chunks {
    const first = this.#first;
    if (first === undefined) return this.#writer.write(frame);
    if (first.push(frame) < this.#streamCount) return [];
    this.#first = undefined;
    return [Buffer.from(`retry: ${retryMs}\n${this.#writer.begin(first)}`)];
  }

  failed(failure: ConnectError): Uint8Array {
    return Buffer.from(failureEvent(failure, this.#writer));
  }
}

/** Where to follow a stream from, given its position in the last event, if any. Undefined if the stream has ended. */
function continued(asked: TailedStream, position: ReaderPosition | undefined): TailedStream | undefined {
  if (position === "end") return undefined;
  const start = position === undefined ? asked.start : ({ at: "offset", offset: position.nextOffset } as const);
  const given = position === undefined ? asked.previousDigest : Buffer.from(position.digest ?? "", "hex");
  const previousDigest = given ?? noDigest;
  if (position?.streamId !== undefined) {
    return { ...asked, start, previousDigest, streamId: position.streamId, skipsGaps: true, ifMissing: "end" };
  }
  // A reader that gives a stream id, or an offset above 0, has seen the stream before. If the stream is missing, that
  // reader gets an error instead of waiting for it to be created.
  const hasSeen = asked.streamId !== undefined || (start.at === "offset" && start.offset > 0);
  return { ...asked, start, previousDigest, skipsGaps: true, ifMissing: hasSeen ? "fail" : "wait" };
}

function noContent({ channel: exchange }: HttpCall): Outcome {
  exchange.writeHead(204, { "cache-control": noStore });
  exchange.end();
  return "ok";
}

function failureEvent(failure: ConnectError, writer: EventWriter): string {
  if (isTemporary(failure)) return writer.event("reconnect", { message: failure.rawMessage, url: "" });
  // An authentication or permission error is not final, because the browser may have a new cookie when it reconnects.
  // If it doesn't, the reconnect gets an error status, which stops the retries.
  return isAuthError(failure) ? writer.event("failure", problemOf(failure)) : finalFailure(failure);
}

/** The event for a permanent error. The browser reconnects once more with the id `end`, gets status 204, and stops. */
function finalFailure(failure: ConnectError): string {
  return `event: failure\nid: end\ndata: ${JSON.stringify(problemOf(failure))}\n\n`;
}

const temporaryCodes = [Code.Unavailable, Code.DeadlineExceeded, Code.Canceled, Code.Internal];

function isTemporary(failure: ConnectError): boolean {
  return temporaryCodes.includes(failure.code) || detailOf(failure)?.retryAfterMs !== undefined;
}

function isAuthError({ code }: ConnectError): boolean {
  return code === Code.Unauthenticated || code === Code.PermissionDenied;
}
