/**
 * The handlers of ConsumerService for cursors.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { checkStreamName } from "../../base/stream-name.ts";
import { checkConsumerName } from "../../stream/consumer-log.ts";
import type { Cursor } from "../../stream/cursors.ts";
import {
  type CommitCursorRequest,
  type CommitCursorResponse,
  CommitCursorResponseSchema,
  ConsumerService,
  type Cursor as CursorMessage,
  CursorSchema,
  type DeleteCursorRequest,
  type DeleteCursorResponse,
  DeleteCursorResponseSchema,
  type GetCursorRequest,
  type GetCursorResponse,
  GetCursorResponseSchema,
  type ListCursorsRequest,
  type ListCursorsResponse,
  ListCursorsResponseSchema,
  type SetCursorRequest,
  type SetCursorResponse,
  SetCursorResponseSchema,
} from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import { fromMicros } from "../../wire/timestamp.ts";
import type { Call } from "../api/call.ts";
import type { ApiContext } from "../api/context.ts";
import type { ForwardedRequest } from "../forward/served-stream.ts";
import { changeStream } from "./catalogue.ts";
import {
  atConsumersLeader,
  atConsumersLeaderIfExists,
  checkEnd,
  forwardedFor,
  listConsumers,
  streamsOf,
  withNamedStream,
} from "./consumer-requests.ts";

export async function commitCursor(
  api: ApiContext,
  request: CommitCursorRequest,
  call: Call,
): Promise<CommitCursorResponse> {
  checkStreamName(request.stream, "stream");
  api.permissions.require(call, "read", request.stream, "commit a cursor of");
  return await move(api, request, call, {
    isForced: false,
    answer: (cursor) => create(CommitCursorResponseSchema, { cursor }),
    there: (id) => forwardedFor(ConsumerService.method.commitCursor, request, id),
  });
}

export async function setCursor(api: ApiContext, request: SetCursorRequest, call: Call): Promise<SetCursorResponse> {
  checkStreamName(request.stream, "stream");
  call.stream = request.stream;
  api.permissions.require(call, "configure", request.stream, "set a cursor of");
  return await changeStream(api, { name: request.stream }, call, () =>
    move(api, request, call, {
      isForced: true,
      answer: (cursor) => create(SetCursorResponseSchema, { cursor }),
      there: (id) => forwardedFor(ConsumerService.method.setCursor, request, id),
    }),
  );
}

export async function getCursor(api: ApiContext, request: GetCursorRequest, call: Call): Promise<GetCursorResponse> {
  checkStreamName(request.stream, "stream");
  api.permissions.require(call, "read", request.stream);
  checkConsumerName("cursor", request.cursor);
  return await withNamedStream(api, request, call, async ({ id: streamId }) => {
    const response = await atConsumersLeaderIfExists(api, call, {
      here: async (log) => {
        const cursor = await api.cursors.get(log, { streamId, name: request.cursor });
        return create(GetCursorResponseSchema, cursor === undefined ? {} : { cursor: messageOf(cursor) });
      },
      there: forwardedFor(ConsumerService.method.getCursor, request, streamId),
    });
    if (response?.cursor === undefined) return create(GetCursorResponseSchema);
    await withLag(api, [response.cursor], call);
    return response;
  });
}

export async function listCursors(
  api: ApiContext,
  request: ListCursorsRequest,
  call: Call,
): Promise<ListCursorsResponse> {
  const response = await listConsumers(api, request, call, (page) => ({
    here: async (log) => {
      const { items, next = "" } = await api.cursors.list(log, page);
      return create(ListCursorsResponseSchema, { cursors: items.map(messageOf), nextPageToken: next });
    },
    there: forwardedFor(ConsumerService.method.listCursors, request, page.streamId),
  }));
  const { cursors = [], nextPageToken = "" } = response ?? {};
  const shown = cursors.filter(({ stream }) => api.permissions.allows(call, "read", stream));
  return create(ListCursorsResponseSchema, { cursors: await withLag(api, shown, call), nextPageToken });
}

export async function deleteCursor(
  api: ApiContext,
  request: DeleteCursorRequest,
  call: Call,
): Promise<DeleteCursorResponse> {
  checkStreamName(request.stream, "stream");
  call.stream = request.stream;
  api.permissions.require(call, "configure", request.stream, "delete a cursor of");
  checkConsumerName("cursor", request.cursor);
  return await withNamedStream(api, request, call, async ({ id: streamId }) => {
    const response = await atConsumersLeaderIfExists(api, call, {
      here: async (log) => {
        const deleted = await api.cursors.delete(log, { streamId, name: request.cursor });
        return create(DeleteCursorResponseSchema, { deleted });
      },
      there: forwardedFor(ConsumerService.method.deleteCursor, request, streamId),
    });
    return response ?? create(DeleteCursorResponseSchema);
  });
}

interface Move<T> {
  readonly isForced: boolean;
  readonly answer: (cursor: CursorMessage) => T;
  readonly there: (streamId: number) => ForwardedRequest<T>;
}

async function move<T>(
  api: ApiContext,
  request: CommitCursorRequest | SetCursorRequest,
  call: Call,
  { isForced, answer, there }: Move<T>,
): Promise<T> {
  checkConsumerName("cursor", request.cursor);
  const offset = toPosition(request.offset, "offset");
  return await withNamedStream(api, request, call, async (stream) => {
    const { name, id: streamId } = stream;
    // Checked before forwarding, because the leader of `_consumers` may not have the stream.
    if (call.routing !== "forwarded") await call.race(checkEnd(api, stream, offset, "the cursor"));
    return await atConsumersLeader(api, call, {
      here: async (here) => {
        const moved = { stream: name, streamId, name: request.cursor, offset };
        return answer(messageOf(await api.cursors.commit(here, moved, isForced)));
      },
      there: there(streamId),
    });
  });
}

/** Adds the lag of each cursor whose stream is available. For a forwarded request, the forwarding node does this. */
async function withLag(api: ApiContext, cursors: CursorMessage[], call: Call): Promise<CursorMessage[]> {
  if (call.routing === "forwarded") return cursors;
  const streams = await streamsOf(api, cursors, call);
  return cursors.map((cursor) => {
    const stream = streams.get(cursor.streamId);
    if (stream === undefined) return cursor;
    const next = Math.max(Number(cursor.offset), Number(stream.logStart));
    return Object.assign(cursor, { lag: fromPosition(Math.max(Number(stream.highWatermark) - next, 0)) });
  });
}

function messageOf({ stream, streamId, name, offset, committedMicros }: Cursor): CursorMessage {
  return create(CursorSchema, {
    stream,
    name,
    streamId: fromPosition(streamId),
    offset: fromPosition(offset),
    committed: fromMicros(committedMicros),
  });
}
