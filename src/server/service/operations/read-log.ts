/**
 * The operation ReadLog, which backups use to copy a log byte for byte.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { joinBytes } from "../../../base/bytes.ts";
import { invalidField } from "../../../model/errors.ts";
import { checkStreamName } from "../../../model/stream-name.ts";
import type { Stream } from "../../../stream/types.ts";
import {
  type ReadLogRequest,
  type ReadLogResponse,
  ReadLogResponseSchema,
  StreamService,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../../../wire/position.ts";
import { forwarded } from "../../forward/served-stream.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import { withStream } from "../stream-by-name.ts";
import { reserveMemory } from "./read.ts";
import { requestedStreamId } from "./requests.ts";

/** Soft limit: a larger first batch is returned alone. */
const responseMaxBytes = 2 << 20;

export async function readLog(api: ApiContext, request: ReadLogRequest, call: Call): Promise<ReadLogResponse> {
  checkStreamName(request.name, "name");
  const streamId = requestedStreamId(request);
  const startIndex = toPosition(request.startIndex, "start_index");
  const endIndex = toPosition(request.endIndex, "end_index");
  if (startIndex > endIndex)
    throw invalidField("end_index", "it is below start_index", "Use start_index or a higher index");
  const here = async (stream: Stream) => {
    // rule backup-renews-nothing: this is no `use`, or a nightly backup would keep every stream for ever
    const id = fromPosition(stream.id);
    if (endIndex === 0) {
      const { baseIndex, index, digest } = await stream.extent();
      return create(ReadLogResponseSchema, {
        streamId: id,
        baseIndex: fromPosition(baseIndex),
        endIndex: fromPosition(index),
        digest,
      });
    }
    const batches = await stream.readLog({ startIndex, endIndex, maxBytes: responseMaxBytes });
    return create(ReadLogResponseSchema, {
      streamId: id,
      batches: joinBytes(batches.flatMap(({ header, payload }) => [header, payload])),
    });
  };
  const there = forwarded(StreamService.method.readLog, request);
  return await withStream(api, { name: request.name, streamId }, call, async (stream) => {
    if (endIndex > 0) await reserveMemory(api, call, responseMaxBytes);
    const response = await call.race(
      stream.atLeader({ verb: "read the log of stream", here, there, repeats: true, isRead: true }),
    );
    call.authorize();
    return response;
  });
}
