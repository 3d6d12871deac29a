/**
 * The steps of a fork that run on other nodes than the one that the client called. Each checks the client's permission
 * again. The source's nodes check `read`, as for any read.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { present } from "../../../base/assert.ts";
import { TailraceError } from "../../../model/errors.ts";
import { builtInSettings } from "../../../model/stream-settings.ts";
import { forwarded } from "../../../routing/served-stream.ts";
import type { Stream } from "../../../stream/types.ts";
import { fromFork } from "../../../wire/catalogue.ts";
import {
  type AppendToForkRequest,
  type AppendToForkResponse,
  AppendToForkResponseSchema,
  BeginForkResponseSchema,
  EndForkResponseSchema,
  ForkService,
  type SetForkSnapshotRequest,
  type SetForkSnapshotResponse,
  SetForkSnapshotResponseSchema,
} from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../../../wire/position.ts";
import { givenSettings } from "../../../wire/settings.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { operationsOf } from "../operation.ts";

export const forkService = operationsOf(ForkService, {
  beginFork: {
    needs: { of: "request", operation: "create", field: "name" },
    async run(api, request, call) {
      const draft = {
        name: request.name,
        settings: { ...builtInSettings, ...givenSettings(request.settings) },
        fork: fromFork(present(request.fork, "a node sends the origin of a fork")),
      };
      const id = await call.race(openStreams(api).forks.begin(draft, call));
      return create(BeginForkResponseSchema, { streamId: fromPosition(id) });
    },
  },
  appendToFork: { needs: { of: "request", operation: "append", field: "name" }, run: appendToFork },
  // It needs no `configure`: the value is the source's, and the creator of a fork chooses all its history anyway.
  setForkSnapshot: { needs: { of: "request", operation: "append", field: "name" }, run: setForkSnapshot },
  endFork: {
    needs: { of: "request", operation: "create", field: "name" },
    async run(api, { name, streamId, complete }, call) {
      const ending = { name, id: toPosition(streamId, "stream_id"), isComplete: complete };
      return create(EndForkResponseSchema, { ended: await call.race(openStreams(api).forks.end(ending, call)) });
    },
  },
});

/** Appends copied records at the draft's leader, unless an earlier attempt or another node has stored them. */
export async function appendToFork(
  api: ApiContext,
  request: AppendToForkRequest,
  call: Call,
): Promise<AppendToForkResponse> {
  const draft = await call.race(
    openStreams(api).forks.find(request.name, toPosition(request.streamId, "stream_id"), call),
  );
  const here = async (stream: Stream) => {
    const options = { expectedOffset: toPosition(request.offset, "offset"), field: "source" };
    const { nextOffset } = await stream.append(request.records, options).catch((error: unknown) => {
      if (!(error instanceof TailraceError && error.reason === "offset_taken")) throw error;
      return { nextOffset: present(error.facts.nextOffset, "the error has the next offset") };
    });
    return create(AppendToForkResponseSchema, { nextOffset: fromPosition(nextOffset) });
  };
  const there = forwarded(ForkService.method.appendToFork, request);
  return await call.race(draft.atLeader({ verb: "copy records to stream", here, there, repeats: true }));
}

/** Saves the source's snapshot at the draft's leader. */
export async function setForkSnapshot(
  api: ApiContext,
  request: SetForkSnapshotRequest,
  call: Call,
): Promise<SetForkSnapshotResponse> {
  const { name, contentType, value } = request;
  const { forks } = openStreams(api);
  const draft = await call.race(forks.find(name, toPosition(request.streamId, "stream_id"), call));
  const here = async (stream: Stream) => {
    await stream.confirm();
    // Another call may have completed the fork. Its snapshot then belongs to the application.
    if (stream.snapshotPointer === undefined && forks.originOf(stream.id)?.isDraft) {
      const offset = toPosition(request.offset, "offset");
      await stream.setSnapshot({ offset, contentType, value }).catch((error: unknown) => {
        // Another call has copied a later snapshot, or the fork's own retention has passed this one.
        const reason = error instanceof TailraceError && error.reason;
        if (reason !== "stale_snapshot" && reason !== "below_log_start") throw error;
      });
    }
    return create(SetForkSnapshotResponseSchema);
  };
  const there = forwarded(ForkService.method.setForkSnapshot, request);
  return await call.race(draft.atLeader({ verb: "copy a snapshot to stream", here, there, repeats: true }));
}
