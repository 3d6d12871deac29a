/**
 * This node's view of the cluster, for clients. It is built from the local replicas, the catalogue and gossip. The
 * operations that change the cluster are inherited from `ClusterAdmin`.
 * @module
 */

import { sleep } from "../base/sleep.ts";
import type { Clock } from "../host/clock.ts";
import { type Member, type MemberList, mayBeUp } from "../model/member.ts";
import { isSystemName } from "../model/stream-name.ts";
import type { DormantSweep } from "../placement/sweep.ts";
import type { Group } from "../raft/group.ts";
import { diskOf, type NodeId, nodeOf, type ReplicaId, replicaId } from "../raft/types.ts";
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
import { barredNodes, type StoredPolicy, type StoredStream } from "../wire/catalogue.ts";
import { downgradeOf } from "../wire/downgrade.ts";
import { archiveFeature } from "../wire/features.ts";
import { ClusterAdmin, type ClusterAdminOptions } from "./cluster-admin.ts";
import {
  isBetweenLeaders,
  isLed,
  isResting,
  lacksLeader,
  leaderOf,
  likelyLeaderOf,
  nodesOf,
} from "./common/group-status.ts";
import type { ReplicationWatch } from "./monitoring/replication-watch.ts";
import { type LedGroup, lagsOf, unstartedLag } from "./status/lag.ts";
import { mismatchNotices } from "./status/mismatches.ts";
import type { PeerHealthCache } from "./status/peer-health.ts";
import { type HeldStream, underReplicated } from "./status/under-replicated.ts";

