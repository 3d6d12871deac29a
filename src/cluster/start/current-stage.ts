/**
 * The only way in which an earlier stage sees a later one. Two circles make that necessary: the peer port must answer
 * before the node has joined, and replication consults the catalogue, which is itself a replicated log.
 * @module
 */

import type { DataFolder } from "../../log/state/types.ts";
import type { Membership } from "../../membership/membership.ts";
import type { CopiesPage, NodeCopies } from "../../peer/copies.ts";
import type { EpochsChange } from "../../peer/epochs.ts";
import type { Proposals } from "../../peer/leader-rpcs.ts";
import type { PeerNetwork } from "../../peer/peer-network.ts";
import type { Reconciler } from "../../placement/reconciler.ts";
import type { DormantSweep } from "../../placement/sweep.ts";
import type { NodeId } from "../../raft/types.ts";
import type { RaftDriver } from "../../replica/raft-driver.ts";
import { NotLeaderError } from "../../replica/replica-errors.ts";
import type { Replicas } from "../../replica/replicas.ts";
import type { ClusterStreams } from "../../routing/cluster-streams.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import type { TransientFeature, UseFeature } from "../../wire/features.ts";
import type { ClusterMetrics } from "../monitoring/metrics.ts";
import { localCopies } from "../recovery/local-copies.ts";
import type { ReadinessCheck } from "../status/readiness.ts";

/** The data folder is open. */
interface Identified {
  readonly node: NodeId;
}

interface Joining extends Identified {
  readonly membership: Membership;
}

interface Replicating extends Joining {
  readonly folder: DataFolder;
  readonly clusterId: string;
  readonly driver: RaftDriver;
  readonly logs: Pick<Replicas, "isCatalogueCurrent">;
  readonly network: Pick<PeerNetwork, "sessions" | "endSessions">;
}

interface Routing extends Replicating {
  readonly streams: LocalStreams;
  readonly routed: ClusterStreams;
  readonly sweep: DormantSweep;
}

interface Serving extends Routing {
  readonly reconciler: Reconciler;
  readonly proposals: Proposals;
  readonly metrics: ClusterMetrics;
  readonly readiness: Pick<ReadinessCheck, "leaderlessMs">;
}

/** Each getter returns undefined until the node has reached that stage. */
export class CurrentStage {
  #stage: Identified | Joining | Replicating | Routing | Serving | undefined;
  #mayVoteUnasked = false;

  reach(stage: Identified | Joining | Replicating | Routing | Serving): void {
    this.#stage = stage;
  }

  get identified(): Identified | undefined {
    return this.#stage;
  }

  get joining(): Joining | undefined {
    return this.#stage && "membership" in this.#stage ? this.#stage : undefined;
  }

  get replicating(): Replicating | undefined {
    return this.#stage && "driver" in this.#stage ? this.#stage : undefined;
  }

  get routing(): Routing | undefined {
    return this.#stage && "routed" in this.#stage ? this.#stage : undefined;
  }

  get serving(): Serving | undefined {
    return this.#stage && "metrics" in this.#stage ? this.#stage : undefined;
  }

  /** False until all nodes have confirmed that they support the feature. */
  isOnAllNodes(feature: TransientFeature): boolean {
    return this.serving?.proposals.features.nodes.transient[feature].isOnAllNodes() === true;
  }

  /** Keeps the last verdict while the nodes are asked again. An outdated one only delays a new stream's election. */
  mayVoteUnasked(): boolean {
    const verdict = this.serving?.proposals.features.nodes.transient.unasked_votes.isOnAllNodes();
    this.#mayVoteUnasked = verdict ?? this.#mayVoteUnasked;
    return this.#mayVoteUnasked;
  }

  /**
   * The gate. A stream's leader archives it even while the node still waits for the catalogue's leader.
   * @throws {NotLeaderError} A first use must wait until the node serves.
   */
  readonly useFeature: UseFeature = async (feature, action) => {
    if (this.serving) return await this.serving.proposals.features.use([feature], action);
    if (!this.routing?.streams.catalogue.uses(feature)) throw new NotLeaderError(metaGroup, null);
  };

  /** Undefined until the node replicates. */
  copies(nodes: readonly NodeId[], page: Partial<CopiesPage>): NodeCopies | undefined {
    const { replicating, routing, serving } = this;
    return (
      replicating && {
        ...localCopies(replicating.driver, routing?.streams.catalogue, nodes, page),
        epochs: replicating.membership.epochs,
        catalogueEnd: serving?.streams.catalogue.end ?? 0,
      }
    );
  }

  /** Undefined unless the node replicates on that disk. */
  raiseEpochs({ disk, epochs, nodes }: EpochsChange): Promise<void> | undefined {
    const { replicating } = this;
    if (replicating === undefined || disk !== `${replicating.node}/${replicating.driver.options.disk}`)
      return undefined;
    return replicating.membership.raiseEpochs(epochs).then(() => {
      // A session is checked only when it opens.
      if (epochs.required > 0) replicating.network.endSessions(nodes);
    });
  }

  /** Whether the catalogue lists a disk as lost. `disk` has the form `NODE/DISK`. */
  isLost(disk: string): boolean {
    return this.routing?.streams.catalogue.facts.chosen.lostDisks.includes(disk) ?? false;
  }

  /** Describes a stream for a log line. */
  describeStream(id: number): string {
    if (id === metaGroup) return "the catalogue";
    const name = this.routing?.streams.catalogue.peek(id)?.name;
    return name === undefined ? `the stream with id ${id}` : `stream ${JSON.stringify(name)} (id ${id})`;
  }
}
