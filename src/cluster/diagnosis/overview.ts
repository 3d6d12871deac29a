/**
 * Builds an overview of a cluster from the answers of all its nodes. Only a node itself knows its health, the streams
 * that it leads, and the lag of their followers.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { metaName } from "../../model/stream-name.ts";
import {
  type Cluster,
  ClusterSchema,
  type Downgrade,
  type GetServersResponse,
  type Lag,
  type LeaderlessStream,
  type Server,
  ServerHealth,
} from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import type { NodeReport } from "../../wire/gen/tailrace/v1/debug_pb.ts";

/** The answer of one node. */
export type StatusResponse = Pick<GetServersResponse, "cluster" | "servers">;

/** A node whose status request failed. */
export interface Unreached {
  readonly id: string;
  readonly url: string;
  readonly why: string;
  /** The connection was refused. */
  readonly isRefused: boolean;
  /** What to do, if the node's certificate is invalid or the node rejected the call. */
  readonly hint?: string | undefined;
}

/** The combined answers of a cluster's nodes. */
export interface Overview {
  readonly cluster: Cluster;
  /** Ordered by id. Gossip states come from the first answer that names the node. */
  readonly servers: readonly Server[];
  /** Ids of the nodes that answered. */
  readonly answered: ReadonlySet<string>;
  readonly unreached: readonly Unreached[];
}

/** Maximum number of stream names in each list of a GetServers response, such as the leaderless streams. */
export const namesMax = 1000;
/** A copy that hasn't started ranks like the smallest lag that the status reports. */
const unstartedLagMs = 10_000;

/** Combines the nodes' responses. `responses[0]` must come from the node that was queried first. */
export function assemble(responses: readonly StatusResponse[], unreached: readonly Unreached[]): Overview {
  const own = new Map(
    responses.flatMap(({ servers }) => servers.filter(({ isSelf }) => isSelf)).map((row) => [row.id, row]),
  );
  const ids = [...new Set(responses.flatMap(({ servers }) => servers.map(({ id }) => id)))].sort();
  const cluster = clusterOf(responses, own);
  const informed = responses.filter((response) => !response.cluster?.streamsUnknown).flatMap(({ servers }) => servers);
  const servers = ids.flatMap((id) => {
    const rows = responses.flatMap((response) => response.servers.filter((row) => row.id === id));
    const [first] = rows;
    if (first === undefined) return [];
    const counts = informed.filter((row) => row.id === id);
    const server = serverOf(first, own.get(id), rows, cluster);
    const ownCounts = counts.find(({ isSelf }) => isSelf);
    const { holds } = ownCounts ?? counts[0] ?? first;
    // A node that has just started may not know its streams yet. Each other node counts only those that it holds too.
    const { leads } = ownCounts ?? counts.toSorted((a, b) => Number(b.leads - a.leads))[0] ?? server;
    return { ...server, holds, leads };
  });
  return { cluster, servers, answered: new Set(own.keys()), unreached };
}

/** Combines the result of GetNodeReports, for which the first node has asked the others at their peer ports. */
export function assembleReports(reports: readonly NodeReport[]): Overview {
  const [first] = reports;
  const hint = `Check again in a few seconds. If this persists, check that node ${first?.nodeId} can reach that peer port`;
  const unreached = reports
    .filter(({ status }) => status === undefined)
    .map(({ nodeId: id, failure: why, isRefused }) => {
      const url = first?.status?.servers.find((server) => server.id === id)?.peerAddress ?? "";
      return { id, url, why, isRefused, hint };
    });
  return assemble(
    reports.flatMap(({ status }) => status ?? []),
    unreached,
  );
}

/** Whether a voter runs without the disk that has its vote. Nodes report this only while the cluster has no leader. */
export function isOnNewDisk({ cluster }: Overview, id: string): boolean {
  return cluster.leaderlessStreams.some(({ name, replacedVoters }) => name === metaName && replacedVoters.includes(id));
}

/** The voters that no running node has heard of. They are missing from `servers`. */
export function unlistedVoters({ cluster, servers }: Overview): readonly string[] {
  return cluster.voters.filter((id) => !servers.some((server) => server.id === id));
}

/**
 * Takes the voters from the node that knows the newest leader, since that node's list is the most recent. The
 * numbers of streams come from the newest answer that knows them. A stream counts as having a leader if any node claims
 * to lead it.
 */
function clusterOf(responses: readonly StatusResponse[], own: ReadonlyMap<string, Server>): Cluster {
  const clusters = responses.flatMap(({ cluster }) => cluster ?? []);
  const ranked = clusters.toSorted((a, b) => rank(b) - rank(a));
  const [newest = create(ClusterSchema)] = ranked;
  const { streams, systemStreams, streamsUnknown } = ranked.find((cluster) => !cluster.streamsUnknown) ?? newest;
  const isLed = ledStreams(responses);
  const leaderless = new Map<string, LeaderlessStream>();
  for (const stream of clusters.flatMap(({ leaderlessStreams }) => leaderlessStreams)) {
    const { name } = stream;
    if (isLed(stream) || (name === metaName && newest.leader !== "")) continue;
    leaderless.set(name, newerReport(stream, leaderless.get(name) ?? stream));
  }
  // The nodes' lists may be truncated. Their unnamed streams overlap, so the largest count is the best estimate.
  const counts = clusters.map(({ leaderless: count, leaderlessStreams: named }) => {
    return Number(count) - named.filter(({ name }) => !leaderless.has(name)).length;
  });
  const unclaimed = [...own.values()].reduce((rest, { leads }) => rest - leads, streams + systemStreams);
  const leaderlessMax = streamsUnknown
    ? Number.POSITIVE_INFINITY
    : Number(unclaimed) + Number(leaderless.has(metaName));
  const downgrade = combinedDowngrade(clusters.flatMap((cluster) => cluster.downgrade ?? []));
  return {
    ...newest,
    streams,
    systemStreams,
    streamsUnknown,
    ...(downgrade && { downgrade }),
    newerClusterNodeIds: [...new Set(clusters.flatMap((cluster) => cluster.newerClusterNodeIds))].sort(),
    // Add up the nodes' counts, because each node reports only the streams that it leads.
    underReplicated: clusters.reduce((sum, { underReplicated }) => sum + underReplicated, 0n),
    underReplicatedStreams: [...new Set(clusters.flatMap((cluster) => cluster.underReplicatedStreams))].sort(),
    leaderlessStreams: [...leaderless.values()],
    leaderless: BigInt(Math.max(leaderless.size, Math.min(Math.max(0, ...counts), leaderlessMax))),
  };
}

