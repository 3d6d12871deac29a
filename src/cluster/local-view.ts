/**
 * This node's view of the cluster, for clients. It is built from the local replicas, the catalogue and gossip. The
 * operations that change the cluster are inherited from `ClusterAdmin`.
 * @module
 */

import { sameBytes } from "../base/bytes.ts";
import { firstOf } from "../base/id-classes.ts";
import { inSlices } from "../base/slices.ts";
import type { EntryFacts } from "../catalogue/catalogue.ts";
import type { Clock } from "../host/clock.ts";
import { type Member, type MemberList, mayBeUp } from "../model/member.ts";
import { isSystemName } from "../model/stream-name.ts";
import type { DormantSweep } from "../placement/sweep.ts";
import type { Group } from "../raft/group.ts";
import { diskOf, type NodeId, nodeOf, type ReplicaId, replicaId } from "../raft/types.ts";
import { firstVotersOf } from "../replica/checkpoints.ts";
import { nameOf } from "../replica/core-batch.ts";
import { type NextLeader, nextLeaders } from "../replica/next-leader.ts";
import type { ClusterArchives } from "../routing/archive-view.ts";
import type {
  ClusterStatus,
  ClusterTokens,
  ClusterView,
  LeaderlessStream,
  ServerHealth,
  ServerLag,
  ServerStatus,
  StreamNodes,
} from "../routing/cluster-view.ts";
import { discoveryNamesMax } from "../routing/cluster-view.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { metaGroup, metaName } from "../stream/meta-log.ts";
import type { Requester, Stream } from "../stream/types.ts";
import { barredNodes, type StoredPolicy } from "../wire/catalogue.ts";
import { downgradeOf } from "../wire/downgrade.ts";
import { archiveFeature } from "../wire/features.ts";
import { ClusterAdmin, type ClusterAdminOptions } from "./cluster-admin.ts";
import {
  hasJustWoken,
  isBetweenLeaders,
  isLed,
  lacksLeader,
  leaderOf,
  likelyLeaderOf,
  nodesOf,
  restingReplica,
} from "./common/group-status.ts";
import type { ReplicationWatch } from "./monitoring/replication-watch.ts";
import { type Census, type Counted, isOnlyOn } from "./status/census.ts";
import { type LedGroup, lagsOf, unstartedLag } from "./status/lag.ts";
import { mismatchNotices } from "./status/mismatches.ts";
import type { PeerHealthCache } from "./status/peer-health.ts";
import { type HeldStream, underReplicated } from "./status/under-replicated.ts";

export interface LocalViewOptions extends ClusterAdminOptions {
  readonly streams: ClusterAdminOptions["streams"] & Pick<LocalStreams, "onChange">;
  /** The stream with this id, if it has objects. */
  readonly streamOf: (id: number) => Pick<Stream, "settings" | "ready"> | undefined;
  readonly watch: ReplicationWatch;
  /** Used only for groups that may be dormant. */
  readonly sweep: Pick<DormantSweep, "nextLeader" | "isLive" | "lacking">;
  readonly census: Pick<Census, "ready" | "take">;
  readonly votersWanted: number;
  readonly newerClusterNodeIds: () => readonly NodeId[];
  /** The health of other nodes. */
  readonly healths: Pick<PeerHealthCache, "of">;
  /** Asks another node for the id of its disk, in the form `NODE/DISK`. Undefined if the node doesn't respond. */
  readonly askDiskOf: (node: NodeId) => Promise<string | undefined>;
  /**
   * Resolves once this node has every change of the catalogue that was committed before the call. On failure, the error
   * message begins with `what`.
   */
  readonly caughtUp: (requester: Requester, what: string) => Promise<void>;
  /** The serial number of a peer's certificate, if this node has rejected it because the access policy blocks it. */
  readonly blockedSerialNumberOf: (node: NodeId) => string | undefined;
}

/** The client identity for requests that the node makes on its own behalf. */
const internalClient: Requester = { address: "" };

