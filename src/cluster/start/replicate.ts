/**
 * The third stage of the cluster: the Raft driver and its network. After it, the node's logs may be opened.
 * @module
 */

import { Code, ConnectError } from "@connectrpc/connect";
import { SummarizedLog } from "../../base/summarized-log.ts";
import { errorMessageOf } from "../../base/thrown.ts";
import { systemHash } from "../../host/hash.ts";
import { isShortLived } from "../../model/lifetime.ts";
import { repairStep } from "../../model/repair-advice.ts";
import { askCopies } from "../../peer/copies.ts";
import { askActiveClients, askClock, askLoopDelay, askRoom } from "../../peer/health.ts";
import { PeerNetwork } from "../../peer/peer-network.ts";
import { loadsOf } from "../../placement/place.ts";
import { Placer } from "../../placement/placer.ts";
import { diskOf, lanSettings, nodeOf } from "../../raft/types.ts";
import { ClusterReplicas } from "../../replica/cluster-replicas.ts";
import { hexOf } from "../../replica/core-batch.ts";
import { RaftDriver } from "../../replica/raft-driver.ts";
import { sharedLimits } from "../../replica/replica.ts";
import { NotLeaderError } from "../../replica/replica-errors.ts";
import { PeerProbes } from "../../routing/peer-probes.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import { RebuildGuard } from "../guards/rebuild-guard.ts";
import type { StreamGuard } from "../guards/stream-guard.ts";
import { logRaftEvents } from "../monitoring/event-log.ts";
import { LagLog } from "../monitoring/lag-log.ts";
import { ReplicationWatch } from "../monitoring/replication-watch.ts";
import { catalogueGuardOf, streamGuardOf } from "./guards.ts";
import type { Joined } from "./join.ts";

export interface Replicating extends Joined {
  readonly driver: RaftDriver;
  readonly network: PeerNetwork;
  readonly logs: ClusterReplicas;
  readonly watch: ReplicationWatch;
  readonly streamGuard: StreamGuard | undefined;
  readonly probes: PeerProbes;
  readonly isFull: () => boolean;
}

/** A heartbeat counts as missed if it gets no response within this many heartbeat intervals. */
const missedAfterHeartbeats = 2;

/** @throws {DataFolderError} The data folder is outdated. */
export async function startReplication(joined: Joined): Promise<Replicating> {
  const { options, current, folder, node, clusterId, membership, connect, throttledLog } = joined;
  const { logger, traces, disposal } = options;
  const describe = (id: number) => current.describeStream(id);
  const observers = () => joined.others.mayBeUp().flatMap(({ id, role }) => (role === "observer" ? id : []));
  const knownObservers = () => current.routing?.streams.catalogue.facts.chosen.observers ?? [];
  const isOnlyCopy = (id: number): boolean =>
    driver.peek(id)?.isSoleVoter === true && observers().length + knownObservers().length === 0;
  const eventLog = {
    log: new SummarizedLog(logger, options.host.clock),
    dataFolder: options.dataFolder,
    describe,
    isOnlyCopy,
  };
  const watch = new ReplicationWatch({
    missedAfterMs: missedAfterHeartbeats * lanSettings.heartbeatMs,
    nowMs: () => options.host.clock.monotonicMs(),
    roundTrip: (peer, ms) => current.serving?.metrics.roundTrip(peer, ms),
  });
  if (joined.isMetaRebuilt) watch.renewed += 1;
  // The network and the driver call each other. Neither does so before the stage is reached.
  const network = new PeerNetwork(
    {
      clusterId,
      node,
      clock: options.host.clock,
      hash: systemHash,
      addressOf: (peer) => membership.addressOf(peer),
      connect: (url, peer) => connect(url, { node: peer }),
      traces,
      epochs: () => membership.epochs,
      isLost: (replica) => current.isLost(diskOf(replica)),
      admits: (peer, calls): boolean => catalogueGuard?.admits(peer, calls) ?? true,
      endLog: (group) => logs.replica(group)?.end() ?? Promise.reject(new NotLeaderError(group, null)),
      onProtocolError: (peer, error) => {
        const sender = peer === "" ? "another node" : `node ${JSON.stringify(peer)}`;
        throttledLog.report(sender, `Invalid message from ${sender}: ${errorMessageOf(error)}`);
        if (error instanceof ConnectError && error.code === Code.FailedPrecondition) membership.probe(peer);
      },
    },
    () => driver,
  );
  disposal.defer("peers", () => network.close());
  disposal.defer(
    "peers",
    membership.onChange(() => network.followMoves()),
  );
  const driver: RaftDriver = new RaftDriver({
    node,
    disk: hexOf(folder.diskId),
    incarnation: folder.incarnation,
    folder,
    net: network,
    clock: options.host.clock,
    hash: systemHash,
    random: options.host.random.fraction,
    settings: { ...lanSettings, lingeringMaxGroups: options.thresholds.residentMax },
    broken: options.fault.raise,
    traces,
    observers,
    stepped: (input, effects) => {
      watch.stepped(input, effects);
      logRaftEvents(effects, eventLog);
    },
  });
  disposal.defer("peers", () => driver.stop());
  const isFull = () => driver.options.folder.noSpace !== undefined;
  const lagLog = new LagLog({ core: driver.core, describe, isFull, clock: options.host.clock, logger });
  disposal.defer("streams", () => lagLog.stop());
  const voters = () => (driver.core.group(metaGroup)?.log.voters ?? []).map(nodeOf);
  const otherVoters = () => voters().filter((voter) => voter !== node);
  options.turns.clients.askPeers = () =>
    otherVoters().map((peer) => joined.others.ask(peer, (transport) => askActiveClients(transport, peer)));
  options.admission.follow({
    ids: otherVoters,
    askDelayMs: (peer) => joined.others.ask(peer, (transport) => askLoopDelay(transport, peer)),
  });
  options.capacity.follow({
    ids: otherVoters,
    ask: (peer) => joined.others.ask(peer, (transport) => askRoom(transport, peer)),
  });
  options.time.follow({
    self: node,
    voters,
    ask: (peer) => joined.others.ask(peer, (transport) => askClock(transport, peer)),
  });
  disposal.defer("streams", () => options.time.stop());
  const catalogueGuard = catalogueGuardOf(joined, driver);
  const streamGuard = streamGuardOf(joined, driver);
  const logs: ClusterReplicas = replicasOf(joined, driver, watch, streamGuard);
  const probes = new PeerProbes({
    clock: options.host.clock,
    ping: (peer) => joined.others.ask(peer, (transport) => askLoopDelay(transport, peer)),
    peers: () =>
      membership
        .members()
        .filter(({ isSelf, state }) => !isSelf && state !== "left")
        .map(({ id, state, role }) => ({ id, mayBeUp: state !== "dead", isVoter: role === "voter" })),
    apiUrl: () => membership.members().find(({ isSelf }) => isSelf)?.apiUrl,
  });
  const replicating = { ...joined, probes, driver, network, logs, watch, streamGuard, isFull };
  current.reach(replicating);
  if (catalogueGuard) {
    options.progress("checking that this node is still the only voter of its cluster");
    await options.fault.race(catalogueGuard.cleared());
  }
  return replicating;
}

