/**
 * The second stage of the cluster: the node creates, joins or rejoins its cluster, and has an intact catalogue log.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import { every } from "../../base/every.ts";
import { waitAtMost } from "../../base/sleep.ts";
import { systemHash } from "../../host/hash.ts";
import { loadId } from "../../log/format/folder-id.ts";
import { readMembers } from "../../log/members-file.ts";
import { markPeers } from "../../log/peers-marker.ts";
import type { DataFolder } from "../../log/state/types.ts";
import { advertisedAddress } from "../../membership/advertised-address.ts";
import { type Membership, openMembership } from "../../membership/membership.ts";
import { clusterOf, createMeta, firstBatchOf } from "../../membership/meta-creation.ts";
import type { Found, JoinResponse } from "../../membership/types.ts";
import { newClusterId } from "../../model/cluster-id.ts";
import type { ClusterOptions } from "../../model/cluster-options.ts";
import { MemberNetwork } from "../../peer/member-network.ts";
import { whyNotOwn } from "../../peer/peer-certificate.ts";
import { type NodeId, nodeOf, type ReplicaId, replicaId } from "../../raft/types.ts";
import { hexOf } from "../../replica/core-batch.ts";
import { storedVoters } from "../../replica/load-group.ts";
import { isCorruption } from "../../replica/replica-errors.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { type Level, levelsUpTo, supportedLevels } from "../../wire/features.ts";
import { type SoleRange, soleRangeOf } from "../guards/catalogue-guard.ts";
import {
  adviseOnSlowRebuild,
  checkSameCluster,
  type MetaRebuildOptions,
  needsMetaRebuild,
  rebuildMeta,
} from "../recovery/meta-rebuild.ts";
import { OtherNodes } from "../status/other-nodes.ts";
import type { Listening } from "./listen.ts";
import type { ClusterNodeOptions } from "./options.ts";
import { refillCatalogue } from "./refill-catalogue.ts";

export interface Joined extends Listening {
  readonly folder: DataFolder;
  readonly node: NodeId;
  readonly clusterId: string;
  readonly membership: Membership;
  readonly others: OtherNodes;
  /** The levels that all founders of the cluster supported. Empty unless this node is one of them. */
  readonly foundingLevels: readonly Level[];
  /** Whether the local catalogue was corrupt, and has to be copied from another node. */
  readonly isMetaRebuilt: boolean;
  /** Whether the node may start serving while the cluster has no leader. True if it has its own, intact catalogue. */
  readonly mayServeLeaderless: boolean;
  /** Set if the node has restarted as the only voter of its cluster. */
  readonly soleRange: SoleRange | undefined;
}

/** A member's response to a node that joins. */
interface Origin extends JoinResponse {
  readonly clusterId: string;
  /** See `FolderCluster`. */
  readonly standaloneLevel?: string | undefined;
}

/** Interval at which a node that is not active yet reports what it is waiting for. */
const progressIntervalMs = 500;

/** Resolves when the node is an active member of a cluster. That takes for ever if it finds none. */
export async function joinCluster(listening: Listening, folder: DataFolder): Promise<Joined> {
  const { options, current, transports, certificates } = listening;
  const { tls, isBlocked, logger } = options;
  const node = folder.nodeId;
  tls?.files.checkEach((cert) => whyNotOwn(cert, node));
  current.reach({ node });
  const isMetaCorrupt = await needsMetaRebuild(folder);
  const stored = await storedOrigin(folder, isMetaCorrupt);
  if (isMetaCorrupt) {
    const damage = folder.log(metaGroup)?.corruption ?? "its log is lost";
    logger.error(
      { damage },
      `The list of streams is corrupt on this node: ${damage}. Copying it again from another node`,
    );
  }
  const { seeds, bootstrapExpect = 1 } = options.cluster;
  const mayCreate = !isMetaCorrupt && seeds.length === 0 && bootstrapExpect === 1;
  const origin = stored ?? (mayCreate ? await createCluster(folder, options) : undefined);
  const advice = isMetaCorrupt ? adviseOnSlowRebuild(options.host.clock, logger) : undefined;
  const joining = origin
    ? rejoin(listening, folder, origin, isMetaCorrupt)
    : findCluster(listening, folder, isMetaCorrupt);
  const { clusterId, membership } = await joining.finally(() => advice?.cancel());
  markPeers(membership, options.host.disk, options.dataFolder, (err) =>
    logger.warn({ err }, "Cannot record in the data folder that this node has peers"),
  );
  const others = new OtherNodes({
    membership,
    transports,
    certificates,
    isBlocked,
    random: options.host.random.fraction,
  });
  await refillCatalogue({ options, folder, clusterId, others });
  const meta = folder.log(metaGroup);
  const isSole = meta && stored?.voters.every((voter) => voter === selfOf(folder, meta.generation));
  return {
    ...listening,
    soleRange: isSole ? await soleRangeOf(meta, node) : undefined,
    folder,
    node,
    clusterId,
    membership,
    foundingLevels: levelsUpTo(stored?.standaloneLevel ?? membership.foundingLevel),
    others,
    isMetaRebuilt: isMetaCorrupt,
    // A node whose catalogue was rebuilt must wait for a leader, because it knows no streams until it hears from one.
    mayServeLeaderless: origin !== undefined && !isMetaCorrupt,
  };
}

