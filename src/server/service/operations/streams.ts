/**
 * The handlers of StreamService.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { invalidField, TailraceError } from "../../../base/errors.ts";
import { sleep } from "../../../base/sleep.ts";
import { checkStreamName } from "../../../base/stream-name.ts";
import { withoutState } from "../../../stream/stream-errors.ts";
import type { Client, StreamPage } from "../../../stream/types.ts";
import {
  type CreateStreamRequest,
  type CreateStreamResponse,
  CreateStreamResponseSchema,
  type DeleteStreamRequest,
  type DeleteStreamResponse,
  DeleteStreamResponseSchema,
  type GetStreamRequest,
  type GetStreamResponse,
  GetStreamResponseSchema,
  type ListStreamsRequest,
  type ListStreamsResponse,
  ListStreamsResponseSchema,
  type Stream as StreamMessage,
  StreamSchema,
  StreamService,
  StreamState,
  type TrimStreamRequest,
  type TrimStreamResponse,
  TrimStreamResponseSchema,
  type UpdateStreamRequest,
  type UpdateStreamResponse,
  UpdateStreamResponseSchema,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, optionalPosition, toPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { describe, streamMessage } from "../../forward/describe.ts";
import { atLeader, forwarded, type LeaderRequest, type ServedStream } from "../../forward/served-stream.ts";
import { requestedStreamId } from "./requests.ts";
import { givenSettings, settingsMessage } from "../../forward/settings-message.ts";
import { withStream } from "./stream-by-name.ts";

const pageSizeMax = 1000;
const pageSizeDefault = 100;
/** How many streams of a page are described concurrently. Each stream on another node takes a round trip. */
const describedAtOnce = 16;
/** Time limit for describing each remaining stream, once a page has used up its time budget (see `pageClient`). */
const lateStreamMs = 100;

export async function createStream(
  api: ApiContext,
  request: CreateStreamRequest,
  call: Call,
): Promise<CreateStreamResponse> {
  checkStreamName(request.name, "name");
  call.stream = request.name;
  api.permissions.require(call, "create", request.name);
  const settings = givenSettings(request.settings);
  return await changeStream(api, request.name, call, async (mayRead) => {
    const { stream, created } = await call.race(openStreams(api).create(request.name, settings, call));
    const described = mayRead() ? await call.race(describe(stream)) : givenStream(request, stream.id);
    return create(CreateStreamResponseSchema, { stream: described, created });
  });
}

/**
 * Runs a change to a stream. If the caller may not read the stream, errors don't reveal its state.
 * @param change Must leave the stream's state out of its result unless `mayRead` returns true.
 */
export async function changeStream<T>(
  { permissions }: ApiContext,
  name: string,
  call: Call,
  change: (mayRead: () => boolean) => Promise<T>,
): Promise<T> {
  const mayRead = () => permissions.allows(call, "view", name);
  try {
    return await change(mayRead);
  } catch (error) {
    throw mayRead() || !(error instanceof TailraceError) ? error : withoutState(error);
  }
}

/** The stream description for a caller without read permission: only its id and the fields of the request. */
function givenStream({ name, settings }: CreateStreamRequest | UpdateStreamRequest, id: number): StreamMessage {
  return create(StreamSchema, { name, id: fromPosition(id), settings });
}

export async function updateStream(
  api: ApiContext,
  request: UpdateStreamRequest,
  call: Call,
): Promise<UpdateStreamResponse> {
  checkStreamName(request.name, "name");
  call.stream = request.name;
  api.permissions.require(call, "configure", request.name);
  const streamId = requestedStreamId(request);
  const settings = givenSettings(request.settings);
  if (Object.keys(settings).length === 0) {
    throw invalidField("settings", "it is empty", "Include at least one setting to change");
  }
  const version = optionalPosition(request.expectedSettingsVersion, "expected_settings_version");
  const updating: LeaderRequest<UpdateStreamResponse> = {
    verb: "change the settings of stream",
    here: async (stream) => {
      await stream.update(settings, version);
      return create(UpdateStreamResponseSchema, { stream: streamMessage(await stream.describe()) });
    },
    there: forwarded(StreamService.method.updateStream, request),
    // A retry could undo a change that another client made in between.
    repeats: false,
  };
  return await changeStream(api, request.name, call, (mayRead) =>
    withStream(api, { name: request.name, streamId }, call, async (stream) => {
      const response = await call.race(atLeader(stream, updating));
      // Waits until the change is visible on this node. If the wait fails, the change has still been made.
      await call.race(stream.confirm()).catch(() => {});
      if (mayRead()) return response;
      return create(UpdateStreamResponseSchema, { stream: givenStream(request, stream.id) });
    }),
  );
}

export async function getStream(api: ApiContext, request: GetStreamRequest, call: Call): Promise<GetStreamResponse> {
  checkStreamName(request.name, "name");
  api.permissions.require(call, "view", request.name);
  const stream = await withStream(api, { name: request.name }, call, (found) => call.race(describe(found)));
  return create(GetStreamResponseSchema, { stream });
}

export async function listStreams(
  api: ApiContext,
  request: ListStreamsRequest,
  call: Call,
): Promise<ListStreamsResponse> {
  // Accepts a trailing `*`, as in policy patterns. Stream names can't contain `*`.
  const prefix = request.prefix.replace(/\*$/, "");
  const limit = pageSizeOf(request);
  const client = pageClient(api, call);
  api.permissions.requireCurrent();
  await call.race(openStreams(api).listable(client));
  const page = await readablePage(api, { prefix, after: request.pageToken, limit }, client, call);
  const described = await describeAll(page.streams, call);
  call.authorize();
  const streams = described.filter(({ name }) => api.permissions.allows(call, "view", name));
  return create(ListStreamsResponseSchema, { streams, nextPageToken: page.next ?? "" });
}