/** The part of the status that needs a census. */
interface Totals
  extends Required<
    Pick<ClusterStatus, "streams" | "systemStreams" | "streamsUnknown" | "leaderless" | "underReplicated">
  > {
  readonly tally: Tally;
  readonly lags: ReadonlyMap<NodeId, ServerLag>;
  readonly ownLag: ServerLag | undefined;
}

/** The disks that nodes have now, in the form `NODE/DISK`. Undefined for a node that was asked, and didn't respond. */
type Disks = ReadonlyMap<NodeId, string | undefined>;

/** A census takes a few microseconds for each stream that is awake, so discovery takes less than a hundredth of the time. */
const reuseMsPerStream = 1;
const reuseMaxMs = 60_000;
const reusedMinStreams = 500;
/** Streams that are visited without a pause. */
const sliceStreams = 1_000;
/** The nodes of a younger stream may still be creating its logs. */
const newStreamMicros = 5e6;

export class LocalView extends ClusterAdmin implements ClusterView {
  readonly tokens: ClusterTokens;
  readonly peers: ClusterView["peers"];
  readonly #options: LocalViewOptions;
  /** The last known state of each node, and the time at which this node saw it change to that state. */
  readonly #states = new Map<NodeId, { state: Member["state"]; sinceMicros: number | undefined }>();
  readonly #stop: () => void;
  #recent: { readonly census: Promise<Totals>; untilMs: number } | undefined;

  constructor(options: LocalViewOptions) {
    super(options);
    const { streams, caughtUp } = options;
    this.#options = options;
    this.peers = options.peers;
    this.tokens = {
      get all() {
        return streams.catalogue.facts.tokens;
      },
      caughtUp: () => caughtUp(internalClient, "Cannot read the access tokens"),
      onChange: (listener) => streams.onChange(listener),
    };
    for (const { id, state } of options.nodes.members()) this.#states.set(id, { state, sinceMicros: undefined });
    this.#stop = options.nodes.onChange(() => this.#recordStates());
  }

  /** Stops watching the members. */
  stop(): void {
    this.#stop();
  }

  replicasOf(streamId: number): StreamNodes {
    const { driver, streams } = this.#options;
    const replica = restingReplica(driver, streamId);
    if (replica) {
      return {
        voters: nodesOf(replica.voters),
        leader: this.#options.sweep.nextLeader(replica.voters, streams.catalogue.nodesOf(streamId)),
      };
    }
    const g = driver.core.group(streamId);
    const voters = nodesOf(g?.log.voters ?? []);
    return {
      voters: voters.length > 0 ? voters : streams.catalogue.nodesOf(streamId).toSorted(),
      leader: g && likelyLeaderOf(g),
    };
  }

  archives(): ClusterArchives {
    const { clusterId, driver, streams, nodes, archive, peers } = this.#options;
    const readers = this.otherReaders();
    const others = nodes.members().filter(({ id }) => readers.includes(id));
    const isUsed = streams.catalogue.uses(archiveFeature);
    return { clusterId, self: driver.options.node, isUsed, archive, others, peers };
  }

