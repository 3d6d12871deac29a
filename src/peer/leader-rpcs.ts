/**
 * The RPCs that other nodes use to ask a leader for changes that the public API doesn't offer:
 * - creating system streams, and appending to `_audit`;
 * - renewing streams that have an idle lifetime;
 * - appending a change to the catalogue;
 * - resuming streams whose only copy was repaired.
 * @module
 */

import { Code, ConnectError, type ServiceImpl } from "@connectrpc/connect";
import { decodeMetaChange, kindOf, requestOf } from "../catalogue/change.ts";
import { TailraceError } from "../model/errors.ts";
import { type ErrorMapper, rejectionOf } from "../protocol/errors.ts";
import { hasPublicRpc, type RepairedCopies, type ResumeProgress } from "../routing/cluster-changes.ts";
import type { ClusterView } from "../routing/cluster-view.ts";
import { auditName } from "../stream/audit-settings.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import type { Requester } from "../stream/types.ts";
import type { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { asLeader, inCluster } from "./peer-call.ts";

export type SystemStreams = Pick<LocalStreams, "audit" | "cursors" | "get" | "renew">;
export interface Proposals extends Pick<ClusterView, "propose" | "features"> {
  resumeRepaired(copies: RepairedCopies, requester: Requester): Promise<ResumeProgress>;
}

/** @param own Returns undefined unless this node belongs to the given cluster. */
export function systemStreamsService(
  own: (clusterId: string) => SystemStreams | undefined,
): Pick<ServiceImpl<typeof PeerService>, "createAudit" | "createCursors" | "appendAudit" | "renewStreams"> {
  const lead = <T>(clusterId: string, work: (streams: SystemStreams) => Promise<T>) => leading(own(clusterId), work);
  const serve = (clusterId: string, work: (streams: SystemStreams) => Promise<unknown>) =>
    lead(clusterId, work).then(() => ({}));
  return {
    createAudit: ({ clusterId }) => serve(clusterId, (streams) => streams.audit()),
    createCursors: ({ clusterId }) => serve(clusterId, (streams) => streams.cursors()),
    renewStreams: async ({ clusterId, ids }) => {
      const gone = await lead(clusterId, (streams) => streams.renew(ids.map((id) => toPosition(id, "ids"))));
      return { goneIds: gone.map(fromPosition) };
    },
    appendAudit: ({ clusterId, records, producerId: id, sequence }) => {
      const producer = { id, epoch: 0, sequence: toPosition(sequence, "sequence") };
      return serve(clusterId, (streams) => streams.get(auditName).append(records, { producer, bySystem: true }));
    },
  };
}

async function leading<T>(
  streams: SystemStreams | undefined,
  work: (streams: SystemStreams) => Promise<T>,
): Promise<T> {
  try {
    return await asLeader(() => work(inCluster(streams)));
  } catch (error) {
    throw error instanceof TailraceError ? rejectionOf(error) : error;
  }
}

/** The node that the client called has already authorized the request. */
const forwarded: Requester = { address: "", routing: "forwarded" };

/** @param own Returns undefined until this node serves requests, or if it belongs to another cluster. */
export function proposalsService(
  own: (clusterId: string) => Proposals | undefined,
  mapError: ErrorMapper,
): Pick<ServiceImpl<typeof PeerService>, "changeTokens" | "resumeRepaired"> {
  return {
    resumeRepaired: async ({ clusterId, nodeId: node, ids }) => {
      const cluster = inCluster(own(clusterId));
      try {
        const copies = { node, ids: ids.map((id) => toPosition(id, "ids")) };
        const { waitingIds, missing } = await cluster.resumeRepaired(copies, forwarded);
        return { waitingIds: waitingIds.map(fromPosition), missingNodeIds: [...missing] };
      } catch (error) {
        throw mapError(error, { callId: "", rpc: "PeerService/ResumeRepaired" });
      }
    },
    changeTokens: async ({ clusterId, change: payload }) => {
      const cluster = inCluster(own(clusterId));
      try {
        const change = decodeMetaChange(payload);
        if (change === undefined || kindOf(change).request === undefined || hasPublicRpc(change))
          throw new ConnectError("This node accepts no such change of the catalogue from a peer", Code.InvalidArgument);
        // The leader passes the gate itself, which then records the feature.
        if (change.kind === "featureUsed")
          await cluster.features.use([change.feature], requestOf(change).action(change), forwarded);
        else await cluster.propose(change, forwarded);
        return {};
      } catch (error) {
        throw mapError(error, { callId: "", rpc: "PeerService/ChangeTokens" });
      }
    },
  };
}
