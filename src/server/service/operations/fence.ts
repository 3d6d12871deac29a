import { create } from "@bufbuild/protobuf";
import { checkStreamName } from "../../../base/stream-name.ts";
import {
  type FenceRequest,
  type FenceResponse,
  FenceResponseSchema,
  LogService,
} from "../../../wire/gen/tailrace/v1/log_pb.ts";
import { fromPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import type { ApiContext } from "../context.ts";
import { atLeader, forwarded, type LeaderRequest } from "../../forward/served-stream.ts";
import { fenceToken, requestedStreamId } from "./requests.ts";
import { withStream } from "./stream-by-name.ts";

/** Lets a writer take over a stream. */
export async function fence(api: ApiContext, request: FenceRequest, call: Call): Promise<FenceResponse> {
  checkStreamName(request.stream, "stream");
  api.permissions.require(call, "append", request.stream, "fence");
  const token = fenceToken(request.token, "token");
  const streamId = requestedStreamId(request);
  const fencing: LeaderRequest<FenceResponse> = {
    verb: "fence stream",
    here: async (stream) => {
      const nextOffset = await stream.fence(token);
      return create(FenceResponseSchema, { streamId: fromPosition(stream.id), nextOffset: fromPosition(nextOffset) });
    },
    there: forwarded(LogService.method.fence, request),
    // Don't retry after an unknown outcome: a retry could replace a fence that another writer set in between.
    repeats: false,
  };
  return await withStream(api, { name: request.stream, streamId }, call, (stream) =>
    call.race(atLeader(stream, fencing)),
  );
}
