/**
 * Forwards changes of the cluster to the leader of `_meta`, the stream that holds the cluster's metadata.
 * @module
 */
import type { DescMessage, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import type { Requester } from "../stream/types.ts";
import { encodeMetaChange, type MetaChange } from "../wire/catalogue.ts";
import type { GatedFeature } from "../wire/features.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { AccessService } from "../wire/gen/tailrace/v1/access_pb.ts";
import { ClusterService, type TransferLeadershipRequestSchema } from "../wire/gen/tailrace/v1/cluster_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import type { ClusterChanges, LeadershipRequest } from "./cluster-view.ts";
import { withinDeadline } from "./leader-route.ts";
import { callPeer, type Peers, type UnaryMethod } from "./peers.ts";

/** The leader responds when the change is complete, which may take seconds. */
const changeMaxMs = 15_000;
/** RecoverStreams gets more time, because it makes several changes. */
const recoveryMaxMs = 60_000;

export interface LeaderChanges extends ClusterChanges {
  /** Makes the leader pass its own gate, and record the feature. */
  useFeature(feature: GatedFeature, requester: Requester): Promise<void>;
}

/** Returns operations that run on `node`. They throw the errors of `Peers.call`. */
export function clusterAt(peers: Peers, node: string): LeaderChanges {
  const call = <I extends DescMessage, O extends DescMessage>(
    requester: Requester,
    method: UnaryMethod<I, O>,
    request: MessageInitShape<I>,
    maxMs = changeMaxMs,
  ): Promise<MessageShape<O>> => {
    const timeoutMs = withinDeadline(requester, maxMs);
    return callPeer(peers, node, method, request, { requester, timeoutMs, signal: new AbortController().signal });
  };
  const changeTokens = async (requester: Requester, change: MetaChange) => {
    const request = { clusterId: peers.clusterId, change: encodeMetaChange(change) };
    await call(requester, PeerService.method.changeTokens, request);
  };
  const { addVoter, removeVoter, transferLeadership, recoverStreams } = ClusterService.method;
  return {
    addVoter: async (nodeId, requester) => (await call(requester, addVoter, { nodeId })).voters,
    removeVoter: async (nodeId, force, requester) => (await call(requester, removeVoter, { nodeId, force })).voters,
    transferLeadership: async (request, requester) => {
      const { moved, failed, failure } = await call(requester, transferLeadership, transferRequest(request));
      return {
        moved: toPosition(moved, "moved"),
        failed: toPosition(failed, "failed"),
        failure: failure === "" ? undefined : failure,
      };
    },
    setPolicy: async ({ version, text }, requester) => {
      await call(requester, AccessService.method.setPolicy, {
        policy: text,
        expectedVersion: fromPosition(version - 1),
      });
    },
    createToken: (token, requester) => changeTokens(requester, { kind: "tokenCreated", token }),
    revokeToken: (id, requester) => changeTokens(requester, { kind: "tokenRevoked", id }),
    useFeature: (feature, requester) => changeTokens(requester, { kind: "featureUsed", feature }),
    recoverStreams: async (lostNodes, acceptLoss, requester) => {
      const request = { lostNodeIds: [...lostNodes], acceptLoss };
      const { streams } = await call(requester, recoverStreams, request, recoveryMaxMs);
      return streams.map(({ stream, nodeId, endOffset, lostNodeIds, missingNodeIds, recovered }) => ({
        name: stream,
        node: nodeId === "" ? undefined : nodeId,
        endOffset: toPosition(endOffset, "end_offset"),
        lost: lostNodeIds,
        missing: missingNodeIds,
        isRecovered: recovered,
      }));
    },
  };
}

function transferRequest(request: LeadershipRequest): MessageInitShape<typeof TransferLeadershipRequestSchema> {
  switch (request.kind) {
    case "stream":
      return { what: { case: "stream", value: request.name }, to: request.to ?? "" };
    case "node":
      return { what: { case: "nodeId", value: request.id }, to: request.to ?? "" };
    case "spread":
      return { what: { case: "spread", value: true } };
  }
}
