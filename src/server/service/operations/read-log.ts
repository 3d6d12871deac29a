/**
 * The operations ReadLog and ListIdleLogs, which backups use to copy logs byte for byte.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { joinBytes, sameBytes } from "../../../base/bytes.ts";
import { invalidField } from "../../../model/errors.ts";
import { checkStreamName } from "../../../model/stream-name.ts";
import { forwarded } from "../../../routing/served-stream.ts";
import type { Stream } from "../../../stream/types.ts";
import { encodeList, encodePage } from "../../../wire/archive-list.ts";
import {
  type ListIdleLogsRequest,
  type ListIdleLogsResponse,
  ListIdleLogsResponseSchema,
  type ReadLogRequest,
  type ReadLogResponse,
  ReadLogResponseSchema,
  StreamService,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams, servingState } from "../context.ts";
import { withStream } from "../stream-by-name.ts";
import { readReserved } from "./read-memory.ts";
import { requestedStreamId } from "./requests.ts";

/** Soft limit: a larger first batch is returned alone. */
const responseMaxBytes = 2 << 20;
/** A few milliseconds of work on each node. */
const idleLogsMax = 1_000;

export async function readLog(api: ApiContext, request: ReadLogRequest, call: Call): Promise<ReadLogResponse> {
  checkStreamName(request.name, "name");
  const streamId = requestedStreamId(request);
  const startIndex = toPosition(request.startIndex, "start_index");
  const endIndex = toPosition(request.endIndex, "end_index");
  if (startIndex > endIndex)
    throw invalidField("end_index", "it is below start_index", "Use start_index or a higher index");
  const { pageLevel: level } = request;
  if (level > 0 && startIndex === endIndex)
    throw invalidField("page_level", "the range is empty", "Give the page's start_index and end_index");
  const extentOf = async (stream: Stream) => {
    const { baseIndex, index, digest, offset, storedBytes, segments, archive, gap } = await stream.extent();
    return create(ReadLogResponseSchema, {
      streamId: fromPosition(stream.id),
      baseIndex: fromPosition(baseIndex),
      endIndex: fromPosition(index),
      digest,
      nextOffset: fromPosition(offset),
      storedBytes: fromPosition(storedBytes),
      segmentIndexes: segments.map(({ firstIndex }) => fromPosition(firstIndex)),
      lastSegmentBytes: fromPosition(segments.at(-1)?.sizeBytes ?? 0),
      ...(archive && { archiveList: encodeList(archive) }),
      ...(gap && { gapStartOffset: fromPosition(gap.startOffset), gapEndOffset: fromPosition(gap.endOffset) }),
    });
  };
  const batchesOf = async (stream: Stream) => {
    const batches = await stream.readLog({ startIndex, endIndex, maxBytes: responseMaxBytes });
    return create(ReadLogResponseSchema, {
      streamId: fromPosition(stream.id),
      batches: joinBytes(batches.flatMap(({ header, payload }) => [header, payload])),
    });
  };
  const pageOf = async (stream: Stream) => {
    const page = encodePage(await stream.readPage({ startIndex, endIndex, level }));
    return create(ReadLogResponseSchema, { streamId: fromPosition(stream.id), page });
  };
  const contentOf = level > 0 ? pageOf : batchesOf;
  const here = async (stream: Stream) => {
    // rule backup-renews-nothing: this is no `use`, or a nightly backup would keep every stream for ever
    if (endIndex > 0) return await contentOf(stream);
    await stream.confirm();
    return await extentOf(stream);
  };
  // Committed batches are the same on every replica, and a closed stream gets no more records.
  const withoutLeader = async (stream: Stream) => {
    if (endIndex > 0) return endIndex <= (await stream.extent()).index ? await contentOf(stream) : undefined;
    const isClosed = stream.closed;
    const extent = await extentOf(stream);
    // rule idle-end-is-the-same: this replica may be behind the end on which the voters have agreed
    if (!isClosed && !sameBytes(extent.digest, request.idleDigest)) return undefined;
    return extent;
  };
  const there = forwarded(StreamService.method.readLog, request);
  return await withStream(api, { name: request.name, streamId }, call, async (stream) => {
    if (endIndex > 0) await api.responseMemory.take(call, responseMaxBytes);
    const verb = "read the log of stream";
    const read = () => stream.atLeader({ verb, here, there, withoutLeader, repeats: true, isRead: true });
    const patienceMs = () => (endIndex > 0 ? stream.readPatienceMs(stream.logStart) : undefined);
    const response = await readReserved(api, call, { read, reservedBytes: responseMaxBytes, patienceMs });
    call.authorize();
    return response;
  });
}

export async function listIdleLogs(
  api: ApiContext,
  request: ListIdleLogsRequest,
  call: Call,
): Promise<ListIdleLogsResponse> {
  if (request.streamIds.length > idleLogsMax)
    throw invalidField("stream_ids", `it has more than ${idleLogsMax} ids`, "Divide them among several calls");
  const ids = request.streamIds.map((id) => toPosition(id, "stream_ids"));
  const [streams, { idleLogs }] = [openStreams(api), servingState(api.state())];
  const isForwarded = call.routing === "forwarded";
  if (!isForwarded) await call.race(streams.caughtUp(call));
  const logs = idleLogs && (isForwarded ? idleLogs.local(ids) : await call.race(idleLogs.agreed(ids, call)));
  call.authorize();
  return create(ListIdleLogsResponseSchema, {
    logs: (logs ?? []).map((log) => ({
      ...log,
      streamId: fromPosition(log.streamId),
      endIndex: fromPosition(log.endIndex),
      nextOffset: fromPosition(log.nextOffset),
      onlySegmentBytes: fromPosition(log.onlySegmentBytes),
    })),
  });
}
