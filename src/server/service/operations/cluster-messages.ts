/**
 * Converts the status of the cluster to messages of the API.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import type {
  ClusterStatus,
  RecoveredStream,
  ServerHealth,
  ServerLag,
  ServerStatus,
} from "../../../routing/cluster-view.ts";
import { fromExposures } from "../../../wire/exposure.ts";
import {
  type Cluster,
  ClusterSchema,
  LagReason as LagReasonValue,
  LagSchema,
  type RecoveredStream as RecoveredStreamMessage,
  RecoveredStreamSchema,
  type Server,
  ServerHealth as ServerHealthValue,
  ServerRole,
  ServerSchema,
  ServerState,
} from "../../../wire/gen/tailrace/v1/cluster_pb.ts";
import { fromNotices } from "../../../wire/notice.ts";
import { fromPosition } from "../../../wire/position.ts";
import { fromMicros } from "../../../wire/timestamp.ts";

export function clusterMessage(status: ClusterStatus, streamsMax: number): Cluster {
  const { downgrade } = status;
  return create(ClusterSchema, {
    id: status.id,
    leader: status.leader ?? "",
    term: fromPosition(status.term),
    voters: [...status.voters],
    votersWanted: status.votersWanted,
    newerClusterNodeIds: [...(status.newerClusterNodeIds ?? [])],
    streams: fromPosition(status.streams),
    systemStreams: fromPosition(status.systemStreams ?? 0),
    streamsUnknown: status.streamsUnknown ?? false,
    streamsMax: fromPosition(streamsMax),
    leaderless: fromPosition(status.leaderless.count),
    leaderlessStreams: status.leaderless.first.map(({ name, voters, replaced, placement = [], last }) => ({
      name,
      voters: [...voters],
      replacedVoters: [...replaced],
      placement: [...placement],
      lastTerm: fromPosition(last?.term ?? 0),
      endIndex: fromPosition(last?.end ?? 0),
    })),
    underReplicated: fromPosition(status.underReplicated?.count ?? 0),
    underReplicatedStreams: [...(status.underReplicated?.first ?? [])],
    downgrade: downgrade && { version: downgrade.version, blockedBy: [...downgrade.blockedBy] },
  });
}

const roles = { voter: ServerRole.VOTER, observer: ServerRole.OBSERVER };
const states = {
  alive: ServerState.ALIVE,
  suspect: ServerState.SUSPECT,
  dead: ServerState.DEAD,
  left: ServerState.LEFT,
};
const healths = {
  serving: ServerHealthValue.SERVING,
  starting: ServerHealthValue.STARTING,
  degraded: ServerHealthValue.DEGRADED,
  stopping: ServerHealthValue.STOPPING,
};
const lagReasons = {
  catching_up: LagReasonValue.UNSPECIFIED,
  not_following: LagReasonValue.NOT_FOLLOWING,
  slow: LagReasonValue.SLOW,
};

export function serverMessage(server: ServerStatus, { leader, voters }: ClusterStatus): Server {
  const { id, stateSinceMicros: since, leads, lag } = server;
  return create(ServerSchema, {
    id,
    apiUrl: server.apiUrl,
    peerAddress: server.peerAddress,
    region: server.region,
    role: roles[server.role],
    isVoter: voters.includes(id),
    isRemoved: server.isRemoved ?? false,
    isLeader: leader === id,
    isSelf: server.isSelf,
    version: server.version,
    state: states[server.state],
    stateSince: since === undefined ? undefined : fromMicros(since),
    leads: fromPosition(leads.count),
    leadsStreams: [...leads.first],
    holds: fromPosition(server.holds),
    ...healthFields(server.health),
    lag: lag && lagMessage(lag),
    copyAddress: server.copyAddress ?? "",
    blockedSerialNumber: server.blockedSerialNumber ?? "",
  });
}

export function recoveredMessage(stream: RecoveredStream): RecoveredStreamMessage {
  return create(RecoveredStreamSchema, {
    stream: stream.name,
    nodeId: stream.node ?? "",
    endOffset: fromPosition(stream.endOffset),
    lostNodeIds: [...stream.lost],
    missingNodeIds: [...stream.missing],
    recovered: stream.isRecovered,
    corrupt: stream.isCorrupt === true,
    streamId: fromPosition(stream.id),
    lastTerm: fromPosition(stream.term),
    corruptNodeIds: [...stream.corrupt],
  });
}

function healthFields(health: ServerHealth | undefined) {
  if (health === undefined) return {};
  return {
    health: healths[health.kind],
    healthReason: health.kind === "serving" ? "" : health.why,
    exposures: fromExposures(health.exposures ?? []),
    notices: fromNotices(health.notices ?? []),
  };
}

function lagMessage({ stream, batches, bytes, ms, reason, streams }: ServerLag) {
  return create(LagSchema, {
    stream,
    ...(batches === undefined ? {} : { batches: fromPosition(batches) }),
    ...(bytes === undefined ? {} : { bytes: fromPosition(bytes) }),
    ...(ms === undefined ? {} : { ms: fromPosition(Math.max(Math.round(ms), 0)) }),
    reason: lagReasons[reason],
    streams: fromPosition(streams),
  });
}