  async describe(namesMax: number, { isDiscovery = false } = {}): Promise<ClusterStatus> {
    const { clusterId, driver, streams, nodes, votersWanted, healths, blockedSerialNumberOf } = this.#options;
    const meta = driver.core.group(metaGroup);
    const members = nodes.members();
    const voters = nodesOf(meta?.log.voters ?? []);
    const [{ tally, lags, ownLag, ...counts }, peerHealths] = await Promise.all([
      isDiscovery ? this.#recentCensus() : this.#census(namesMax),
      healths.of(askable(members)),
    ]);
    const shortened = <T>({ count, first }: { count: number; first: readonly T[] }) => ({
      count,
      first: first.slice(0, namesMax),
    });
    const server = (member: Member): ServerStatus => ({
      ...member,
      stateSinceMicros: this.#sinceMicros(member.id, member.state),
      leads: this.#named(tally.leads.get(member.id), namesMax),
      holds: member.role === "observer" ? counts.streams + counts.systemStreams : (tally.holds.get(member.id) ?? 0),
      health: member.isSelf ? this.#ownHealth(peerHealths) : peerHealths.get(member.id),
      lag: member.isSelf ? ownLag : lags.get(member.id),
      blockedSerialNumber: blockedSerialNumberOf(member.id),
      isRemoved: barredNodes(streams.catalogue.facts.chosen).includes(member.id),
    });
    const downgrade = downgradeOf(streams.catalogue.facts);
    return {
      id: clusterId,
      leader: meta && leaderOf(meta),
      term: meta?.term ?? 0,
      votersWanted,
      voters,
      newerClusterNodeIds: this.#options.newerClusterNodeIds(),
      ...counts,
      servers: members.map(server),
      leaderless: shortened(counts.leaderless),
      underReplicated: shortened(counts.underReplicated),
      // Without a leader, the catalogue may lack the changes that rule out a downgrade.
      ...((downgrade.blockedBy.length > 0 || (meta && isLed(meta))) && { downgrade }),
    };
  }

  /** Clients need only the nodes, and there may be thousands of them. So they share a census. */
  #recentCensus(): Promise<Totals> {
    const nowMs = this.#options.clock.monotonicMs();
    if (this.#recent !== undefined && nowMs < this.#recent.untilMs) return this.#recent.census;
    const census = this.#census(discoveryNamesMax);
    const streams = this.#options.streams.catalogue.size;
    if (streams < reusedMinStreams) return census;
    const recent = { census, untilMs: nowMs + Math.min(streams * reuseMsPerStream, reuseMaxMs) };
    this.#recent = recent;
    census.catch(() => {
      recent.untilMs = 0;
    });
    return census;
  }