/** How many items a page may have. @throws {TailraceError} `invalid_field` */
export function pageSizeOf({ pageSize }: { readonly pageSize: number }): number {
  if (pageSize > pageSizeMax) {
    const todo = "Use a smaller page size, and next_page_token to get the next page";
    throw invalidField("page_size", `${pageSize} is more than ${pageSizeMax}`, todo);
  }
  return pageSize === 0 ? pageSizeDefault : pageSize;
}

/**
 * Describes the streams of a page. They must have been looked up with a client from `pageClient`. Omits streams that
 * were deleted meanwhile.
 */
export async function describeAll(page: readonly ServedStream[], call: Call): Promise<StreamMessage[]> {
  const streams: StreamMessage[] = [];
  for (let at = 0; at < page.length; at += describedAtOnce) {
    const some = page.slice(at, at + describedAtOnce);
    const described = await Promise.all(some.map((stream) => describeInList(stream, call)));
    streams.push(...described.filter((description) => description !== undefined));
  }
  return streams;
}

/**
 * A page of the streams that the caller may read. Hidden streams must not affect the page's length or token, or callers
 * could infer their names.
 */
async function readablePage(
  api: ApiContext,
  { prefix, after, limit }: { prefix: string; after: string; limit: number },
  client: Client,
  call: Call,
): Promise<StreamPage<ServedStream>> {
  const streams: ServedStream[] = [];
  // One extra stream shows whether another page follows.
  const checkedAtOnce = Math.max(limit + 1, pageSizeDefault);
  for (let last = after; ; ) {
    const begin = last === "" ? {} : { after: last };
    const some = openStreams(api).list({ prefix, ...begin, limit: checkedAtOnce }, client);
    for (const stream of some.streams) {
      if (!api.permissions.allows(call, "view", stream.name)) continue;
      const previous = streams.at(-1);
      if (streams.length === limit && previous !== undefined) return { streams, next: previous.name };
      streams.push(stream);
    }
    if (some.next === undefined) return { streams };
    last = some.next;
    // A policy decision can take 0.1 ms, so yield to other calls.
    await call.race(sleep(api.clock, 0));
  }
}

export async function deleteStream(
  api: ApiContext,
  request: DeleteStreamRequest,
  call: Call,
): Promise<DeleteStreamResponse> {
  checkStreamName(request.name, "name");
  call.stream = request.name;
  api.permissions.require(call, "delete", request.name);
  const streamId = requestedStreamId(request);
  const deletedId = await call.race(openStreams(api).delete(request.name, streamId, call));
  return create(DeleteStreamResponseSchema, { streamId: fromPosition(deletedId) });
}

export async function trimStream(api: ApiContext, request: TrimStreamRequest, call: Call): Promise<TrimStreamResponse> {
  checkStreamName(request.name, "name");
  call.stream = request.name;
  api.permissions.require(call, "delete", request.name, "trim");
  const streamId = requestedStreamId(request);
  const offset = toPosition(request.logStart, "log_start");
  const trimming: LeaderRequest<TrimStreamResponse> = {
    verb: "trim stream",
    here: async (stream) => {
      const logStart = await stream.trim(offset);
      return create(TrimStreamResponseSchema, { streamId: fromPosition(stream.id), logStart: fromPosition(logStart) });
    },
    there: forwarded(StreamService.method.trimStream, request),
    repeats: true,
  };
  return await changeStream(api, request.name, call, (mayRead) =>
    withStream(api, { name: request.name, streamId }, call, async (stream) => {
      const { streamId: id, logStart } = await call.race(atLeader(stream, trimming));
      return create(TrimStreamResponseSchema, { streamId: id, logStart: mayRead() ? logStart : request.logStart });
    }),
  );
}

/** The `Client` for one page of a list. All streams of the page share a time budget of `leaderMaxWaitMs`. */
export function pageClient({ clock, limits }: ApiContext, call: Call): Client {
  const endMs = clock.monotonicMs() + limits.leaderMaxWaitMs;
  return {
    address: call.address,
    identity: call.identity,
    trace: call.trace,
    requestId: call.id,
    span: call.span,
    routing: call.routing,
    get remainingMs() {
      const leftMs = Math.max(endMs - clock.monotonicMs(), lateStreamMs);
      return Math.min(leftMs, call.remainingMs ?? leftMs);
    },
  };
}

/**
 * Describes one stream of a page. Undefined if the stream was deleted meanwhile, or if access to it is denied. If no
 * node responds, returns what this node knows.
 */
async function describeInList(stream: ServedStream, call: Call): Promise<StreamMessage | undefined> {
  try {
    return await call.race(describe(stream));
  } catch (error) {
    if (error instanceof TailraceError && (error.code === "not_found" || error.reason === "denied")) return undefined;
    const { name, id, settings } = stream;
    if (!(error instanceof TailraceError && error.reason === "not_ready")) throw error;
    const known = { settings: settingsMessage(settings), settingsVersion: fromPosition(settings.version) };
    return create(StreamSchema, { name, id: fromPosition(id), ...known, state: StreamState.UNAVAILABLE });
  }
}
