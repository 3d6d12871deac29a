/**
 * What a node tells of its cluster, put together: to clients, and to who measures it.
 * @module
 */
import type { Registry } from "prom-client";
import type { Clock } from "../host/clock.ts";
import type { NodeId } from "../raft/types.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import type { ClusterChanges, ClusterView, ServerHealth } from "../server/api/cluster-view.ts";
import { type ClusterMetrics, registerClusterMetrics } from "../server/metrics/cluster-metrics.ts";
import type { NodeCopies } from "../server/peer/copies.ts";
import { metaGroup } from "../stream/meta-log.ts";
import type { LocalStreams } from "../stream/streams.ts";
import type { Client } from "../stream/types.ts";
import type { CatalogueNeed } from "../wire/catalogue.ts";
import { NodeChanges } from "./cluster-changes.ts";
import { type KnownNodes, NodeCluster } from "./cluster-view.ts";
import { withDeparted } from "./departed.ts";
import { metricFacts } from "./metric-facts.ts";
import { PeerHealths } from "./peer-healths.ts";
import { ReplicationWatch } from "./replication-watch.ts";

/** The parts of a node that its reports are based on, once it serves. */
export interface ToldOf {
  readonly clusterId: string;
  readonly driver: RaftDriver;
  readonly streams: LocalStreams;
  readonly nodes: KnownNodes;
  readonly votersWanted: number;
  readonly health: () => ServerHealth;
  /** Asks another node how it is; undefined: it gave no answer in time. Never rejects. */
  readonly askHealthOf: (node: NodeId) => Promise<ServerHealth | undefined>;
  /** Asks another node which disk it has, `NODE/DISK`; undefined: it gave no answer in time. Never rejects. */
  readonly askDiskOf: (node: NodeId) => Promise<string | undefined>;
  /** A node's copies of streams with a voter on one of `nodes`; undefined: it does not answer. Never rejects. */
  readonly copiesOf: (node: NodeId, nodes: readonly NodeId[]) => Promise<NodeCopies | undefined>;
  /** Asks another node whether it can read something in the catalogue. Undefined if it doesn't answer. Never rejects. */
  readonly askWhetherReads: (node: NodeId, need: CatalogueNeed) => Promise<boolean | undefined>;
  /** Resolves once this node knows all that was committed in the catalogue before the call. */
  readonly caughtUp: (client: Client, what: string) => Promise<void>;
  /** The serial number of another node's certificate, if this node rejects it because the access policy blocks it. */
  readonly blockedSerialNumberOf: (node: NodeId) => string | undefined;
  /** Told that a person said who is to lead. */
  readonly leadersChosen: () => void;
  /** Another node, for changes that it has to make. */
  readonly at: (node: NodeId) => ClusterChanges;
}

/** A beat that has not come back after so many of them counts as missed. */
const missedAfterBeats = 2;

export class Telling {
  /** Hears of the driver's steps, from the first one on. */
  readonly watch: ReplicationWatch;
  readonly #registry: Registry;
  readonly #clock: Clock;
  #metrics: ClusterMetrics | undefined;
  #cluster: NodeCluster | undefined;

  constructor(options: { registry: Registry; clock: Clock; beatMs: number }) {
    this.#registry = options.registry;
    this.#clock = options.clock;
    this.watch = new ReplicationWatch({
      missedAfterMs: missedAfterBeats * options.beatMs,
      nowMs: () => options.clock.monotonicMs(),
      roundTrip: (node, ms) => this.#metrics?.roundTrip(node, ms),
    });
  }

  /** The node serves: from now on it tells of its cluster. */
  begin(told: ToldOf): ClusterView {
    const { driver, streams } = told;
    const nodes = withDeparted(told.nodes, streams, () => driver.core.group(metaGroup));
    const changes = new NodeChanges({ ...told, nodes, clock: this.#clock });
    const healths = new PeerHealths(told.askHealthOf, this.#clock);
    const streamOf = (id: number) => streams.byId(id);
    const cluster = new NodeCluster({
      ...told,
      streamOf,
      nodes,
      healths,
      watch: this.watch,
      changes,
      clock: this.#clock,
    });
    this.#cluster = cluster;
    const underReplicated = () => cluster.underReplicated();
    const facts = metricFacts({ driver, streams, watch: this.watch, underReplicated, members: () => nodes.members() });
    this.#metrics = registerClusterMetrics(this.#registry, facts);
    return cluster;
  }

  /** Looks at nothing more. */
  stop(): void {
    this.#cluster?.stop();
  }
}