  async #census(namesMax: number): Promise<Totals> {
    const { driver, streams, nodes, clock, census, sweep } = this.#options;
    await census.ready();
    // The sweep learns of a new disk only from a node that has caught up with the catalogue, which needs a leader.
    const disks = await this.#withDisksOf(this.#isMetaLeaderless() ? askable(nodes.members()) : []);
    const nextLeader = nextLeaders((replica) => sweep.isLive(replica) && !isReplaced(replica, disks));
    const counted = census.take();
    const meta = driver.core.group(metaGroup);
    const counts = { streams: 0, systemStreams: 0 };
    // The commit index is stored lazily, so a restart can take the catalogue back to an earlier state.
    const streamsUnknown = meta?.commitIsCurrent !== true || !counted.isComplete;
    const members = nodes.members();
    const up = new Set(members.filter(mayBeUp).map(({ id }) => id));
    const tally = new Tally((id) => up.has(id), clock);
    if (meta && this.#isMetaLeaderless()) tally.leaderless(one(metaGroup, []), meta.log.voters);
    for (const { traits, ids } of counted.idle) {
      const { nodes, voters, copy } = traits;
      const alike = { count: ids.size, ids: firstOf(ids, namesMax), nodes };
      counts.streams += alike.count;
      if (voters) tally.addResting(alike, voters, this.#standIn(nextLeader(voters, nodes), copy === "voter"));
      else tally.add(alike, undefined);
    }
    const idleLacking = this.#idleUnderReplicated(counted, namesMax);
    const visit = (id: number) => {
      const entry = streams.catalogue.peek(id);
      if (entry === undefined) return;
      counts[isSystemName(entry.name) ? "systemStreams" : "streams"] += 1;
      this.#addTo(tally, entry, nextLeader);
    };
    await inSlices(clock, counted.others, visit, sliceStreams);
    const [lags, lacking] = await Promise.all([
      lagsOf(this.#led(counted.others), clock),
      this.#awakeUnderReplicated(counted.others),
    ]);
    const self = members.find(({ isSelf }) => isSelf);
    const { count, first } = tally.withoutLeader;
    const idle = this.#named(idleLacking, namesMax);
    return {
      tally,
      lags,
      ownLag: self && this.#ownLag(counted.others, self),
      ...counts,
      streamsUnknown,
      leaderless: { count, first: await this.#leaderless(toName(first, namesMax), askable(members), disks) },
      underReplicated: { count: lacking.length + idle.count, first: [...lacking, ...idle.first].slice(0, namesMax) },
    };
  }

  #isMetaLeaderless(): boolean {
    const { driver, clock } = this.#options;
    const meta = driver.core.group(metaGroup);
    return meta !== undefined && !isLed(meta) && !isBetweenLeaders(meta, clock.monotonicMs());
  }

  /** Adds this node's disk to `known`, and those of the nodes that have not been asked yet. */
  async #withDisksOf(nodes: readonly NodeId[], known: Disks = new Map()): Promise<Disks> {
    const { driver, askDiskOf } = this.#options;
    const { node: self, disk } = driver.options;
    const asked = nodes.filter((node) => !known.has(node)).map(async (node) => [node, await askDiskOf(node)] as const);
    return new Map([...known, ...(await Promise.all(asked)), [self, `${self}/${disk}`]]);
  }

  #addTo(tally: Tally, { id, nodes }: EntryFacts, nextLeader: NextLeader): void {
    const { driver } = this.#options;
    const { folder, node, disk } = driver.options;
    const [g, resting] = [driver.core.group(id), restingReplica(driver, id)];
    const closed = g ? undefined : folder.peek(id);
    const lostVoters = !g && !closed && isOnlyOn(node, nodes) ? this.#lostVotersOf(id) : undefined;
    if (resting) {
      const { voters, self } = resting;
      tally.addResting(one(id, nodes), voters, this.#standIn(nextLeader(voters, nodes), voters.includes(self)));
    } else if (closed?.corruption !== undefined) {
      // The log is an only copy, or the stream lacks the majority to rebuild it. No other node may report that.
      tally.addResting(one(id, nodes), driver.votersOf(closed, replicaId(node, disk, closed.generation)));
    } else if (lostVoters) tally.addResting(one(id, nodes), lostVoters);
    else tally.add(one(id, nodes), g);
  }

  /** The voters that a missing log will name once it is created, unless this disk is one of them. */
  #lostVotersOf(id: number): readonly ReplicaId[] | undefined {
    const { driver, streams } = this.#options;
    const stream = streams.catalogue.stream(id);
    // An outdated catalogue may not know that the stream has moved away.
    if (stream === undefined || !driver.core.group(metaGroup)?.commitIsCurrent) return undefined;
    const voters = firstVotersOf(stream.creation);
    return voters.some(({ diskId }) => sameBytes(diskId, driver.options.folder.diskId))
      ? undefined
      : voters.map(nameOf);
  }

