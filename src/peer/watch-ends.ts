/**
 * Both sides of `WatchEnds`, the call by which the sender of pushes learns the ends of the streams on another node.
 * @module
 */

import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, type ServiceImpl } from "@connectrpc/connect";
import type { Clock } from "../host/clock.ts";
import { pathOf } from "../routing/peers.ts";
import { type EndsSource, localEnds, type StreamEnd } from "../stream/stream-ends.ts";
import { fromCloseReason, toCloseReason } from "../wire/close-reason.ts";
import { PeerService, WatchEndsRequestSchema, WatchEndsResponseSchema } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { CloseReason } from "../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { inCluster } from "./peer-call.ts";
import { PeerClient, type PeerConnection } from "./peer-client.ts";

/** @param own Returns undefined unless this node belongs to the given cluster, and has opened its streams. */
export function endsService(
  own: (clusterId: string) => EndsSource | undefined,
  clock: Clock,
): Pick<ServiceImpl<typeof PeerService>, "watchEnds"> {
  return {
    async *watchEnds({ clusterId, ...watched }, { signal }) {
      for await (const ends of localEnds(inCluster(own(clusterId)), watched, clock, signal)) {
        yield {
          ends: ends.map(({ streamId, name, endOffset, appendTimeMicros, closeReason }) => ({
            streamId: fromPosition(streamId),
            name,
            endOffset: fromPosition(endOffset),
            appendTimeUs: fromPosition(appendTimeMicros),
            closeReason: fromCloseReason(closeReason) ?? CloseReason.UNSPECIFIED,
          })),
        };
      }
    },
  };
}

export interface PeerEndsOptions {
  /** The watch owns this connection. Its pings detect a node that has gone silent. */
  readonly connection: PeerConnection;
  readonly clusterId: string;
  readonly patterns: readonly string[];
  readonly closePatterns?: readonly string[];
  readonly listener: (ends: readonly StreamEnd[]) => void;
  readonly clock: Clock;
}

const retryMs = 250;
/** An older node logs each call that it doesn't know. */
const olderNodeRetryMs = 5_000;

/** Watches one node until the returned function is called. After a failure, a new call begins with all ends. */
export function watchPeerEnds({
  connection,
  clusterId,
  patterns,
  closePatterns = [],
  listener,
  clock,
}: PeerEndsOptions): () => void {
  const client = new PeerClient(connection, clock);
  const request = create(WatchEndsRequestSchema, {
    clusterId,
    patterns: [...patterns],
    closePatterns: [...closePatterns],
  });
  let isStopped = false;
  /** The open call, or the timer for the next one. */
  let pending: { cancel(): void };
  const begin = () => {
    const call = client.stream(pathOf(PeerService.method.watchEnds), {
      onMessage: (message) => listener(decodeEnds(message)),
      onEnd(error) {
        const isOlder = error instanceof ConnectError && error.code === Code.Unimplemented;
        if (!isStopped) pending = clock.after(isOlder ? olderNodeRetryMs : retryMs, begin);
      },
    });
    call.write(toBinary(WatchEndsRequestSchema, request));
    call.end();
    pending = call;
  };
  begin();
  return () => {
    isStopped = true;
    pending.cancel();
    client.close();
  };
}

function decodeEnds(message: Uint8Array): StreamEnd[] {
  return fromBinary(WatchEndsResponseSchema, message).ends.map(
    ({ streamId, name, endOffset, appendTimeUs, closeReason }) => ({
      streamId: toPosition(streamId, "stream_id"),
      name,
      endOffset: toPosition(endOffset, "end_offset"),
      appendTimeMicros: toPosition(appendTimeUs, "append_time_us"),
      ...(closeReason ? { closeReason: toCloseReason(closeReason) } : {}),
    }),
  );
}
