import type { MetaChange } from "../../catalogue/change.ts";
import { TailraceError } from "../../model/errors.ts";
import type { ArchiveView, ClusterArchives } from "../../routing/archive-view.ts";
import type {
  ClusterStatus,
  ClusterTokens,
  ClusterView,
  ServerHealth,
  ServerStatus,
  StreamNodes,
} from "../../routing/cluster-view.ts";
import { Features } from "../../routing/first-use.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import type { Streams } from "../../stream/types.ts";
import type { StoredPolicy } from "../../wire/catalogue.ts";
import { downgradeOf } from "../../wire/downgrade.ts";
import { archiveFeature } from "../../wire/features.ts";

export interface StandaloneNode {
  readonly id: string;
  /** 32 hexadecimal digits. */
  readonly clusterId: string;
  /** URL of its API port. */
  readonly apiUrl: string;
  readonly version: string;
  readonly streams: Streams & Pick<LocalStreams, "count" | "catalogue" | "meta">;
  readonly health: () => ServerHealth;
  /** Undefined if the node has no archive. */
  readonly archive?: ArchiveView | undefined;
}

/** The cluster of a standalone node: the node has no peer port, so it always remains the only member. */
export class StandaloneCluster implements ClusterView {
  readonly tokens: ClusterTokens;
  readonly features: Features;
  readonly #node: StandaloneNode;

  constructor(node: StandaloneNode) {
    const { streams } = node;
    this.#node = node;
    this.features = new Features(node);
    this.tokens = {
      get all() {
        return streams.catalogue.facts.tokens;
      },
      caughtUp: () => streams.caughtUp(),
      onChange: (listener) => streams.onChange(listener),
    };
  }

  async describe(namesMax: number): Promise<ClusterStatus> {
    const { id, clusterId, apiUrl, version, streams, health } = this.#node;
    const { streams: first } = streams.names({ prefix: "", limit: namesMax });
    const self: ServerStatus = {
      id,
      apiUrl,
      peerAddress: "",
      region: "",
      role: "voter",
      version,
      isSelf: true,
      state: "alive",
      stateSinceMicros: undefined,
      leads: { count: streams.count, first: first.map(({ name }) => name) },
      holds: streams.count,
      health: health(),
      lag: undefined,
    };
    return {
      id: clusterId,
      leader: id,
      term: 0,
      voters: [id],
      votersWanted: 1,
      streams: streams.count,
      leaderless: { count: 0, first: [] },
      downgrade: downgradeOf(streams.catalogue.facts),
      servers: [self],
    };
  }

  replicasOf(): StreamNodes {
    return { voters: [this.#node.id], leader: this.#node.id };
  }

  onChange(): () => void {
    return () => {};
  }

  async policy(): Promise<StoredPolicy | undefined> {
    return this.#node.streams.catalogue.facts.policy;
  }

  async propose(change: MetaChange): Promise<void> {
    await this.features.useFor(change);
    await this.#node.streams.meta.append(change);
  }

  archives(): ClusterArchives {
    const { id, clusterId, streams, archive } = this.#node;
    const isUsed = streams.catalogue.uses(archiveFeature);
    return { clusterId, self: id, isUsed, archive, others: [], peers: undefined };
  }

  async addVoter(node: string): Promise<readonly string[]> {
    if (node === this.#node.id) return [node];
    throw standaloneError(`Cannot add node "${node}"`);
  }

  async removeVoter(node: string): Promise<readonly string[]> {
    throw standaloneError(`Cannot remove node "${node}"`);
  }

  async transferLeadership(): Promise<never> {
    throw standaloneError("Cannot transfer leadership");
  }

  async recoverStreams(): Promise<never> {
    throw standaloneError("Cannot recover streams from other nodes' copies");
  }
}

function standaloneError(what: string): TailraceError {
  const todo = "To form a cluster, start this node with --peer-listen, and the other nodes with its address in --seeds";
  return new TailraceError("cluster_refused", { what, why: "this is a standalone node", todo });
}