  #standIn(next: NodeId | undefined, isVoter: boolean): NodeId | undefined {
    // The voter on this disk may be the predecessor of a rebuilt or repaired replica.
    return next === this.#options.driver.options.node && !isVoter ? undefined : next;
  }

  /** The number of streams that this node leads, and that have fewer replicas than they should. Undefined if unknown. */
  async underReplicated(): Promise<number | undefined> {
    const { census } = this.#options;
    await census.ready();
    const counted = census.take();
    if (!counted.isComplete) return undefined;
    return this.#idleUnderReplicated(counted, 0).count + (await this.#awakeUnderReplicated(counted.others)).length;
  }

  #idleUnderReplicated({ idle, others }: Counted, namesMax: number): Listed {
    const { driver, streams, sweep } = this.#options;
    const clusterVoters = this.#voterCount;
    // The placement stands for the replication factor, which only loading the stream would tell.
    const isLacking = (nodes: readonly NodeId[], voters: readonly ReplicaId[] | undefined) =>
      voters !== undefined &&
      voters.length < Math.min(nodes.length, clusterVoters) &&
      sweep.nextLeader(voters, nodes) === driver.options.node;
    const resting = others.filter(
      (id) => driver.core.group(id) && isLacking(streams.catalogue.nodesOf(id), restingReplica(driver, id)?.voters),
    );
    const classes = idle.filter(({ traits }) => isLacking(traits.nodes, traits.voters));
    return {
      count: classes.reduce((count, { ids }) => count + ids.size, resting.length),
      first: [...resting, ...classes.flatMap(({ ids }) => firstOf(ids, namesMax))].map((id) => ({ id })),
    };
  }

  #awakeUnderReplicated(ids: readonly number[]): Promise<string[]> {
    return underReplicated(this.#held(ids), this.#voterCount, this.#options.clock);
  }

  get #voterCount(): number {
    return nodesOf(this.#options.driver.core.group(metaGroup)?.log.voters ?? []).length;
  }

  #named(listed: Listed | undefined, namesMax: number): { count: number; first: string[] } {
    const { count = 0, first = [] } = listed ?? {};
    return { count, first: lowest(first, namesMax).flatMap(({ id }) => this.#nameOf(id) ?? []) };
  }

  #nameOf(id: number): string | undefined {
    return id === metaGroup ? metaName : this.#options.streams.catalogue.peek(id)?.name;
  }

  onChange(listener: () => void, { isDiscovery = false } = {}): () => void {
    const { nodes, watch } = this.#options;
    const stops = [nodes.onChange(listener), isDiscovery ? watch.onSuccession(listener) : watch.onChange(listener)];
    return () => {
      for (const stop of stops) stop();
    };
  }

  async policy(requester: Requester): Promise<StoredPolicy | undefined> {
    await this.#options.caughtUp(requester, "Cannot read the access policy");
    return this.#options.streams.catalogue.facts.policy;
  }

  #ownHealth(others: ReadonlyMap<NodeId, ServerHealth>): ServerHealth {
    const own = this.#options.health();
    const mismatches = mismatchNotices(own, others, this.#options.streams.catalogue.facts.features);
    return mismatches.length === 0 ? own : { ...own, notices: [...(own.notices ?? []), ...mismatches] };
  }

  /** The lag that no other node can report, because none expects a fetch from this node. */
  #ownLag(ids: readonly number[], { role }: Member): ServerLag | undefined {
    const { driver, streams, sweep, clock } = this.#options;
    const meta = driver.core.group(metaGroup);
    // The leader needs a few seconds to miss the voter on this node's earlier disk, which may have been its majority.
    if (role === "voter" && meta && !meta.log.voters.includes(meta.self)) {
      const isReplacing = nodesOf(meta.log.voters).includes(driver.options.node);
      if (isReplacing) return { stream: metaName, reason: "catching_up", streams: 1 };
    }
    if (driver.dormancy.isAllowed) {
      const behind = sweep.lacking();
      const first = behind.next(0);
      if (first === undefined) return undefined;
      return { stream: this.#nameOf(first) ?? "", reason: "catching_up", streams: behind.size };
    }
    // A voter that has lost its disk may have had a stream's only copy. No node reports that stream until its log is loaded.
    const { node, folder } = driver.options;
    const isMissing = ({ id, nodes, createdMicros }: EntryFacts) =>
      nodes.includes(node) &&
      folder.peek(id)?.corruption === undefined &&
      !driver.core.group(id) &&
      createdMicros < clock.nowMicros() - newStreamMicros;
    const stored = ids.flatMap((id) => streams.catalogue.peek(id) ?? []);
    const expected = role === "observer" ? stored : stored.filter(isMissing);
    return unstartedLag(expected.map(({ id, name }) => ({ name, group: driver.core.group(id) })));
  }

  /** When a node entered its current state. Undefined if the recorded time belongs to an earlier state. */
  #sinceMicros(node: NodeId, state: Member["state"]): number | undefined {
    const recorded = this.#states.get(node);
    return recorded?.state === state ? recorded.sinceMicros : undefined;
  }

  /** For each leaderless stream, finds the voters that came back with a different disk and so have lost their copy. */
  async #leaderless(
    streams: readonly LeaderlessGroup[],
    up: readonly NodeId[],
    known: Disks,
  ): Promise<readonly LeaderlessStream[]> {
    const asked = up.filter((node) => streams.some(({ replicas }) => replicas.some((one) => nodeOf(one) === node)));
    const disks = await this.#withDisksOf(asked, known);
    const { driver } = this.#options;
    return streams.flatMap(({ id, replicas }) => {
      const name = this.#nameOf(id);
      if (name === undefined) return [];
      const copy = driver.peek(id);
      const isKnown = copy && (copy.state || copy.isDormant || driver.options.folder.peek(id)?.corruption);
      return {
        name,
        voters: nodesOf(replicas),
        replaced: nodesOf(replicas.filter((replica) => isReplaced(replica, disks))),
        ...(id !== metaGroup && { placement: this.#options.streams.catalogue.nodesOf(id) }),
        ...(isKnown && { last: copy.state?.log.last ?? copy.last }),
      };
    });
  }

  /** The groups that this node leads, or that other nodes fetch from it. */
  #led(ids: readonly number[]): LedGroup[] {
    const { driver, streams } = this.#options;
    return [metaGroup, ...ids].flatMap((id) => {
      const group = driver.core.group(id);
      const serves = group && (group.role.kind === "leader" || group.pendingFetches.size > 0);
      // The followers of a group that is waking may not fetch yet. One that is behind reports that itself.
      if (!serves || hasJustWoken(driver, id)) return [];
      const [log, name] = [driver.resident(id)?.log, this.#nameOf(id)];
      return log && name ? { name, group, log, placement: streams.catalogue.nodesOf(id) } : [];
    });
  }

  #held(ids: readonly number[]): HeldStream[] {
    const { driver, streams, streamOf } = this.#options;
    return ids.flatMap((id) => {
      const group = driver.core.group(id);
      if (group === undefined || restingReplica(driver, id)) return [];
      const [entry, stream] = [streams.catalogue.peek(id), streamOf(id)];
      if (entry === undefined || stream === undefined) return [];
      return {
        name: entry.name,
        group,
        placed: entry.nodes.length,
        replicationFactor: () => stream.settings.replicationFactor,
        load: () => stream.ready(),
      };
    });
  }

  #recordStates(): void {
    this.#recent = undefined;
    const { nodes, clock } = this.#options;
    const members = nodes.members();
    for (const { id, state } of members) {
      if (this.#states.get(id)?.state !== state) this.#states.set(id, { state, sinceMicros: clock.nowMicros() });
    }
    const known = new Set(members.map(({ id }) => id));
    for (const id of this.#states.keys()) if (!known.has(id)) this.#states.delete(id);
  }
}

/** Suspected and dead members aren't asked: their state is already known, and the caller must not wait for them. */
function askable(members: readonly Member[]): NodeId[] {
  return members.filter(({ isSelf, state }) => !isSelf && state === "alive").map(({ id }) => id);
}

function isReplaced(replica: ReplicaId, disks: Disks): boolean {
  return (disks.get(nodeOf(replica)) ?? diskOf(replica)) !== diskOf(replica);
}

/** A number of streams, and some of them. Those with the lowest ids are among these. */
interface Listed<T = { readonly id: number }> {
  count: number;
  readonly first: T[];
}

interface LeaderlessGroup {
  readonly id: number;
  readonly replicas: readonly ReplicaId[];
}

/** Streams that fare alike. */
interface Alike {
  readonly count: number;
  /** The lowest of their ids. */
  readonly ids: readonly number[];
  readonly nodes: readonly NodeId[];
}

function one(id: number, nodes: readonly NodeId[]): Alike {
  return { count: 1, ids: [id], nodes };
}

function lowest<T extends { readonly id: number }>(streams: readonly T[], count: number): T[] {
  return count === 0 ? [] : streams.toSorted((a, b) => a.id - b.id).slice(0, count);
}

/** Only copies come first. No other node reports them, and a new disk has many other streams that it has yet to fetch. */
function toName(streams: readonly LeaderlessGroup[], count: number): LeaderlessGroup[] {
  const rankOf = ({ id, replicas }: LeaderlessGroup) => (id === metaGroup ? 0 : replicas.length === 1 ? 1 : 2);
  return count === 0 ? [] : streams.toSorted((a, b) => rankOf(a) - rankOf(b) || a.id - b.id).slice(0, count);
}

/** Counts the streams that each node leads and holds, and those without a leader. */
export class Tally {
  readonly leads = new Map<NodeId, Listed>();
  readonly holds = new Map<NodeId, number>();
  readonly withoutLeader: Listed<LeaderlessGroup> = { count: 0, first: [] };
  readonly #isUp: (node: NodeId) => boolean;
  readonly #clock: Pick<Clock, "monotonicMs">;

  constructor(isUp: (node: NodeId) => boolean, clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
    this.#isUp = isUp;
  }

  /** @param g The local replica. If there is none, this node doesn't know the leader. */
  add(streams: Alike, g: Group | undefined): void {
    const { nodes } = streams;
    this.#addHolders(streams, g?.log.voters ?? []);
    if (g === undefined) {
      // Normally the nodes that hold the stream report whether it has a leader. If all of them are down, this node must
      // report the stream as leaderless.
      if (nodes.length === 0 || nodes.some(this.#isUp)) return;
      const replicas = nodes.map((node) => replicaId(node, "", 0));
      this.leaderless(streams, replicas);
      return;
    }
    const leader = likelyLeaderOf(g);
    const nowMs = this.#clock.monotonicMs();
    if (lacksLeader(g, nowMs) && !isBetweenLeaders(g, nowMs)) this.leaderless(streams, g.log.voters);
    if (leader !== undefined) this.#addLeader(streams, leader);
  }

  /** Adds streams that need no leader now. @param standIn Undefined if they could not elect one. */
  addResting(streams: Alike, voters: readonly ReplicaId[], standIn?: NodeId): void {
    this.#addHolders(streams, voters);
    if (standIn === undefined) this.leaderless(streams, voters);
    else this.#addLeader(streams, standIn);
  }

  /**
   * The placement changes before the voters do. A node that was dropped from the placement still counts as a holder until
   * it loses its vote.
   */
  #addHolders({ count, nodes }: Alike, voters: readonly ReplicaId[]): void {
    for (const node of new Set([...nodes, ...voters.map(nodeOf)]))
      this.holds.set(node, (this.holds.get(node) ?? 0) + count);
  }

  #addLeader({ count, ids }: Alike, leader: NodeId): void {
    const leads = this.leads.get(leader) ?? { count: 0, first: [] };
    leads.count += count;
    for (const id of ids) leads.first.push({ id });
    this.leads.set(leader, leads);
  }

  leaderless({ count, ids }: Alike, replicas: readonly ReplicaId[]): void {
    this.withoutLeader.count += count;
    for (const id of ids) this.withoutLeader.first.push({ id, replicas });
  }
}

/**
 * Reports a member as `left` once it has been removed, is down and holds no stream. Gossip keeps listing such a member
 * as dead for a day, although the cluster no longer needs it.
 */
export function withDeparted(
  nodes: MemberList,
  streams: Pick<LocalStreams, "catalogue">,
  meta: () => Group | undefined,
): MemberList {
  return {
    onChange: (listener) => nodes.onChange(listener),
    members() {
      const members = nodes.members();
      const { removed } = streams.catalogue.facts.chosen;
      const departed = new Set(
        members.flatMap(({ id, state }) => (state === "dead" && removed.includes(id) ? id : [])),
      );
      if (departed.size === 0) return members;
      for (const voter of meta()?.log.voters ?? []) departed.delete(nodeOf(voter));
      for (const node of streams.catalogue.placement.loads.keys()) departed.delete(node);
      return members.map((member) => (departed.has(member.id) ? { ...member, state: "left" as const } : member));
    },
  };
}
