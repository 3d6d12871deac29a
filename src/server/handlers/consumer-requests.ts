/**
 * Code shared by the handlers of ConsumerService. The leader of the stream `_consumers` serves the requests. The node
 * that the client called adds the state of the consumed streams.
 * @module
 */
import { type DescMessage, type MessageShape, toBinary } from "@bufbuild/protobuf";
import { TailraceError } from "../../base/errors.ts";
import { checkStreamName } from "../../base/stream-name.ts";
import type { PageRequest } from "../../stream/consumer-log.ts";
import { consumersName } from "../../stream/consumer-settings.ts";
import { positionPastEnd } from "../../stream/stream-errors.ts";
import type { Client, Stream } from "../../stream/types.ts";
import { type Stream as StreamMessage, StreamState } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import type { Call } from "../api/call.ts";
import { type ApiContext, openStreams } from "../api/context.ts";
import { describeAtLeader } from "../forward/describe.ts";
import { itself, type UnaryMethod } from "../forward/peers.ts";
import { atLeader, type ForwardedRequest, forwarded, type ServedStream } from "../forward/served-stream.ts";
import { describeAll, pageClient, pageSizeOf } from "./catalogue.ts";
import { streamIdOf } from "./requests.ts";
import { withStream } from "./stream-by-name.ts";

/** A request about one stream. */
interface StreamNamed {
  readonly stream: string;
  readonly streamId?: bigint | undefined;
}

export function withNamedStream<T>(
  api: ApiContext,
  request: StreamNamed,
  call: Call,
  work: (stream: ServedStream) => Promise<T>,
): Promise<T> {
  const { streamId } = streamIdOf(request.streamId, "stream_id");
  return withStream(api, { name: request.stream, streamId }, call, work);
}

/** How the leader of `_consumers` serves a request. */
export interface ConsumerRequest<T> {
  readonly here: (log: Stream) => Promise<T>;
  readonly there: ForwardedRequest<T>;
}

/** Serves a request on the leader of `_consumers`, and creates that stream if it doesn't exist. */
export async function atConsumersLeader<T>(api: ApiContext, call: Call, request: ConsumerRequest<T>): Promise<T> {
  return await servedBy(await call.race(openStreams(api).cursors(call)), call, request);
}

/** Like `atConsumersLeader`, but undefined if `_consumers` doesn't exist: no cursor or group was ever created. */
export async function atConsumersLeaderIfExists<T>(
  api: ApiContext,
  call: Call,
  request: ConsumerRequest<T>,
): Promise<T | undefined> {
  let log: ServedStream;
  try {
    log = await call.race(openStreams(api).find(consumersName, undefined, call));
  } catch (error) {
    if (error instanceof TailraceError && error.reason === "stream_not_found") return undefined;
    throw error;
  }
  return await servedBy(log, call, request);
}

function servedBy<T>(log: ServedStream, call: Call, request: ConsumerRequest<T>): Promise<T> {
  return call.race(atLeader(log, { verb: "use the consumers in stream", ...request, repeats: true, isRead: true }));
}

/**
 * Lists the cursors or groups of one stream or of all. Resolves with undefined if `_consumers` doesn't exist, or if the
 * caller may not read the named stream.
 * @param list Builds the request for one page.
 */
export async function listConsumers<T>(
  api: ApiContext,
  request: StreamNamed & { readonly pageToken: string; readonly pageSize: number },
  call: Call,
  list: (page: PageRequest) => ConsumerRequest<T>,
): Promise<T | undefined> {
  const isShown = (stream: string) => api.permissions.allows(call, "read", stream);
  const page = { after: request.pageToken, limit: pageSizeOf(request), isShown };
  if (request.stream === "") return await atConsumersLeaderIfExists(api, call, list(page));
  checkStreamName(request.stream, "stream");
  // As in ListStreams, a caller must not learn whether a hidden stream exists.
  if (!isShown(request.stream)) return undefined;
  return await withNamedStream(api, request, call, ({ id: streamId }) =>
    atConsumersLeaderIfExists(api, call, list({ ...page, streamId })),
  );
}

/** The forwarded form of a request about the stream with this id, or about all streams. */
export function forwardedFor<I extends DescMessage, O extends DescMessage>(
  method: UnaryMethod<I, O>,
  request: MessageShape<I> & { readonly streamId?: bigint | undefined },
  streamId: number | undefined,
): ForwardedRequest<MessageShape<O>> {
  const { message, ...rest } = forwarded(method, request);
  // By default, the request would carry the id of `_consumers`.
  return { ...rest, message: () => (streamId === undefined ? toBinary(method.input, request) : message(streamId)) };
}

/**
 * Checks that an offset is not past the end of the stream.
 * @param subject Names the consumer in the error, such as `the cursor`.
 * @throws {TailraceError} `past_end`
 */
export async function checkEnd(api: ApiContext, stream: ServedStream, offset: number, subject: string): Promise<void> {
  const { name, id } = stream;
  if (offset <= stream.highWatermark) return;
  // This node may lag, so it asks the leader. It uses its own identity, because the caller may lack read permission.
  const { highWatermark: end } = await describeAtLeader(openStreams(api).get(name, id, itself));
  if (offset <= Number(end)) return;
  await stream.confirm();
  const { logStart, highWatermark } = stream;
  if (offset > highWatermark) throw positionPastEnd(subject, name, offset, { logStart, nextOffset: highWatermark });
}

/** Describes the streams that the items belong to, by id. Omits unavailable streams. */
export async function streamsOf(
  api: ApiContext,
  items: readonly { readonly stream: string; readonly streamId: bigint }[],
  call: Call,
): Promise<ReadonlyMap<bigint, StreamMessage>> {
  const client = pageClient(api, call);
  const ids = new Map(items.map(({ stream, streamId }) => [streamId, stream]));
  const known = [...ids].flatMap(([id, name]) => knownStream(api, name, Number(id), client));
  const described = await describeAll(known, call);
  const available = described.filter(({ state }) => state !== StreamState.UNAVAILABLE);
  return new Map(available.map((stream) => [stream.id, stream]));
}

/** Empty if this node doesn't know the stream. */
function knownStream(api: ApiContext, name: string, id: number, client: Client): ServedStream[] {
  try {
    return [openStreams(api).get(name, id, client)];
  } catch (error) {
    if (error instanceof TailraceError && error.code === "not_found") return [];
    throw error;
  }
}
