/**
 * The step of `cluster recover` that the leader of `_consumers` serves. See `consumer/rewind.ts`.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import type { NewEnds } from "../../consumer/rewind.ts";
import { consumersName } from "../../model/stream-name.ts";
import { itself } from "../../routing/peers.ts";
import { forwardedUnchanged } from "../../routing/served-stream.ts";
import type { Requester } from "../../stream/types.ts";
import {
  LeaseService,
  type RewindConsumersRequest,
  type RewindConsumersResponse,
} from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import type { Call } from "./call/call.ts";
import { type ApiContext, openStreams } from "./context.ts";

const method = LeaseService.method.rewindConsumers;

/** `_consumers` must exist. */
export async function rewindAtLeader(api: ApiContext, ends: NewEnds, requester: Requester = itself): Promise<void> {
  const endOffsets = Object.fromEntries([...ends].map(([id, end]) => [id, fromPosition(end)]));
  const consumers = await openStreams(api).find(consumersName, undefined, requester);
  await consumers.atLeader<unknown>({
    verb: "move consumers back in stream",
    async here(log) {
      // A late try would move back the consumers of the records that were appended since.
      openStreams(api).stamps.replace(requester.stamp, log, "consumers rewind");
      return await api.push.rewind(log, ends);
    },
    there: forwardedUnchanged(method, create(method.input, { endOffsets })),
    repeats: true,
    isRead: true,
  });
}

/** Serves `rewindAtLeader` for another node. */
export async function rewindConsumers(
  api: ApiContext,
  { endOffsets }: RewindConsumersRequest,
  call: Call,
): Promise<RewindConsumersResponse> {
  const ends = new Map(Object.entries(endOffsets).map(([id, end]) => [Number(id), toPosition(end, "end_offsets")]));
  await call.race(rewindAtLeader(api, ends, call));
  return create(method.output);
}
