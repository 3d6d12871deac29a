/**
 * The cluster as this node knows it, for clients: from its own groups, the catalogue, and what gossip tells.
 * Elsewhere: what changes it (`cluster-changes.ts`).
 * @module
 */
import { isSystemName } from "../base/stream-name.ts";
import type { Clock } from "../host/clock.ts";
import type { Group } from "../raft/group.ts";
import { diskOf, type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";
import type {
  ClusterChanges,
  ClusterStatus,
  ClusterView,
  LeaderlessStream,
  LeadershipMoved,
  LeadershipRequest,
  RecoveredStream,
  ServerHealth,
  ServerStatus,
} from "../server/api/cluster-view.ts";
import type { ClusterTokens } from "../server/auth/access-tokens.ts";
import { metaGroup, metaName } from "../stream/meta-log.ts";
import type { LocalStreams } from "../stream/streams.ts";
import type { Client, Stream } from "../stream/types.ts";
import type { StoredPolicy, StoredStream, StoredToken } from "../wire/catalogue.ts";
import { downgradeOf } from "../wire/downgrade.ts";
import { isLed, leaderOf } from "./group-facts.ts";
import { type LedGroup, lagsOf } from "./lag.ts";
import { replicaSomewhere } from "./lost-copies.ts";
import type { PeerHealths } from "./peer-healths.ts";
import type { ReplicationWatch } from "./replication-watch.ts";
import { type HeldStream, underReplicated } from "./under-replicated.ts";

/** A node, as membership tells of it. */
export interface KnownNode {
  readonly id: NodeId;
  readonly peerAddress: string;
  readonly apiUrl: string;
  readonly region: string;
  readonly role: "voter" | "observer";
  readonly version: string;
  readonly state: "alive" | "suspect" | "dead" | "left";
  readonly isSelf: boolean;
  readonly copyAddress?: string;
}

/** The nodes of the cluster. */
export interface KnownNodes {
  /** All that are known, this one too, in the order of their ids. */
  members(): readonly KnownNode[];
  /** Calls `listener` after each change, until the returned function is called. */
  onChange(listener: () => void): () => void;
}

/** Dependencies. */
export interface NodeClusterOptions {
  readonly clusterId: string;
  readonly driver: RaftDriver;
  readonly streams: Pick<LocalStreams, "stored" | "policy" | "tokens" | "chosenVoters" | "onChange">;
  /** The stream with this id. Undefined if it is deleted. */
  readonly streamOf: (id: number) => Pick<Stream, "settings" | "ready"> | undefined;
  readonly nodes: KnownNodes;
  readonly watch: ReplicationWatch;
  readonly changes: ClusterChanges;
  readonly votersWanted: number;
  /** How this node is. */
  readonly health: () => ServerHealth;
  /** How others are. */
  readonly healths: Pick<PeerHealths, "of">;
  /** Which disk another node has, `NODE/DISK`; undefined: not known. */
  readonly askDiskOf: (node: NodeId) => Promise<string | undefined>;
  /** Resolves once this node knows all that was committed in the catalogue before the call. `what` begins the error. */
  readonly caughtUp: (client: Client, what: string) => Promise<void>;
  /** The serial number of another node's certificate, if this node rejects it because the access policy blocks it. */
  readonly blockedSerialNumberOf: (node: NodeId) => string | undefined;
  readonly clock: Clock;
}

/** The client of questions that the node has itself. */
const itself: Client = { address: "" };

export class NodeCluster implements ClusterView {
  readonly tokens: ClusterTokens;
  readonly #options: NodeClusterOptions;
  /** The last known state of each node, and since when it is known. */
  readonly #states = new Map<NodeId, { state: KnownNode["state"]; sinceMicros: number | undefined }>();
  readonly #stop: () => void;

  constructor(options: NodeClusterOptions) {
    const { streams, caughtUp } = options;
    this.#options = options;
    this.tokens = {
      get all() {
        return streams.tokens.all;
      },
      caughtUp: () => caughtUp(itself, "Cannot read the access tokens"),
      onChange: (listener) => streams.onChange(listener),
    };
    for (const { id, state } of options.nodes.members()) this.#states.set(id, { state, sinceMicros: undefined });
    this.#stop = options.nodes.onChange(() => this.#noteStates());
  }

  /** Looks at nodes no more. */
  stop(): void {
    this.#stop();
  }

  async describe(namesMax: number): Promise<ClusterStatus> {
    const { clusterId, driver, streams, nodes, votersWanted, health, healths, clock } = this.#options;
    const { blockedSerialNumberOf } = this.#options;
    const meta = driver.core.group(metaGroup);
    const stored = [...streams.stored()].filter(({ isDeleting }) => !isDeleting);
    const members = nodes.members();
    const up = new Set(members.filter(({ state }) => state === "alive" || state === "suspect").map(({ id }) => id));
    const tally = new Tally(namesMax, (node) => up.has(node));
    if (meta && !isLed(meta)) tally.leaderless(metaName, meta.log.voters);
    for (const stream of stored) tally.add(stream, driver.core.group(stream.id));
    // Of one that does not answer others it is said already that it does not: who looks is not to wait for that.
    const others = members.filter(({ isSelf, state }) => !isSelf && state === "alive").map(({ id }) => id);
    const voters = nodesOf(meta?.log.voters ?? []);
    const [lags, told, lacking] = await Promise.all([
      lagsOf(this.#led(meta, stored), clock.nowMicros()),
      healths.of(others),
      this.underReplicated(),
    ]);
    const observers = new Set(members.filter(({ role }) => role === "observer").map(({ id }) => id));
    const server = ({ state, isSelf, ...member }: KnownNode): ServerStatus => ({
      ...{ ...member, state, isSelf, stateSinceMicros: this.#sinceMicros(member.id, state) },
      leads: tally.leads.get(member.id) ?? { count: 0, first: [] },
      holds: observers.has(member.id) ? stored.length : (tally.holds.get(member.id) ?? 0),
      ...{ health: isSelf ? health() : told.get(member.id), lag: lags.get(member.id) },
      blockedSerialNumber: blockedSerialNumberOf(member.id),
    });
    return {
      ...{ id: clusterId, leader: meta && leaderOf(meta), term: meta?.term ?? 0, votersWanted },
      voters,
      ...{
        streams: stored.filter(({ creation }) => !isSystemName(creation.name)).length,
        servers: members.map(server),
      },
      leaderless: { count: tally.without.count, first: await this.#leaderless(tally.without.first, others) },
      underReplicated: { count: lacking.length, first: lacking.slice(0, namesMax) },
      downgrade: downgradeOf(streams),
    };
  }

  /** Names of the streams that this node leads, and that have fewer replicas than they should. */
  underReplicated(): Promise<readonly string[]> {
    const { driver, streams, clock } = this.#options;
    const stored = [...streams.stored()].filter(({ isDeleting }) => !isDeleting);
    const voters = nodesOf(driver.core.group(metaGroup)?.log.voters ?? []);
    return underReplicated(this.#held(stored), voters.length, clock);
  }

  onChange(listener: () => void): () => void {
    const stops = [this.#options.nodes.onChange(listener), this.#options.watch.onChange(listener)];
    return () => {
      for (const stop of stops) stop();
    };
  }

  async policy(client: Client): Promise<StoredPolicy | undefined> {
    await this.#options.caughtUp(client, "Cannot read the access policy");
    return this.#options.streams.policy;
  }

  setPolicy(policy: StoredPolicy, client: Client): Promise<void> {
    return this.#options.changes.setPolicy(policy, client);
  }

  createToken(token: StoredToken, client: Client): Promise<void> {
    return this.#options.changes.createToken(token, client);
  }

  revokeToken(id: string, client: Client): Promise<void> {
    return this.#options.changes.revokeToken(id, client);
  }

  addVoter(node: string, client: Client): Promise<readonly string[]> {
    return this.#options.changes.addVoter(node, client);
  }

  removeVoter(node: string, force: boolean, client: Client): Promise<readonly string[]> {
    return this.#options.changes.removeVoter(node, force, client);
  }

  transferLeadership(request: LeadershipRequest, client: Client): Promise<LeadershipMoved> {
    return this.#options.changes.transferLeadership(request, client);
  }

  recoverStreams(
    lostNodes: readonly string[],
    acceptLoss: boolean,
    client: Client,
  ): Promise<readonly RecoveredStream[]> {
    return this.#options.changes.recoverStreams(lostNodes, acceptLoss, client);
  }

  /** Gossip doesn't report when a node becomes suspect, so the noted time belongs to an earlier state. */
  #sinceMicros(node: NodeId, state: KnownNode["state"]): number | undefined {
    const noted = this.#states.get(node);
    return noted?.state === state ? noted.sinceMicros : undefined;
  }

  /** Streams without a leader, and which of their voters came back with another disk: those copies are lost. */
  async #leaderless(
    streams: readonly { readonly name: string; readonly replicas: readonly ReplicaId[] }[],
    up: readonly NodeId[],
  ): Promise<readonly LeaderlessStream[]> {
    const asked = up.filter((node) => streams.some(({ replicas }) => replicas.some((one) => nodeOf(one) === node)));
    const disks = new Map(
      await Promise.all(asked.map(async (node) => [node, await this.#options.askDiskOf(node)] as const)),
    );
    const { node: self, disk } = this.#options.driver.options;
    disks.set(self, `${self}/${disk}`);
    const isReplaced = (replica: ReplicaId) => (disks.get(nodeOf(replica)) ?? diskOf(replica)) !== diskOf(replica);
    return streams.map(({ name, replicas }) => {
      return { name, voters: nodesOf(replicas), replaced: nodesOf(replicas.filter(isReplaced)) };
    });
  }

  *#led(meta: Group | undefined, stored: readonly StoredStream[]): Iterable<LedGroup> {
    const { driver } = this.#options;
    const of = (name: string, group: Group, placement: readonly NodeId[]): LedGroup[] => {
      const log = driver.group(group.group)?.log;
      return log && group.role.kind === "leader" ? [{ name, group, log, placement }] : [];
    };
    if (meta) yield* of(metaName, meta, []);
    for (const { id, creation, nodes } of stored) {
      const group = driver.core.group(id);
      if (group) yield* of(creation.name, group, nodes);
    }
  }

  #held(streams: readonly StoredStream[]): HeldStream[] {
    const { driver, streamOf } = this.#options;
    return streams.flatMap((stored) => {
      const group = driver.core.group(stored.id);
      const stream = streamOf(stored.id);
      if (group === undefined || stream === undefined) return [];
      return {
        name: stored.creation.name,
        group,
        placed: stored.nodes.length,
        replicationFactor: () => stream.settings.replicationFactor,
        load: () => stream.ready(),
      };
    });
  }

  #noteStates(): void {
    const { nodes, clock } = this.#options;
    const members = nodes.members();
    for (const { id, state } of members) {
      if (this.#states.get(id)?.state !== state) this.#states.set(id, { state, sinceMicros: clock.nowMicros() });
    }
    const known = new Set(members.map(({ id }) => id));
    for (const id of this.#states.keys()) if (!known.has(id)) this.#states.delete(id);
  }
}

/** Counts what is led, held, and led by nobody; and keeps the first names. */
export class Tally {
  readonly leads = new Map<NodeId, { count: number; first: string[] }>();
  readonly holds = new Map<NodeId, number>();
  readonly without: { count: number; first: { name: string; replicas: readonly ReplicaId[] }[] } = {
    count: 0,
    first: [],
  };
  readonly #namesMax: number;
  readonly #isUp: (node: NodeId) => boolean;

  constructor(namesMax: number, isUp: (node: NodeId) => boolean) {
    this.#namesMax = namesMax;
    this.#isUp = isUp;
  }

  /** @param g This node's replica; undefined: it has none, and knows not who leads. */
  add({ creation: { name }, nodes }: StoredStream, g: Group | undefined): void {
    // The placement changes first. A node that it has dropped is needed until it has lost its vote.
    const holders = new Set([...nodes, ...(g?.log.voters ?? []).map(nodeOf)]);
    for (const node of holders) this.holds.set(node, (this.holds.get(node) ?? 0) + 1);
    if (g === undefined) {
      // Nodes that have it tell whether it has a leader. If all of them are down, nobody else does.
      const isDown = nodes.length > 0 && !nodes.some(this.#isUp);
      if (isDown) this.leaderless(name, nodes.map(replicaSomewhere));
      return;
    }
    const leader = leaderOf(g);
    if (!isLed(g)) this.leaderless(name, g.log.voters);
    if (leader === undefined) return;
    const leads = this.leads.get(leader) ?? { count: 0, first: [] };
    leads.count += 1;
    if (leads.first.length < this.#namesMax) leads.first.push(name);
    this.leads.set(leader, leads);
  }

  leaderless(name: string, replicas: readonly ReplicaId[]): void {
    this.without.count += 1;
    if (this.without.first.length >= this.#namesMax) return;
    this.without.first.push({ name, replicas });
  }
}

function nodesOf(replicas: readonly ReplicaId[]): readonly NodeId[] {
  return [...new Set(replicas.map(nodeOf))].sort();
}