/** Undefined for a new data folder, and if corruption has made the cluster id unreadable. */
async function storedOrigin(folder: DataFolder, isMetaCorrupt: boolean): Promise<Origin | undefined> {
  if (folder.log(metaGroup) === undefined) return undefined;
  try {
    const stored = await clusterOf(folder);
    const note = folder.log(metaGroup)?.note;
    return stored && { ...stored, voters: note?.length ? storedVoters(note, selfOf(folder)) : [selfOf(folder)] };
  } catch (error) {
    if (isMetaCorrupt && isCorruption(error)) return undefined;
    throw error;
  }
}

async function createCluster(folder: DataFolder, { host, logger }: ClusterNodeOptions): Promise<Origin> {
  const clusterId = newClusterId(host.clock.nowMicros(), host.random.bytes(16));
  const voters = [selfOf(folder)];
  const firstBatch = firstBatchOf(clusterId, voters, supportedLevels);
  await createMeta(folder, firstBatch);
  logger.info({ clusterId }, `Bootstrapped the cluster ${clusterId}`);
  return { clusterId, firstBatch, voters };
}

async function rejoin(
  listening: Listening,
  folder: DataFolder,
  origin: Origin,
  isMetaCorrupt: boolean,
): Promise<Pick<Joined, "clusterId" | "membership">> {
  const { options } = listening;
  const { cluster } = options;
  const { clusterId } = origin;
  const { membership, net } = await startMembership(listening, folder, cluster, () => origin);
  await waitFor(membership.becameActive, membership, options);
  if (isMetaCorrupt) await copyMeta(options, { folder, clusterId, membership, net });
  return { clusterId, membership };
}

async function copyMeta(
  options: ClusterNodeOptions,
  member: Pick<MetaRebuildOptions, "folder" | "clusterId" | "membership" | "net">,
): Promise<void> {
  const { fault } = options;
  options.progress("the list of streams is corrupt on this node: waiting to copy it from another node");
  await rebuildMeta({ ...member, clock: options.host.clock, isStopped: () => fault.isRaised });
  fault.throwIfRaised();
}

/**
 * Joins the cluster of the seeds, or bootstraps one with other new nodes.
 * @param isIdUnreadable The folder belongs to a cluster, but its id is lost. The node must not bootstrap a new cluster,
 *   and compares the voters stored in the folder with those of the cluster that it finds.
 */
async function findCluster(
  listening: Listening,
  folder: DataFolder,
  isIdUnreadable: boolean,
): Promise<Pick<Joined, "clusterId" | "membership">> {
  const { options } = listening;
  const { cluster, logger } = options;
  const { bootstrapExpect: _, ...joinOnly } = cluster;
  // Other nodes can join through this one only once it has stored the first batch.
  let stored: Origin | undefined;
  const { membership, net } = await startMembership(
    listening,
    folder,
    isIdUnreadable ? joinOnly : cluster,
    () => stored,
  );
  const found = await waitFor(membership.found, membership, options);
  const { clusterId, firstBatch, voters } = originOf(found);
  if (isIdUnreadable) {
    const members = await readMembers(options.host.disk, options.dataFolder, systemHash);
    const notes = [...folder.groups()].flatMap((id) => folder.peek(id)?.note ?? []);
    if (members?.clusterId !== clusterId) checkSameCluster(notes, { clusterId, voters });
    await copyMeta(options, { folder, clusterId, membership, net });
  } else await createMeta(folder, firstBatch);
  stored = { clusterId, firstBatch, voters };
  const verb = found.kind === "bootstrapped" ? "Bootstrapped" : "Joined";
  logger.info({ clusterId, voters }, `${verb} the cluster ${clusterId}`);
  if (voters.some((voter) => nodeOf(voter) === folder.nodeId && voter !== selfOf(folder))) {
    logger.warn(
      { voters },
      `Node ${folder.nodeId} was a voter of this cluster with another disk. It now has an empty disk, so it joins as a new replica ` +
        "and becomes a voter again when it has caught up",
    );
  }
  return { clusterId, membership };
}