function replicasOf(
  joined: Joined,
  driver: RaftDriver,
  watch: ReplicationWatch,
  streamGuard: StreamGuard | undefined,
): ClusterReplicas {
  const { options, current, folder, membership } = joined;
  const { cluster, limits, logger } = options;
  const streamLog = new SummarizedLog(logger, options.host.clock);
  const placer = new Placer();
  const guard = rebuildGuardOf(joined);
  return new ClusterReplicas({
    driver,
    folder,
    isObserver: cluster.role === "observer",
    shared: sharedLimits(limits),
    place: (settings, pending, writerAt) => {
      const members = membership.members();
      const up = new Set(members.filter(({ state }) => state === "alive").map(({ id }) => id));
      const request = {
        factor: settings.replicationFactor,
        isLasting: !isShortLived(settings),
        load: loadsOf(pending, current.routing?.streams.catalogue.placement.loads),
        voters: [...new Set((driver.core.group(metaGroup)?.log.voters ?? []).map(nodeOf))],
        regions: new Map(members.map(({ id, region }) => [id, region])),
        alive: (node: string) => up.has(node),
      };
      return placer.place(request, writerAt, options.host.clock.monotonicMs());
    },
    endLog: (group, replica) =>
      current.routing?.routed.endLog(group, replica) ?? Promise.reject(new NotLeaderError(group, null)),
    nextLeader: (voters, placement) => current.routing?.sweep.nextLeader(voters, placement),
    mayVoteUnasked: () => current.mayVoteUnasked(),
    guard: streamGuard,
    isHeldElsewhere: (group) => guard.allows(group),
    rebuilt: (group) => {
      watch.renewed += 1;
      streamLog.log(
        "rebuilt",
        "warn",
        { streamId: group },
        `The log of ${current.describeStream(group)} is corrupt on this node: copying it again from another node`,
      );
    },
    repairFailed: (group, { offset, why, isHopeless }) => {
      const what = `The log of ${current.describeStream(group)} is corrupt from offset ${offset} on, and can't be repaired from other nodes`;
      // A hopeless replica is rebuilt from the others.
      const hint = isHopeless
        ? ""
        : `. Start the nodes that are down. If none is down, ${repairStep({ folder: folder.path })}`;
      logger.warn({ streamId: group, offset, why, isHopeless }, `${what}: ${why}${hint}`);
    },
    left: ({ id, creation }) => {
      watch.left += 1;
      streamLog.log(
        "left",
        "info",
        { streamId: id },
        `The stream "${creation.name}" was moved to other nodes: the copy on this node was removed`,
      );
    },
  });
}

function rebuildGuardOf({ options, current, folder, clusterId, others }: Joined): RebuildGuard {
  return new RebuildGuard({
    folder,
    clock: options.host.clock,
    async askCopies(groups, wake) {
      const nodes = others.mayBeUp().map(({ id }) => id);
      const ask = (node: string) =>
        others.ask(node, (transport) => askCopies(transport, clusterId, node, nodes, { groups, wake }));
      const answers = await Promise.all(nodes.map((node) => ask(node).catch(() => undefined)));
      return answers.flatMap((answer) => answer?.copies ?? []);
    },
    waits: (group) =>
      options.logger.error(
        { streamId: group },
        `The corrupt log of ${current.describeStream(group)} is kept, because the other nodes have no majority of intact copies. ` +
          'Start the nodes that are down. If none is down, run "tailrace cluster recover" to see which copy is left',
      ),
  });
}
