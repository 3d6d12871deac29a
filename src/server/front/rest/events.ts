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
import { TailRequestSchema } from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { detailOf } from "../../protocol/errors.ts";
import { openCluster } from "../../service/context.ts";
import { noDigest } from "../../service/history.ts";
import { logService } from "../../service/operations/log-service.ts";
import { type TailedStream, tailQuery } from "../../service/operations/requests.ts";
import type { TailFrame } from "../../service/operations/tail.ts";
import { noStore } from "../caching.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import type { WebRequest } from "../web-request.ts";
import { parseEventId, type ReaderPosition } from "./event-ids.ts";
import { type EventStream, EventWriter } from "./event-writer.ts";
import { acceptedFormat, eventsType } from "./format.ts";
import { problemOf } from "./problems.ts";
import { bigintOf, digestOf, isFollowing, numberOf, type Query, queryOf, startOf, valueFormOf } from "./query.ts";
import { streamOf } from "./request.ts";

/** A response whose body continues to stream. */
export interface LiveResponse {
  readonly response: Response;
  /** Resolves at the end of the response, with its error if it has one. */
  readonly ended: Promise<ConnectError | undefined>;
}

/** How long browsers wait before they reconnect. */
const retryMs = 1_000;

const commonNames = ["from", "values", "heartbeat_ms", "last_event_id"];
/** Without the charset, the Python library `requests` decodes the body as Latin-1. */
const headers = { "content-type": `${eventsType}; charset=utf-8`, "cache-control": noStore, "x-accel-buffering": "no" };

/** Whether a GET of a stream's records asks for events. */
export function wantsEvents(web: WebRequest): boolean {
  if (web.isHead) return false;
  const follow = web.query.get("follow");
  if (follow !== null) return follow === "true";
  return !web.query.has("format") && acceptedFormat(web) === "events";
}

/** Follows the stream in the path. */
export async function followOne(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Response | LiveResponse> {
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
  return await follow(web, api, call, [start], query);
}

/** Follows the streams in the query. */
export async function followSeveral(
  web: WebRequest,
  api: FrontContext,
  call: HttpCall,
): Promise<Response | LiveResponse> {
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
  return await follow(web, api, call, streams, query);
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
): Promise<Response | LiveResponse> {
  const request = create(TailRequestSchema, { streams: starts, heartbeatMs: numberOf(query, "heartbeat_ms") });
  if (web.isHead) return noContent();
  const asked = tailQuery(request, api.limits);
  const values = valueFormOf(query);
  // The header takes precedence: a browser that reconnects repeats the original URL, but sends its latest id here.
  const lastId = web.header("last-event-id") || query.get("last_event_id");
  const resumed = lastId ? parseEventId(lastId, asked.streams.length) : [];
  const followed = asked.streams.flatMap((stream, at) => continued(stream, resumed[at]) ?? []);
  // All streams have ended. Status 204 tells a browser not to reconnect.
  if (followed.length === 0) return noContent();
  const eventDigests = openCluster(api).features?.transient.event_digests;
  await eventDigests?.refresh();
  // An older node would reject an id with a digest. While a node is silent, a reader keeps the form that it has.
  let hadDigests = resumed.some((position) => position !== "end" && position.digest !== undefined);
  const hasDigests = () => {
    hadDigests = eventDigests === undefined || (eventDigests.isOnAllNodes() ?? hadDigests);
    return hadDigests;
  };
  const frames = await api.pipeline.run(logService.tail, { ...asked, streams: followed }, call);
  const first: TailFrame[] = [];
  while (first.length < followed.length) first.push((await frames.next()).value);
  const streams = asked.streams.map(
    ({ stream, start }, at): EventStream => ({
      name: stream,
      notBeforeMicros: start.at === "time" ? start.micros : 0,
      position: resumed[at] ?? { nextOffset: 0 },
    }),
  );
  const writer = new EventWriter(streams, first, values, hasDigests);
  let failure: ConnectError | undefined;
  async function* events(): AsyncGenerator<string> {
    try {
      yield `retry: ${retryMs}\n${first.flatMap((frame) => [...writer.write(frame)]).join("")}`;
      for await (const frame of frames) yield* writer.write(frame);
    } catch (error) {
      failure = api.mapError(error, call.context);
      yield failureEvent(failure, writer);
    }
  }
  const { body, ended } = bodyOf(events(), call);
  // Close `frames` here, not in `events()`, because that generator may never start.
  const closed = ended.then(() => frames.return(undefined));
  return {
    response: new Response(body, { headers }),
    ended: closed.then(() => failure ?? (call.ended && api.mapError(call.ended, call.context))),
  };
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

/**
 * A body that pulls the next chunk once the client has read the previous one. `ended` resolves when the body is
 * complete or the client disconnects.
 */
export function bodyOf(
  chunks: AsyncGenerator<string>,
  call: HttpCall,
): { body: ReadableStream<Uint8Array>; ended: Promise<void> } {
  const encoder = new TextEncoder();
  let end = () => {};
  const ended = new Promise<void>((resolve) => {
    end = resolve;
  });
  const cancel = () => {
    call.end("canceled");
    void chunks.return(undefined).then(end);
  };
  call.channel.whenClosed((isComplete) => isComplete || cancel());
  const pull = async (controller: ReadableStreamDefaultController<Uint8Array>) => {
    const { done, value } = await chunks.next();
    if (done === true) {
      end();
      controller.close();
    } else controller.enqueue(encoder.encode(value));
  };
  return { body: new ReadableStream({ pull, cancel }, { highWaterMark: 0 }), ended };
}

function noContent(): Response {
  return new Response(null, { status: 204, headers: { "cache-control": noStore } });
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
