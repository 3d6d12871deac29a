/**
 * Forwards changes of the cluster to the leader of `_meta`, the stream that holds the cluster's metadata.
 * @module
 */
import type { DescMessage, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import type { Client } from "../../stream/types.ts";
import { encodeMetaChange, type MetaChange } from "../../wire/catalogue.ts";
import { PeerService } from "../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { AccessService } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { ClusterService, type TransferLeadershipRequestSchema } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import type { ClusterChanges, LeadershipRequest } from "./cluster-view.ts";
import { withinDeadline } from "./leader-route.ts";
import { callPeer, type Peers, type UnaryMethod } from "./peers.ts";

/** The leader responds when the change is complete, which may take seconds. */
const changeMaxMs = 15_000;
/** RecoverStreams gets more time, because it makes several changes. */
const recoveryMaxMs = 60_000;

/** Returns operations that run on `node`. They throw the errors of `Peers.call`. */
export function clusterAt(peers: Peers, node: string): ClusterChanges {
  const call = <I extends DescMessage, O extends DescMessage>(
    client: Client,
    method: UnaryMethod<I, O>,
    request: MessageInitShape<I>,
    maxMs = changeMaxMs,
  ): Promise<MessageShape<O>> => {
    const timeoutMs = withinDeadline(client, maxMs);
    return callPeer(peers, node, method, request, { client, timeoutMs, signal: new AbortController().signal });
  };
  const changeTokens = async (client: Client, change: MetaChange) => {
    const request = { clusterId: peers.clusterId, change: encodeMetaChange(change) };
    await call(client, PeerService.method.changeTokens, request);
  };
  const { addVoter, removeVoter, transferLeadership, recoverStreams } = ClusterService.method;
  return {
    addVoter: async (nodeId, client) => (await call(client, addVoter, { nodeId })).voters,
    removeVoter: async (nodeId, force, client) => (await call(client, removeVoter, { nodeId, force })).voters,
    transferLeadership: async (request, client) => {
      const { moved, failed, failure } = await call(client, transferLeadership, transferRequest(request));
      return {
        moved: toPosition(moved, "moved"),
        failed: toPosition(failed, "failed"),
        failure: failure === "" ? undefined : failure,
      };
    },
    setPolicy: async ({ version, text }, client) => {
      await call(client, AccessService.method.setPolicy, { policy: text, expectedVersion: fromPosition(version - 1) });
    },
    createToken: (token, client) => changeTokens(client, { kind: "tokenCreated", token }),
    revokeToken: (id, client) => changeTokens(client, { kind: "tokenRevoked", id }),
    useFeature: (feature, _action, client) => changeTokens(client, { kind: "featureUsed", feature }),
    recoverStreams: async (lostNodes, acceptLoss, client) => {
      const request = { lostNodeIds: [...lostNodes], acceptLoss };
      const { streams } = await call(client, recoverStreams, request, recoveryMaxMs);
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
