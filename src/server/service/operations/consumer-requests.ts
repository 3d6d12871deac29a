/**
 * Code shared by the operations of ConsumerService. The leader of the stream `_consumers` serves the requests. The node
 * that the client called adds the fields that depend on the consumed streams, such as the lag.
 * @module
 */

import {
  create,
  type DescMessage,
  type DescMethod,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import type { Caller } from "../../../access/caller.ts";
import type { PageRequest } from "../../../consumer/consumer-log.ts";
import { clientIdOf } from "../../../consumer/consumer-log.ts";
import { TailraceError } from "../../../model/errors.ts";
import { checkStreamName, consumersName } from "../../../model/stream-name.ts";
import { describeAtLeader } from "../../../routing/describe.ts";
import { itself, type UnaryMethod } from "../../../routing/peers.ts";
import {
  checkNotDeleting,
  type ForwardedRequest,
  forwarded,
  type ServedStream,
} from "../../../routing/served-stream.ts";
import { positionPastEnd } from "../../../stream/stream-errors.ts";
import type { Requester, Stream } from "../../../stream/types.ts";
import { StreamState } from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { withStream } from "../stream-by-name.ts";
import { requestedStreamId } from "./requests.ts";
import { describeAll, pageRequester, pageSizeOf } from "./streams.ts";

const verb = "access the cursors and groups in stream";

/** A request about one stream. */
interface StreamNamed {
  readonly stream: string;
  readonly streamId?: bigint | undefined;
}

/** Runs `work` on the stream that a request names. A stale node may know the name from a deleted stream, so it asks first. */
export function withNamedStream<T>(
  api: ApiContext,
  request: StreamNamed,
  call: Call,
  work: (stream: ServedStream) => Promise<T>,
): Promise<T> {
  const mayBeOutdated = request.streamId === undefined && openStreams(api).isStale?.();
  return (mayBeOutdated ? withCurrentStream : withKnownStream)(api, request, call, work);
}

/** Like `withNamedStream`, for a request that reads a position. No lagging node may return that of a deleted stream. */
export async function withCurrentStream<T>(
  api: ApiContext,
  request: StreamNamed,
  call: Call,
  work: (stream: ServedStream) => Promise<T>,
): Promise<T> {
  const streams = openStreams(api);
  const isByName = request.streamId === undefined && streams.has(request.stream);
  // rule position-is-of-current-stream: a consumer would skip the first records of the new stream
  if (isByName) await call.race(streams.caughtUp(call, request.stream));
  return await withKnownStream(api, request, call, work);
}

function withKnownStream<T>(
  api: ApiContext,
  request: StreamNamed,
  call: Call,
  work: (stream: ServedStream) => Promise<T>,
): Promise<T> {
  return withStream(api, { name: request.stream, streamId: requestedStreamId(request) }, call, (stream) => {
    checkNotDeleting(stream);
    return work(stream);
  });
}

/**
 * The client whose share a new cursor or group counts against. Anonymous callers have one share together, because
 * addresses are easy to come by. Undefined if callers can't authenticate.
 */
export function ownerOf({ permissions }: ApiContext, { caller, subject }: Call): bigint | undefined {
  const { certificates, tokens } = permissions.checkedCredentials;
  if (caller === undefined || (subject === undefined && !certificates && !tokens)) return undefined;
  const known = owners.get(caller) ?? clientIdOf(subject ?? caller.subject.name);
  owners.set(caller, known);
  return known;
}

const owners = new WeakMap<Caller, bigint>();

/** What a request about a cursor or group depends on, for `Stamps`: that consumer, and the name of its stream. */
export function subjectsOf(request: StreamNamed & ({ cursor: string } | { group: string })): [string, string] {
  const consumer = "cursor" in request ? `cursor ${request.cursor}` : `group ${request.group}`;
  return [`${request.stream} ${consumer}`, request.stream];
}

/** How the leader of `_consumers` serves a request. */
export interface ConsumerRequest<T> {
  readonly here: (log: Stream) => Promise<T>;
  readonly there: ForwardedRequest<T>;
  /** Whether it changes a cursor or group for a client. */
  readonly isChange: boolean;
}

/**
 * Prepares an RPC of ConsumerService for the leader of `_consumers`.
 * @param streamId The consumed stream. Undefined for a request about all streams.
 * @param serve Runs on the leader, and returns the fields of the response.
 */
export function consumerRequest<I extends DescMessage, O extends DescMessage>(
  method: UnaryMethod<I, O> & Pick<DescMethod, "idempotency">,
  request: MessageShape<I> & StreamNamed,
  streamId: number | undefined,
  serve: (log: Stream) => Promise<MessageInitShape<O>>,
): ConsumerRequest<MessageShape<O>> {
  const there = forwarded(method, request);
  // The forwarded request must carry the id of the consumed stream. By default it would carry the id of `_consumers`.
  const message = () => (streamId === undefined ? toBinary(method.input, request) : there.message(streamId));
  const isChange = method.idempotency !== MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS;
  return { here: async (log) => create(method.output, await serve(log)), there: { ...there, message }, isChange };
}

/** Serves a request on the leader of `_consumers`, and creates that stream if it doesn't exist. */
export async function atConsumersLeader<T>(api: ApiContext, call: Call, request: ConsumerRequest<T>): Promise<T> {
  return await servedBy(api, await call.race(openStreams(api).cursors(call)), call, request);
}

/**
 * Like `atConsumersLeader`, but returns undefined if `_consumers` doesn't exist, which means that no cursor or group
 * was ever created.
 */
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
  return await servedBy(api, log, call, request);
}