export interface LocalViewOptions extends ClusterAdminOptions {
  readonly streams: ClusterAdminOptions["streams"] & Pick<LocalStreams, "onChange">;
  /** The stream with this id. Undefined if it is deleted. */
  readonly streamOf: (id: number) => Pick<Stream, "settings" | "ready"> | undefined;
  readonly watch: ReplicationWatch;
  /** Used only for groups that may be dormant. */
  readonly sweep: Pick<DormantSweep, "nextLeader" | "lacks">;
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

/** The part of the status that needs a walk over all streams. */
interface Census
  extends Required<
    Pick<ClusterStatus, "streams" | "systemStreams" | "streamsUnknown" | "leaderless" | "underReplicated">
  > {
  readonly tally: Tally;
  readonly lags: ReadonlyMap<NodeId, ServerLag>;
  readonly ownLag: ServerLag | undefined;
}

/** A census takes a few microseconds for each stream, so discovery takes less than a hundredth of the time. */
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
  #recent: { readonly census: Promise<Census>; untilMs: number } | undefined;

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
    const replica = driver.group(streamId);
    if (isResting(replica)) {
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
      leads: shortened(tally.leads.get(member.id) ?? { count: 0, first: [] }),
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
  #recentCensus(): Promise<Census> {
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

  async #census(namesMax: number): Promise<Census> {
    const { driver, nodes, clock, sweep } = this.#options;
    const { folder, node, disk } = driver.options;
    const meta = driver.core.group(metaGroup);
    const counts = { streams: 0, systemStreams: 0 };
    /** The streams in which a node may lag. */
    const stored: StoredStream[] = [];
    // The commit index is stored lazily, so a restart can take the catalogue back to an earlier state.
    const streamsUnknown = meta?.commitIsCurrent !== true;
    const members = nodes.members();
    const up = new Set(members.filter(mayBeUp).map(({ id }) => id));
    const tally = new Tally(namesMax, (id) => up.has(id), clock);
    if (meta && !isLed(meta) && !isBetweenLeaders(meta, clock.monotonicMs()))
      tally.leaderless(metaGroup, metaName, meta.log.voters);
    await this.#visitStreams((stream) => {
      counts[isSystemName(stream.creation.name) ? "systemStreams" : "streams"] += 1;
      if (!driver.dormancy.isAllowed || driver.core.group(stream.id) || sweep.lacks(stream)) stored.push(stream);
      const replica = driver.group(stream.id);
      const closed = replica?.state ? undefined : folder.log(stream.id);
      if (isResting(replica)) {
        const next = sweep.nextLeader(replica.voters, stream.nodes);
        // The voter on this disk may be the predecessor of a rebuilt or repaired replica.
        const isGone = next === node && !replica.voters.includes(replica.self);
        tally.addResting(stream, replica.voters, isGone ? undefined : next);
      } else if (closed?.corruption !== undefined) {
        // The log is an only copy, or the stream lacks the majority to rebuild it. No other node may report that.
        tally.addResting(stream, driver.votersOf(closed, replicaId(node, disk, closed.generation)));
      } else tally.add(stream, driver.core.group(stream.id));
    });
    const [lags, lacking] = await Promise.all([lagsOf(this.#led(stored), clock), this.underReplicated()]);
    const self = members.find(({ isSelf }) => isSelf);
    const { count, first } = tally.withoutLeader;
    return {
      tally,
      lags,
      ownLag: self && this.#ownLag(stored, self),
      ...counts,
      streamsUnknown,
      leaderless: { count, first: await this.#leaderless(first, askable(members)) },
      underReplicated: { count: lacking.length, first: lacking.slice(0, namesMax) },
    };
  }

  /** Names of the streams that this node leads, and that have fewer replicas than they should. */
  async underReplicated(): Promise<readonly string[]> {
    const { driver, clock, sweep } = this.#options;
    const voters = nodesOf(driver.core.group(metaGroup)?.log.voters ?? []).length;
    const awake: StoredStream[] = [];
    const lacking: string[] = [];
    await this.#visitStreams((stream) => {
      const replica = driver.group(stream.id);
      if (replica === undefined) return;
      if (!isResting(replica)) awake.push(stream);
      // The placement stands for the replication factor, which only loading the stream would tell.
      else if (replica.voters.length < Math.min(stream.nodes.length, voters)) {
        if (sweep.nextLeader(replica.voters, stream.nodes) === driver.options.node) lacking.push(stream.creation.name);
      }
    });
    return [...(await underReplicated(this.#held(awake), voters, clock)), ...lacking];
  }

  /** Skips the streams that are being deleted. */
  async #visitStreams(visit: (stream: StoredStream) => void): Promise<void> {
    const { streams, clock } = this.#options;
    let visited = 0;
    for (const stream of streams.catalogue.streams()) {
      if (!stream.isDeleting) visit(stream);
      if (++visited % sliceStreams === 0) await sleep(clock, 0);
    }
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
  #ownLag(stored: readonly StoredStream[], { role }: Member): ServerLag | undefined {
    const { driver, sweep, clock } = this.#options;
    const meta = driver.core.group(metaGroup);
    // The leader needs a few seconds to miss the voter on this node's earlier disk, which may have been its majority.
    if (role === "voter" && meta && !meta.log.voters.includes(meta.self)) {
      const isReplacing = nodesOf(meta.log.voters).includes(driver.options.node);
      if (isReplacing) return { stream: metaName, reason: "catching_up", streams: 1 };
    }
    if (driver.dormancy.isAllowed) {
      const behind = stored.filter((stream) => sweep.lacks(stream));
      return behind[0] && { stream: behind[0].creation.name, reason: "catching_up", streams: behind.length };
    }
    // A voter that has lost its disk may have had a stream's only copy. No node reports that stream until its log is loaded.
    const { node, folder } = driver.options;
    const isMissing = ({ id, nodes, createdMicros }: StoredStream) =>
      nodes.includes(node) &&
      folder.log(id)?.corruption === undefined &&
      !driver.core.group(id) &&
      createdMicros < clock.nowMicros() - newStreamMicros;
    const expected = role === "observer" ? stored : stored.filter(isMissing);
    return unstartedLag(expected.map(({ id, creation }) => ({ name: creation.name, group: driver.core.group(id) })));
  }

  /** When a node entered its current state. Undefined if the recorded time belongs to an earlier state. */
  #sinceMicros(node: NodeId, state: Member["state"]): number | undefined {
    const recorded = this.#states.get(node);
    return recorded?.state === state ? recorded.sinceMicros : undefined;
  }

  /** For each leaderless stream, finds the voters that came back with a different disk and so have lost their copy. */
  async #leaderless(streams: readonly LeaderlessGroup[], up: readonly NodeId[]): Promise<readonly LeaderlessStream[]> {
    const asked = up.filter((node) => streams.some(({ replicas }) => replicas.some((one) => nodeOf(one) === node)));
    const disks = new Map(
      await Promise.all(asked.map(async (node) => [node, await this.#options.askDiskOf(node)] as const)),
    );
    const { driver } = this.#options;
    const { node: self, disk } = driver.options;
    disks.set(self, `${self}/${disk}`);
    const isReplaced = (replica: ReplicaId) => (disks.get(nodeOf(replica)) ?? diskOf(replica)) !== diskOf(replica);
    return streams.map(({ id, name, replicas }) => {
      const copy = driver.group(id);
      return {
        name,
        voters: nodesOf(replicas),
        replaced: nodesOf(replicas.filter(isReplaced)),
        ...(id !== metaGroup && { placement: this.#options.streams.catalogue.nodesOf(id) }),
        ...(copy &&
          (copy.state || copy.isDormant || copy.log.corruption) && { last: copy.state?.log.last ?? copy.last }),
      };
    });
  }

  /** The groups that this node leads, or that other nodes fetch from it. */
  #led(stored: readonly StoredStream[]): LedGroup[] {
    const { driver } = this.#options;
    const led = (id: number, name: string, placement: readonly NodeId[]): LedGroup[] => {
      const group = driver.core.group(id);
      const replica = group && driver.group(id);
      // The followers of a group that is waking may not fetch yet. One that is behind reports that itself.
      const log = replica?.driver.dormancy.hasJustWoken(replica) ? undefined : replica?.log;
      const serves = group && (group.role.kind === "leader" || group.pendingFetches.size > 0);
      return log && serves ? [{ name, group, log, placement }] : [];
    };
    return [
      ...led(metaGroup, metaName, []),
      ...stored.flatMap(({ id, creation, nodes }) => led(id, creation.name, nodes)),
    ];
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

interface LeaderlessGroup {
  readonly id: number;
  readonly name: string;
  readonly replicas: readonly ReplicaId[];
}

/** Counts the streams that each node leads and holds, and those without a leader. Keeps the first `namesMax` names. */
export class Tally {
  readonly leads = new Map<NodeId, { count: number; first: string[] }>();
  readonly holds = new Map<NodeId, number>();
  readonly withoutLeader: { count: number; first: LeaderlessGroup[] } = { count: 0, first: [] };
  readonly #namesMax: number;
  readonly #isUp: (node: NodeId) => boolean;
  readonly #clock: Pick<Clock, "monotonicMs">;
  /** Dormant replicas share their sets of voters. */
  readonly #nodesOf = new Map<readonly ReplicaId[], readonly NodeId[]>();

  constructor(namesMax: number, isUp: (node: NodeId) => boolean, clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
    this.#namesMax = namesMax;
    this.#isUp = isUp;
  }

  /** @param g The local replica. If there is none, this node doesn't know the stream's leader. */
  add({ id, creation: { name }, nodes }: StoredStream, g: Group | undefined): void {
    this.#addHolders(nodes, g?.log.voters ?? []);
    if (g === undefined) {
      // Normally the nodes that hold the stream report whether it has a leader. If all of them are down, this node must
      // report the stream as leaderless.
      const isDown = nodes.length > 0 && !nodes.some(this.#isUp);
      if (isDown)
        this.leaderless(
          id,
          name,
          nodes.map((node) => replicaId(node, "", 0)),
        );
      return;
    }
    const leader = likelyLeaderOf(g);
    if (lacksLeader(g) && !isBetweenLeaders(g, this.#clock.monotonicMs())) this.leaderless(id, name, g.log.voters);
    if (leader !== undefined) this.#addLeader(name, leader);
  }

  /** Adds a stream that needs no leader now. @param standIn Undefined if the stream could not elect one. */
  addResting({ id, creation: { name }, nodes }: StoredStream, voters: readonly ReplicaId[], standIn?: NodeId): void {
    this.#addHolders(nodes, voters);
    if (standIn === undefined) this.leaderless(id, name, voters);
    else this.#addLeader(name, standIn);
  }

  /**
   * The placement changes before the voters do. A node that was dropped from the placement still counts as a holder until
   * it loses its vote.
   */
  #addHolders(placement: readonly NodeId[], voters: readonly ReplicaId[]): void {
    const voting = this.#nodesOf.get(voters) ?? nodesOf(voters);
    this.#nodesOf.set(voters, voting);
    for (const node of placement) this.holds.set(node, (this.holds.get(node) ?? 0) + 1);
    for (const node of voting) if (!placement.includes(node)) this.holds.set(node, (this.holds.get(node) ?? 0) + 1);
  }

  #addLeader(name: string, leader: NodeId): void {
    const leads = this.leads.get(leader) ?? { count: 0, first: [] };
    leads.count += 1;
    if (leads.first.length < this.#namesMax) leads.first.push(name);
    this.leads.set(leader, leads);
  }

  leaderless(id: number, name: string, replicas: readonly ReplicaId[]): void {
    this.withoutLeader.count += 1;
    if (this.withoutLeader.first.length >= this.#namesMax) return;
    this.withoutLeader.first.push({ id, name, replicas });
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
