/**
 * Both sides of `ListStreamSizes`, the call by which a node learns the usage of quotas on another node.
 * @module
 */

import type { ServiceImpl } from "@connectrpc/connect";
import type { ChangeCursor } from "../model/change-cursor.ts";
import { callPeer, itself, type Peers } from "../routing/peers.ts";
import type { Quotas } from "../stream/quotas/quotas.ts";
import type { SizePeers } from "../stream/quotas/size-poll.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { cursorIn, cursorMessage } from "./log-ends.ts";
import { inCluster } from "./peer-call.ts";

/** Appends may wait this long when a node begins to hang. */
const timeoutMs = 2_000;

/** @param own Returns undefined unless this node belongs to the given cluster, and has opened its streams. */
export function sizesService(
  own: (clusterId: string) => Quotas | undefined,
): Pick<ServiceImpl<typeof PeerService>, "listStreamSizes"> {
  return {
    listStreamSizes(request) {
      const { sizes, hasMore, ...cursor } = inCluster(own(request.clusterId)).sizesAfter(cursorIn(request));
      return {
        ...cursorMessage(cursor),
        hasMore,
        ids: sizes.map(({ id }) => fromPosition(id)),
        storedBytes: sizes.map(({ bytes }) => fromPosition(bytes)),
        endIndexes: sizes.map(({ endIndex }) => fromPosition(endIndex)),
        leadingTerms: sizes.map(({ leadingTerm }) => fromPosition(leadingTerm)),
        commitIndexes: sizes.map(({ commitIndex }) => fromPosition(commitIndex)),
      };
    },
  };
}

export async function askSizes(peers: Peers, node: string, after: ChangeCursor): ReturnType<SizePeers["ask"]> {
  const request = { clusterId: peers.clusterId, ...cursorMessage(after) };
  const options = { requester: itself, timeoutMs, signal: new AbortController().signal };
  try {
    const page = await callPeer(peers, node, PeerService.method.listStreamSizes, request, options);
    const sizes = page.ids.map((id, at) => ({
      id: toPosition(id, "ids"),
      bytes: toPosition(page.storedBytes[at] ?? 0n, "stored_bytes"),
      endIndex: toPosition(page.endIndexes[at] ?? 0n, "end_indexes"),
      leadingTerm: toPosition(page.leadingTerms[at] ?? 0n, "leading_terms"),
      commitIndex: toPosition(page.commitIndexes[at] ?? 0n, "commit_indexes"),
    }));
    return { ...cursorIn(page), hasMore: page.hasMore, sizes };
  } catch {
    // The node is down or starting. The other copies of its streams count instead.
    return undefined;
  }
}
