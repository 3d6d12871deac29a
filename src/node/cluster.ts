/**
 * The stage in which a node joins its cluster, unless it is standalone, and opens the catalogue and its streams.
 * @module
 */

import { shellWord } from "../base/shell-word.ts";
import { hex } from "../base/units.ts";
import { joinCluster } from "../cluster/start/join.ts";
import type { Listening } from "../cluster/start/listen.ts";
import { type Replicating, startReplication } from "../cluster/start/replicate.ts";
import { collectAfterEach } from "../host/garbage.ts";
import { systemHash } from "../host/hash.ts";
import { readMembers } from "../log/members-file.ts";
import { repairedIn } from "../log/repaired-marker.ts";
import type { DataFolder } from "../log/state/types.ts";
import { readCopyRecord } from "../membership/bootstrap-file.ts";
import { outdatedError } from "../membership/outdated-folder.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import { NotLeaderError } from "../replica/replica-errors.ts";
import { StandaloneReplicas } from "../replica/standalone.ts";
import { Features } from "../routing/first-use.ts";
import { itself } from "../routing/peers.ts";
import { type CatalogueCluster, type LocalStreams, openStreams } from "../stream/local-streams.ts";
import { metaGroup } from "../stream/meta-log.ts";
import { currentLevel, type UseFeature } from "../wire/features.ts";
import type { NodeContext } from "./context.ts";
import { whyNotStandalone } from "./health.ts";
import { warnOfUsage } from "./log-texts.ts";
import type { Ports } from "./ports.ts";
import { budgetShrinker } from "./shrink-budgets.ts";
import { lastAppendMicros, type Storage } from "./storage.ts";

/** The streams as the local disk has them. In a cluster, they may be outdated. */
export interface Catalogue {
  readonly streams: LocalStreams;
  /** Undefined for a standalone node. */
  readonly replicating: Replicating | undefined;
}

/** @throws {DataFolderError} The catalogue can't be read, or the node must stay out of its cluster. */
export async function openCatalogue(context: NodeContext, ports: Ports, { folder }: Storage): Promise<Catalogue> {
  const { host, options, logger, status, limits, defaults, createOnAppend, archive, disposal } = context;
  if (!ports.peers) await Promise.all([checkNotOutdated(context, folder), checkAwaitsNobody(context, folder)]);
  // An election would append.
  const lastActiveMicros = lastAppendMicros(folder);
  const replicating = ports.peers && (await join(ports.peers, folder, ports));
  const useFeature: UseFeature = (feature, action) =>
    replicating
      ? replicating.current.useFeature(feature, action)
      : new Features({ id: folder.nodeId, streams, archive }).use([feature], action);
  const streams: LocalStreams = await openStreams({
    logs: replicating?.logs ?? new StandaloneReplicas(folder, limits),
    limits,
    thresholds: context.thresholds,
    defaults,
    clock: host.clock,
    broken: context.fault.raise,
    useFeature,
    lastActiveMicros,
    warn: (text) => logger.warn(text),
    acceptsCalls: ports.api.acceptsCalls,
    backlog: {
      ownMs: () => Math.max(context.loopDelay.standingMs, context.turns.backlogMs),
      isAtPeer: () => replicating?.probes.isAnyBehind() ?? false,
    },
    archive: archive?.live,
    time: context.time,
    admission: context.admission,
    capacity: context.capacity,
    cluster: replicating && catalogueCluster(replicating),
    createOnAppend,
    nearLimit: (usedBytes, maxBytes) => warnOfUsage(logger, usedBytes, maxBytes),
    retentionIntervalMs: options.retentionIntervalMs ?? 10_000,
    clusterId: () => host.random.bytes(16),
    nowMicros: host.clock.nowMicros,
    creatorLevel: currentLevel,
  });
  archive?.follow(streams);
  disposal.defer("streams", () => streams.stop());
  status.reach({ kind: "catalogue", folder, streams });
  keepHeapDense(streams);
  const shrinkBudgets = budgetShrinker(context, ports.api);
  shrinkBudgets();
  streams.onChange(shrinkBudgets);
  return { streams, replicating };
}

/** A standalone node meets no other node, but an earlier start with a peer port may have. */
async function checkNotOutdated(
  { host, dataFolder: path }: NodeContext,
  { nodeId, diskId }: DataFolder,
): Promise<void> {
  const copy = await readCopyRecord(path, host.disk, systemHash);
  if (copy?.isOutdated && copy.diskId === hex(diskId)) throw outdatedError({ folder: path, nodeId }, copy.original);
}

/** A repair may have left streams, or the catalogue, for other nodes to complete. */
async function checkAwaitsNobody({ host, dataFolder: path }: NodeContext, folder: DataFolder): Promise<void> {
  if (whyNotStandalone(folder) !== undefined) return;
  const members = await readMembers(host.disk, path, systemHash);
  const lacksCatalogue = folder.log(metaGroup) === undefined && members !== undefined;
  if (!lacksCatalogue && !members?.rebuilt && (await repairedIn(host.disk, path)).length === 0) return;
  throw new DataFolderError(
    `The data folder ${path} was repaired, and other nodes of its cluster may have what it has lost`,
    `Start the node with --peer-listen and --seeds, as before. Only if those nodes are lost for good, run "tailrace repair ${shellWord(path)} --alone"`,
  );
}

function catalogueCluster({ current, logs, node, membership }: Replicating): CatalogueCluster {
  return {
    isLed: () => current.serving?.readiness.leaderlessMs === 0,
    isUp: (peer) => peer === node || membership.isAlive(peer),
    nodes: () => membership.members().map(({ id }) => id),
    isOlder: (peer) => membership.supportsLevel(peer, "level_3") === false,
    acceptsUptime: () => current.isOnAllNodes("uptime"),
    propose: (change) =>
      current.serving?.proposals.propose(change, itself) ?? Promise.reject(new NotLeaderError(metaGroup, null)),
    renewAtLeader: (ids) => current.routing?.routed.renew(ids) ?? Promise.reject(new NotLeaderError(metaGroup, null)),
    caughtUp: () => current.routing?.routed.caughtUp() ?? Promise.reject(new NotLeaderError(metaGroup, null)),
    wake: (id) => current.routing?.routed.wake(id, logs.replica(id)) ?? Promise.reject(new NotLeaderError(id, null)),
    mayTrimCatalogue: () => current.isOnAllNodes("short_lived_streams"),
  };
}

async function join(peers: Listening, folder: DataFolder, { policy, openCalls }: Ports): Promise<Replicating> {
  if (folder.log(metaGroup) === undefined) await policy.joining();
  const joined = await joinCluster(peers, folder);
  openCalls.renewals.askOthers = (names) => joined.others.latestCallers(names);
  return await startReplication(joined);
}

/** A garbage collection is requested after this many more resident streams. Creating them leaves a few megabytes of garbage. */
const streamsPerCollection = 250;

function keepHeapDense(streams: LocalStreams): void {
  const created = collectAfterEach(streamsPerCollection);
  // Streams that replace expired ones fill their gaps.
  const { residents } = streams;
  let countMax = residents.size;
  streams.onChange(() => {
    for (; countMax < residents.size; countMax++) created();
  });
}