/**
 * Tells whether a node claims a leader for a stream that another node reports without one. A node that leads too many
 * streams to name them makes that claim for each stream in which it votes, unless it reports the stream too.
 */
function ledStreams(responses: readonly StatusResponse[]): (stream: LeaderlessStream) => boolean {
  const named = new Set<string>();
  const reportedByBusyNode = new Map<string, ReadonlySet<string>>();
  for (const { cluster, servers } of responses) {
    const self = servers.find(({ isSelf }) => isSelf);
    if (self === undefined) continue;
    for (const name of self.leadsStreams) named.add(name);
    const reportsAll = cluster && !cluster.streamsUnknown && cluster.leaderless <= cluster.leaderlessStreams.length;
    if (reportsAll && self.leads > self.leadsStreams.length)
      reportedByBusyNode.set(self.id, new Set(cluster.leaderlessStreams.map(({ name }) => name)));
  }
  return ({ name, voters, replacedVoters, placement }) => {
    const intact = voters.filter((id) => placement.includes(id) && !replacedVoters.includes(id));
    return named.has(name) || intact.some((id) => reportedByBusyNode.get(id)?.has(name) === false);
  };
}

/** A copy that is new or behind names voters that the stream no longer has, so the most complete copy counts. */
function newerReport(a: LeaderlessStream, b: LeaderlessStream): LeaderlessStream {
  const lead = a.lastTerm - b.lastTerm || a.endIndex - b.endIndex;
  if (lead !== 0n) return lead > 0n ? a : b;
  // Each node's list omits the voters that didn't answer that node in time.
  const replacedVoters = a.voters.filter((id) => a.replacedVoters.includes(id) || b.replacedVoters.includes(id));
  return { ...a, replacedVoters };
}

/** A feature blocks the downgrade if any node reports its use, because a lagging node may not know of that use yet. */
function combinedDowngrade(responses: readonly Downgrade[]): Downgrade | undefined {
  const [first] = responses;
  // Nodes of different versions may report different downgrade targets. Use only the answers for the first target.
  const blockers = responses.filter(({ version }) => version === first?.version).flatMap(({ blockedBy }) => blockedBy);
  return first && { ...first, blockedBy: [...new Set(blockers)] };
}

/** Within a term, an answer that knows the leader ranks higher. */
function rank({ term, leader }: Cluster): number {
  return 2 * Number(term) + (leader === "" ? 0 : 1);
}

/**
 * Merges what a node reports about itself (`own`) with what all answers report about it (`rows`). `first` is `rows[0]`.
 */
function serverOf(first: Server, own: Server | undefined, rows: readonly Server[], cluster: Cluster): Server {
  const isVoter = cluster.voters.includes(first.id);
  const { lag: _, ...rest } = first;
  const lags = rows.flatMap((row) => row.lag ?? []);
  const lag = worstLag(lags, own?.lag);
  const itself = own && { leads: own.leads, leadsStreams: own.leadsStreams, version: own.version };
  // If the node didn't answer (it isn't serving clients, or can't be reached from here), use the health that it has
  // reported to its peers.
  const { health, healthReason, exposures, notices } =
    own ?? rows.find((row) => row.health !== ServerHealth.UNSPECIFIED) ?? first;
  return {
    ...rest,
    isVoter,
    isRemoved: !isVoter && rows.some((row) => row.isRemoved),
    isLeader: cluster.leader === first.id,
    ...itself,
    health,
    healthReason,
    exposures,
    notices,
    copyAddress: rows.find((row) => row.copyAddress !== "")?.copyAddress ?? "",
    blockedSerialNumber: rows.find((row) => row.blockedSerialNumber !== "")?.blockedSerialNumber ?? "",
    ...(lag && { lag }),
  };
}

/**
 * Returns the largest lag, with the total number of lagging streams. Each node reports only the streams that it leads,
 * so the nodes' counts can be added up.
 * @param own The streams that the node itself knows it lacks. It is one of `lags`, and overlaps the others.
 */
function worstLag(lags: readonly Lag[], own: Lag | undefined): Lag | undefined {
  const streams = lags.reduce((sum, lag) => (lag === own ? sum : sum + lag.streams), 0n);
  // A new disk is filled stream by stream. The leaders of the few awake streams would blame the network for all of them.
  if (own && own.streams > streams) return own;
  // A copy that hasn't started may be a lost one. A lag of some milliseconds in another stream must not hide it.
  const msOf = ({ ms, batches }: Lag) => Number(ms ?? (batches === undefined ? unstartedLagMs : 0));
  const [worst] = lags.toSorted(
    (a, b) => msOf(b) - msOf(a) || Number(b.batches ?? 0n) - Number(a.batches ?? 0n) || b.reason - a.reason,
  );
  return worst && { ...worst, streams };
}
