/**
 * Forwards changes of the cluster to the leader of `_meta`, the stream that holds the cluster's metadata.
 * @module
 */
import type { DescMessage, MessageInitShape } from "@bufbuild/protobuf";
import { encodeMetaChange, type MetaChange } from "../catalogue/change.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { AccessService } from "../wire/gen/tailrace/v1/access_pb.ts";
import {
  ClusterService,
  type RecoveredStream as RecoveredMessage,
  type TransferLeadershipRequestSchema,
} from "../wire/gen/tailrace/v1/cluster_pb.ts";
import { StreamService } from "../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import { epochIn, planMessage } from "../wire/recovery.ts";
import { settingsMessage } from "../wire/settings.ts";
import type {
  LeadershipMoved,
  LeadershipRequest,
  RecoveredStream,
  RecoveryReport,
  RecoveryRequest,
} from "./cluster-view.ts";
import { callPeer, type PeerCallOptions, type Peers, type UnaryMethod } from "./peers.ts";

/** `ClusterChanges`, as calls to another node. They throw the errors of `Peers.call`. */
export interface LeaderChanges {
  propose(change: MetaChange): Promise<unknown>;
  addVoter(node: string): Promise<readonly string[]>;
  removeVoter(node: string, force: boolean): Promise<readonly string[]>;
  transferLeadership(request: LeadershipRequest): Promise<LeadershipMoved>;
  recoverStreams(request: RecoveryRequest): Promise<RecoveryReport>;
  resumeRepaired(copies: RepairedCopies): Promise<ResumeProgress>;
}

/** The only copies of streams that a repair has shortened on one node. */
export interface RepairedCopies {
  readonly node: string;
  readonly ids: readonly number[];
}

export interface ResumeProgress {
  /** The streams that haven't resumed yet. */
  readonly waitingIds: readonly number[];
  /** The nodes that may have longer copies of them, and don't answer. */
  readonly missing: readonly string[];
}

/**
 * Whether a change travels by its public RPC, as released nodes expect. The leader then checks the caller's permission
 * again. Every other change travels as the payload of its batch.
 */
export function hasPublicRpc(change: MetaChange): change is Extract<MetaChange, { kind: "policySet" | "defaultsSet" }> {
  return change.kind === "policySet" || change.kind === "defaultsSet";
}

export function clusterAt(peers: Peers, node: string, callOptions: PeerCallOptions): LeaderChanges {
  const call = <I extends DescMessage, O extends DescMessage>(
    method: UnaryMethod<I, O>,
    request: MessageInitShape<I>,
  ) => callPeer(peers, node, method, request, callOptions);
  const { addVoter, removeVoter, transferLeadership, recoverStreams } = ClusterService.method;
  return {
    propose(change) {
      if (!hasPublicRpc(change))
        return call(PeerService.method.changeTokens, { clusterId: peers.clusterId, change: encodeMetaChange(change) });
      if (change.kind === "defaultsSet")
        return call(StreamService.method.setDefaults, {
          prefix: change.prefix,
          settings: settingsMessage(change.settings),
        });
      const { version, text } = change.policy;
      return call(AccessService.method.setPolicy, { policy: text, expectedVersion: fromPosition(version - 1) });
    },
    addVoter: async (nodeId) => (await call(addVoter, { nodeId })).voters,
    removeVoter: async (nodeId, force) => (await call(removeVoter, { nodeId, force })).voters,
    transferLeadership: async (request) => {
      const { moved, failed, failure } = await call(transferLeadership, transferRequest(request));
      return {
        moved: toPosition(moved, "moved"),
        failed: toPosition(failed, "failed"),
        failure: failure === "" ? undefined : failure,
      };
    },
    resumeRepaired: async ({ node: nodeId, ids }) => {
      const request = { clusterId: peers.clusterId, nodeId, ids: ids.map(fromPosition) };
      const { waitingIds, missingNodeIds } = await call(PeerService.method.resumeRepaired, request);
      return { waitingIds: waitingIds.map((id) => toPosition(id, "waiting_ids")), missing: missingNodeIds };
    },
    recoverStreams: async ({ lostNodes, accepted }) => {
      const plan = typeof accepted === "object" ? planMessage(accepted) : undefined;
      const request = { lostNodeIds: [...lostNodes], acceptLoss: accepted === "any", plan };
      const response = await call(recoverStreams, request);
      const { clusterId, streams, downNodeIds: down, unlisted } = response;
      const dataFolders = Object.fromEntries(response.dataFolders.map(({ nodeId, path }) => [nodeId, path]));
      return { clusterId, streams: streams.map(recoveredIn), down, unlisted, dataFolders, ...epochIn(response) };
    },
  };
}

function recoveredIn(message: RecoveredMessage): RecoveredStream {
  return {
    id: toPosition(message.streamId, "stream_id"),
    name: message.stream,
    node: message.nodeId === "" ? undefined : message.nodeId,
    endOffset: toPosition(message.endOffset, "end_offset"),
    term: toPosition(message.lastTerm, "last_term"),
    lost: message.lostNodeIds,
    corrupt: message.corruptNodeIds,
    missing: message.missingNodeIds,
    isRecovered: message.recovered,
    ...(message.corrupt && { isCorrupt: true }),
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