function originOf(found: Found): Origin {
  if (found.kind === "joined") return found;
  const { clusterId, replicas } = found;
  return { clusterId, firstBatch: firstBatchOf(clusterId, replicas), voters: replicas };
}

/** @param origin Returns the cluster that the data folder belongs to, if any. */
async function startMembership(
  { options, current, port, peerAddress, transports, throttledLog }: Listening,
  folder: DataFolder,
  cluster: ClusterOptions,
  origin: () => Origin | undefined,
): Promise<{ membership: Membership; net: MemberNetwork }> {
  const { version, api, logger, dataFolder, fault, disposal } = options;
  const clusterId = origin()?.clusterId;
  const wasEmpty = folder.log(metaGroup) === undefined;
  const net = new MemberNetwork(transports);
  const membership = await openMembership({
    nodeId: folder.nodeId,
    diskId: hexOf(folder.diskId),
    options: cluster,
    version,
    folder: dataFolder,
    logger,
    ...(clusterId === undefined ? {} : { clusterId }),
    peerAddress,
    apiUrl:
      cluster.advertiseApi ??
      `${api.scheme}://${advertisedAddress(api.host, api.port, options.host.network.addresses())}`,
    firstBatch() {
      // Otherwise nodes whose catalogues are all corrupt would rebuild them from each other, and so delete every copy.
      if (folder.log(metaGroup)?.corruption !== undefined && current.replicating === undefined) return undefined;
      const known = origin();
      const latestVoters = current.replicating?.driver.core.group(metaGroup)?.log.voters;
      return known && { firstBatch: known.firstBatch, voters: latestVoters ?? known.voters };
    },
    voters: () => current.replicating?.driver.group(metaGroup)?.voters.map(nodeOf) ?? [],
    requiredLevels: () => supportedLevels.filter((level) => current.routing?.streams.catalogue.uses(level)),
    throttledLog,
    clock: options.host.clock,
    isEmpty: () => wasEmpty && [...folder.groups()].every((group) => group === metaGroup),
    isLost: (node, disk) => current.isLost(`${node}/${disk}`),
    hasFolder: () => isAtPath(folder, options),
    mustEnd(why) {
      current.replicating?.driver.stop();
      fault.raise(why);
    },
    net,
    resolve: options.host.network.resolve,
    random: options.host.random,
    disk: options.host.disk,
    hash: systemHash,
  });
  disposal.defer("membership", async (limits) => {
    // Without the announcement, the other nodes would declare this one dead.
    await waitAtMost(options.host.clock, membership.leave(), limits.leaveMaxMs());
    membership.stop();
  });
  current.reach({ node: folder.nodeId, membership });
  void membership.staysOut.then(() => port.close());
  return { membership, net };
}

/** Waits for a promise, and reports the progress of membership meanwhile. */
async function waitFor<T>(
  what: Promise<T>,
  membership: Membership,
  { host, progress, fault }: ClusterNodeOptions,
): Promise<T> {
  const report = () => progress(membership.waitsFor ?? "looking for other nodes", membership.isCopy);
  const timer = every(host.clock, progressIntervalMs, report, { startsNow: true });
  try {
    return await fault.race(what);
  } finally {
    timer.cancel();
  }
}

function selfOf({ nodeId, diskId }: DataFolder, generation = 0): ReplicaId {
  return replicaId(nodeId, hexOf(diskId), generation);
}

/** Whether the open data folder is still at its path, that is, it has not been moved or unmounted. */
async function isAtPath({ diskId }: DataFolder, { host, dataFolder }: ClusterNodeOptions): Promise<boolean> {
  const found = await loadId(host.disk, dataFolder, systemHash);
  return found !== undefined && sameBytes(found.diskId, diskId);
}
