/**
 * The last stage of the cluster: its status, administration and metrics.
 * @module
 */

import { askCopies, askDisk } from "../../peer/copies.ts";
import { askToRaiseEpochs } from "../../peer/epochs.ts";
import { askPushKeys, askWhetherReads } from "../../peer/health.ts";
import type { NodeId } from "../../raft/types.ts";
import { clusterAt } from "../../routing/cluster-changes.ts";
import type { ClusterView } from "../../routing/cluster-view.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import type { RewindConsumers } from "../common/admin-context.ts";
import { LocalView, withDeparted } from "../local-view.ts";
import { registerClusterMetrics } from "../monitoring/metrics.ts";
import { metricsSource } from "../monitoring/metrics-source.ts";
import { Census } from "../status/census.ts";
import { PeerHealthCache } from "../status/peer-health.ts";
import { Abdication } from "../stop/abdication.ts";
import { recordMembers } from "./record-members.ts";
import { resumeRepairedStreams } from "./resume-repaired.ts";
import { catalogueCorruption, catalogueProblem, type Routing, seedsProblem } from "./route.ts";

/** The cluster side of a running node. */
export interface ClusterNode {
  readonly view: ClusterView;
  /** Resolves when the node is ready for the first time. */
  readonly ready: Promise<void>;
  /**
   * Why the node is not ready, or undefined if it is ready. An unready node still serves requests, but clients should
   * use other nodes, and a rolling restart should wait.
   */
  notReadyFor(): string | undefined;
  /** The problem with the node's catalogue, streams or seeds, and a hint. Undefined if there is none. */
  degradedFor(): string | undefined;
  /** The startup step that keeps the status from showing this node's lag. Undefined once the lag is known. */
  startingFor(): string | undefined;
  /** The API URL of another live node, preferably in the same region. Empty if none is known. */
  elsewhere(): string;
  /** From now on, transfers leadership of every group away from this node. The node keeps serving. */
  drainLeadership(): void;
  /** Transfers leadership of as many groups as possible within `maxMs`. */
  handOver(maxMs: number): Promise<void>;
  /** Fails all requests that are waiting for a leader, a majority or another node. Their outcome is unknown. */
  giveUp(): void;
}

export function serveCluster(routing: Routing, rewindConsumers: RewindConsumers): ClusterNode {
  const { options, driver, others, routed, forward, reconciler, readiness } = routing;
  const abdication = new Abdication({ driver, canLead: (node) => others.canLead(node), clock: options.host.clock });
  options.disposal.defer("streams", () => abdication.stop());
  const view = openView(routing, rewindConsumers);
  recordMembers(routing);
  const repairedProblem = resumeRepairedStreams(routing, view);
  return {
    view,
    ready: readiness.ready,
    notReadyFor: () => readiness.reason,
    degradedFor: () =>
      catalogueProblem(routing) ??
      catalogueCorruption(routing) ??
      routing.streamGuard?.problem ??
      repairedProblem() ??
      seedsProblem(routing),
    startingFor: () => (readiness.isComparing ? "comparing its streams with those of the other nodes" : undefined),
    elsewhere: () => others.apiUrlNear(options.cluster.region),
    drainLeadership: () => abdication.begin(),
    async handOver(maxMs) {
      reconciler.stop();
      await abdication.finish(maxMs);
    },
    giveUp() {
      routed.giveUp();
      driver.stop();
      forward.close();
    },
  };
}

function openView(routing: Routing, rewindConsumers: RewindConsumers): LocalView {
  const { options, current, port, clusterId, membership, others, driver, watch } = routing;
  const { streams, routed, forward, reconciler, sweep } = routing;
  const { cluster, health, registry, disposal } = options;
  const nodes = withDeparted(membership, streams, () => driver.core.group(metaGroup));
  const askHealthOf = (node: NodeId) => others.askHealth(node);
  const isStarting = () => routing.readiness.isComparing;
  const census = new Census({ driver, streams, clock: options.host.clock, isStarting });
  disposal.defer("streams", () => census.stop());
  const view = new LocalView({
    clusterId,
    driver,
    streams,
    nodes,
    health,
    askHealthOf,
    rewindConsumers,
    clock: options.host.clock,
    peers: forward,
    archive: options.archive,
    route: (requester) => routed.metaRoute(requester),
    at: (node, callOptions) => clusterAt(forward, node, callOptions),
    leadersChosen: () => reconciler.leadersChosen(),
    askWhetherReads: (node, need) => others.ask(node, (transport) => askWhetherReads(transport, node, need)),
    askPushKeys: (node) => others.ask(node, (transport) => askPushKeys(transport, node)),
    copiesOf: async (node, voters, groups) =>
      node === routing.node
        ? current.copies(voters, { withAll: true, fromGroup: groups.start, endGroup: groups.end })
        : await others.ask(node, (transport) =>
            askCopies(transport, clusterId, node, voters, { withAll: true, groups }),
          ),
    async raiseEpochs(node, change) {
      if (node === routing.node) return await current.raiseEpochs(change);
      const isDone = await others.ask(node, (transport) =>
        askToRaiseEpochs(transport, clusterId, change).then(() => true),
      );
      if (!isDone) throw new Error("its address is unknown");
    },
    votersWanted: cluster.votersWanted,
    newerClusterNodeIds: () => membership.foreignSeeds.flatMap(({ node, isNewer }) => (isNewer ? node : [])),
    watch,
    sweep,
    healths: new PeerHealthCache(askHealthOf, options.host.clock),
    census,
    streamOf: (id) => streams.resident(id),
    askDiskOf: (node) => others.ask(node, (transport) => askDisk(transport, clusterId, node)),
    caughtUp: (requester, what) => routed.caughtUp(requester, "", what),
    blockedSerialNumberOf: (node) => port.blockedSerialNumberOf(node),
  });
  disposal.defer("streams", () => view.stop());
  const source = metricsSource({
    driver,
    streams,
    watch,
    sweep,
    census,
    underReplicated: () => view.underReplicated(),
    members: nodes.members,
    votersWanted: cluster.votersWanted,
    foreignSeeds: () => membership.foreignSeeds.length,
  });
  current.reach({
    ...routing,
    proposals: view,
    metrics: registerClusterMetrics(registry, source),
  });
  return view;
}