/** Serves a request on the leader of `_consumers`, under this node's own identity. */
export async function atConsumersLeaderAsNode(api: ApiContext, request: ConsumerRequest<unknown>): Promise<void> {
  await openStreams(api)
    .get(consumersName, undefined, itself)
    .atLeader({ verb, ...request, repeats: true });
}

/** Serves a request on the leader of `log`, within the caller's share of the requests that wait there. */
export function servedBy<T>(api: ApiContext, log: ServedStream, call: Call, request: ConsumerRequest<T>): Promise<T> {
  const here = (local: Stream) => api.requestShares.run(ownerOf(api, call), () => request.here(local));
  return call.race(log.atLeader({ verb, ...request, here, repeats: true, isRead: true }));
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
  return await withCurrentStream(api, request, call, ({ id: streamId }) =>
    atConsumersLeaderIfExists(api, call, list({ ...page, streamId })),
  );
}

/**
 * The offset to store for a cursor or group. For a caller that can't see the stream's offsets, one past the end counts
 * as the end: an error would reveal the stream's length by bisection.
 * @param subject Names the consumer in the error, such as `the cursor`.
 * @throws {TailraceError} `past_end`
 */
export async function offsetToStore(
  api: ApiContext,
  stream: ServedStream,
  offset: number,
  subject: string,
  call: Call,
): Promise<number> {
  // The forwarding node has checked: the leader of `_consumers` may have no copy of this stream.
  if (call.routing === "forwarded" || offset <= (stream.certainOffset ?? stream.highWatermark)) return offset;
  // Uses the node's own identity: the lookup may go to another node, and the caller may lack read permission.
  const asNode = openStreams(api).get(stream.name, stream.id, itself);
  const within = await call.race(limitToEnd(asNode, offset));
  if (within === offset) return offset;
  const { name, logStart } = asNode;
  if (!api.permissions.allows(call, "view", name) && !api.permissions.allows(call, "append", name)) return within;
  throw positionPastEnd(subject, name, offset, { logStart, nextOffset: within });
}

/** The lower of an offset and the end of the stream. This node may lag, so it asks the leader. */
export async function limitToEnd(stream: ServedStream, offset: number): Promise<number> {
  const { highWatermark: end } = await describeAtLeader(stream);
  if (offset <= Number(end)) return offset;
  await stream.confirm();
  return Math.min(offset, Math.max(Number(end), stream.highWatermark));
}

/** A cursor or group in a response. */
interface ConsumerMessage {
  readonly stream: string;
  readonly streamId: bigint;
  lag?: bigint | undefined;
  deleted?: bigint;
}

/**
 * Sets the lag of each consumer whose stream is available. For a forwarded request, the forwarding node does this.
 * @param progressOf Returns a consumer's next offset, and the number of unacknowledged records below it.
 */
export async function addLag<T extends ConsumerMessage>(
  api: ApiContext,
  consumers: readonly T[],
  call: Call,
  progressOf: (consumer: T) => { readonly nextOffset: bigint; readonly open: number },
): Promise<void> {
  if (call.routing === "forwarded") return;
  const requester = pageRequester(api, call);
  const names = new Map(consumers.map(({ stream, streamId }) => [streamId, stream]));
  const known = [...names].flatMap(([id, name]) => knownStream(api, name, Number(id), requester));
  const streams = new Map((await describeAll(known, call)).map((stream) => [stream.id, stream]));
  for (const consumer of consumers) {
    const stream = streams.get(consumer.streamId);
    if (stream === undefined || stream.state === StreamState.UNAVAILABLE) continue;
    const { nextOffset, open } = progressOf(consumer);
    const next = Math.max(Number(nextOffset), Number(stream.logStart));
    consumer.lag = fromPosition(open + Math.max(Number(stream.highWatermark) - next, 0));
    // A group itself counts them only when a worker next asks for records.
    if (consumer.deleted !== undefined) consumer.deleted += fromPosition(next) - nextOffset;
  }
}

/** Returns the stream as a list of one item, or an empty list if this node doesn't know the stream. */
function knownStream(api: ApiContext, name: string, id: number, requester: Requester): ServedStream[] {
  try {
    return [openStreams(api).get(name, id, requester)];
  } catch (error) {
    if (error instanceof TailraceError && error.code === "not_found") return [];
    throw error;
  }
}
