/**
 * The operations of ConsumerService for cursors.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { checkConsumerName } from "../../../consumer/consumer-log.ts";
import type { Cursor, MovedCursor } from "../../../consumer/cursors.ts";
import {
  type CommitCursorRequest,
  type CommitCursorResponse,
  ConsumerService,
  type Cursor as CursorMessage,
  CursorSchema,
  type DeleteCursorRequest,
  type DeleteCursorResponse,
  type GetCursorRequest,
  type GetCursorResponse,
  type ListCursorsRequest,
  type ListCursorsResponse,
  type SetCursorRequest,
  type SetCursorResponse,
} from "../../../wire/gen/tailrace/v1/consumer_pb.ts";
import { fromPosition, toPosition } from "../../../wire/position.ts";
import { fromMicros } from "../../../wire/timestamp.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { previousDigestOf, shortDigestBytes } from "../history.ts";
import {
  addLag,
  atConsumersLeader,
  atConsumersLeaderIfExists,
  type ConsumerRequest,
  consumerRequest,
  listConsumers,
  offsetToStore,
  ownerOf,
  subjectsOf,
  withCurrentStream,
  withNamedStream,
} from "./consumer-requests.ts";

const { method } = ConsumerService;

export async function commitCursor(
  api: ApiContext,
  request: CommitCursorRequest,
  call: Call,
): Promise<CommitCursorResponse> {
  return await move(api, request, call, (moved) =>
    consumerRequest(method.commitCursor, request, moved.streamId, async (log) => {
      openStreams(api).stamps.check(call.stamp, log, ...subjectsOf(request));
      return { cursor: messageOf(await api.cursors.commit(log, moved, false)) };
    }),
  );
}

export async function setCursor(api: ApiContext, request: SetCursorRequest, call: Call): Promise<SetCursorResponse> {
  const setting = (moved: MovedCursor) =>
    consumerRequest(
      method.setCursor,
      { ...request, offset: fromPosition(moved.offset) },
      moved.streamId,
      async (log) => {
        openStreams(api).stamps.replace(call.stamp, log, ...subjectsOf(request));
        return { cursor: messageOf(await api.cursors.commit(log, moved, true)) };
      },
    );
  const response = await move(api, request, call, setting);
  if (response.cursor && !api.permissions.allows(call, "read", request.stream)) {
    // If the cursor was already at this offset, the time and the digest are those of a consumer's commit.
    delete response.cursor.committed;
    delete response.cursor.previousDigest;
    response.cursor.offset = request.offset;
  }
  return response;
}

export async function getCursor(api: ApiContext, request: GetCursorRequest, call: Call): Promise<GetCursorResponse> {
  checkConsumerName("cursor", request.cursor);
  return await withCurrentStream(api, request, call, async ({ id: streamId }) => {
    const getting = consumerRequest(method.getCursor, request, streamId, async (log) => {
      const cursor = await api.cursors.get(log, { streamId, name: request.cursor });
      return { cursor: cursor && messageOf(cursor) };
    });
    const response = await atConsumersLeaderIfExists(api, call, getting);
    if (response?.cursor !== undefined) await addLag(api, [response.cursor], call, progressOf);
    return response ?? create(method.getCursor.output);
  });
}

export async function listCursors(
  api: ApiContext,
  request: ListCursorsRequest,
  call: Call,
): Promise<ListCursorsResponse> {
  const response = await listConsumers(api, request, call, (page) =>
    consumerRequest(method.listCursors, request, page.streamId, async (log) => {
      const { items, next = "" } = await api.cursors.list(log, page);
      return { cursors: items.map(messageOf), nextPageToken: next };
    }),
  );
  const { cursors = [], nextPageToken = "" } = response ?? {};
  await addLag(api, cursors, call, progressOf);
  return create(method.listCursors.output, { cursors, nextPageToken });
}

export async function deleteCursor(
  api: ApiContext,
  request: DeleteCursorRequest,
  call: Call,
): Promise<DeleteCursorResponse> {
  checkConsumerName("cursor", request.cursor);
  return await withNamedStream(api, request, call, async ({ id: streamId }) => {
    const deleting = consumerRequest(method.deleteCursor, request, streamId, async (log) => {
      openStreams(api).stamps.replace(call.stamp, log, ...subjectsOf(request));
      return { deleted: await api.cursors.delete(log, { streamId, name: request.cursor }) };
    });
    return (await atConsumersLeaderIfExists(api, call, deleting)) ?? create(method.deleteCursor.output);
  });
}

async function move<T>(
  api: ApiContext,
  request: CommitCursorRequest | SetCursorRequest,
  call: Call,
  moving: (moved: MovedCursor) => ConsumerRequest<T>,
): Promise<T> {
  checkConsumerName("cursor", request.cursor);
  const offset = toPosition(request.offset, "offset");
  const digest = previousDigestOf(
    "previousDigest" in request ? request.previousDigest : undefined,
    true,
    "previous_digest",
  );
  const checked = digest?.length ? { offset, digest: digest.slice(0, shortDigestBytes) } : undefined;
  return await withNamedStream(api, request, call, async (stream) => {
    const stored = await offsetToStore(api, stream, offset, "the cursor", call);
    if (call.routing !== "forwarded" && checked) await call.race(api.history.check(stream, offset, checked.digest));
    const moved = { stream: stream.name, streamId: stream.id, name: request.cursor, offset: stored, checked };
    return await atConsumersLeader(api, call, moving({ ...moved, owner: ownerOf(api, call) }));
  });
}

function progressOf({ offset }: CursorMessage) {
  return { nextOffset: offset, open: 0 };
}

function messageOf({ stream, streamId, name, offset, committedMicros, checked }: Cursor): CursorMessage {
  return create(CursorSchema, {
    stream,
    name,
    streamId: fromPosition(streamId),
    offset: fromPosition(offset),
    committed: fromMicros(committedMicros),
    previousDigest: checked?.digest,
  });
}
