/**
 * What makes a node one of a cluster, put together: the peer port, membership, replication, and what brings its groups towards
 * what the catalogue says. A node that finds nobody and waits for nobody is a cluster of one.
 * Elsewhere: streams and the api port (`node.ts`).
 * @module
 */

import type { Transport } from "@connectrpc/connect";
import type { Logger } from "pino";
import type { Registry } from "prom-client";
import { present } from "../base/assert.ts";
import { sameBytes } from "../base/bytes.ts";
import { newClusterId } from "../base/cluster-id.ts";
import type { ClusterOptions } from "../base/cluster-options.ts";
import { isRefused, neverLeft } from "../base/http2-errors.ts";
import type { Limits } from "../base/limits.ts";
import type { ReplicationTraces } from "../base/trace.ts";
import { machineAddresses } from "../host/addresses.ts";
import { systemClock, type Timer } from "../host/clock.ts";
import { systemHash } from "../host/hash.ts";
import { lookupToConnect, resolveHost } from "../host/name-lookup.ts";
import { nodeDisk } from "../host/node-disk.ts";
import { systemRandom } from "../host/random.ts";
import type { TlsFiles } from "../host/tls-files.ts";
import type { Exchange } from "../http/exchange.ts";
import { Http2Client, type SecuredConnection } from "../http/http2-client.ts";
import { loadId } from "../log/folder-id.ts";
import type { DataFolder } from "../log/types.ts";
import { advertisedAddress } from "../membership/advertised.ts";
import { birthOf, clusterOf, makeMeta } from "../membership/first-catalogue.ts";
import { type Membership, openMembership } from "../membership/membership.ts";
import { Strangers } from "../membership/strangers.ts";
import type { JoinAnswer } from "../membership/types.ts";
import { place } from "../placement/place.ts";
import { Reconciler } from "../placement/reconciler.ts";
import { diskOf, lanSettings, type NodeId, nodeOf, type ReplicaId, replicaId } from "../raft/types.ts";
import { ClusterReplicas } from "../replica/cluster-replicas.ts";
import { hexOf } from "../replica/core-batch.ts";
import { RaftDriver } from "../replica/raft-driver.ts";
import { sharedLimits } from "../replica/replica.ts";
import { isDamaged, NotLeaderError } from "../replica/replica-errors.ts";
import type { ClusterView, ServerHealth } from "../server/api/cluster-view.ts";
import type { Caller } from "../server/auth/caller.ts";
import { clusterAt } from "../server/forward/cluster-changes.ts";
import { ClusterStreams } from "../server/forward/cluster-streams.ts";
import type { LedAudit } from "../server/peer/audit.ts";
import { askCopies, askDisk, type NodeCopies } from "../server/peer/copies.ts";
import { Forward } from "../server/peer/forward.ts";
import { askHealth, askWhetherReads as askWhetherReadsAt } from "../server/peer/health.ts";
import { askLatestCallers } from "../server/peer/latest-callers.ts";
import { MemberNetwork } from "../server/peer/member-network.ts";
import { checkPeerServer, type ExpectedServer, whyNotOwn } from "../server/peer/peer-certificate.ts";
import { PeerNetwork } from "../server/peer/peer-network.ts";
import { blockedCallsMaxMs, createPeerPort, type PeerPort, type PeerPortOptions } from "../server/peer/peer-port.ts";
import { Transports } from "../server/peer/transports.ts";
import { auditName } from "../stream/audit-settings.ts";
import { metaGroup } from "../stream/meta-log.ts";
import type { LocalStreams } from "../stream/streams.ts";
import type { Client } from "../stream/types.ts";
import type { CatalogueNeed } from "../wire/catalogue.ts";
import type { KnownNode } from "./cluster-view.ts";
import { leaderOf } from "./group-facts.ts";
import { LeadershipDrain, transfersAtOnce } from "./leadership-drain.ts";
import { beginAnew, checkSameCluster, needsRenewal, renewMeta } from "./meta-renewal.ts";
import { canLead } from "./peer-healths.ts";
import { Readiness } from "./readiness.ts";
import { Telling } from "./telling.ts";
import { tellEvents } from "./told-events.ts";

/** Options for a node's part in a cluster. */
export interface ClusterNodeOptions {
  readonly cluster: ClusterOptions;
  /** Absolute path of the data folder. */
  readonly dataFolder: string;
  readonly version: string;
  /** Where the api port listens. */
  readonly api: { readonly scheme: "http" | "https"; readonly host: string; readonly port: number };
  /** Certificates for the peer port. Left out: nodes connect without TLS. */
  readonly tls?: { readonly files: TlsFiles; readonly isRequired: boolean } | undefined;
  /** Whether the access policy blocks a certificate, by its serial number. */
  readonly isBlocked: (serialNumber: string) => boolean;
  /** The latest callers with these names that a token has identified here. */
  readonly latestCallers: (subjects: readonly string[]) => readonly Caller[];
  readonly logger: Logger;
  /** Left out: tracing is off. */
  readonly traces?: ReplicationTraces | undefined;
  /** Where the metrics of the cluster are registered. */
  readonly registry: Registry;
  /** Serves a client's call that another node passed on. */
  readonly passedOn: (exchange: Exchange) => void;
  /** Records a request to the peer port that was rejected because of who sent it. */
  readonly denied: PeerPortOptions["denied"];
  readonly limits: Limits;
  readonly createOnAppend: boolean;
  /** What this node can do now. */
  readonly health: () => ServerHealth;
  /**
   * Told what a start waits for.
   * @param isOnCopy The node stays out of its cluster, because its data folder is a copy.
   */
  readonly progress: (text: string, isOnCopy?: boolean) => void;
  /** Told of a fault of ours: the node is to end. */
  readonly broken: (error: unknown) => void;
}

/** Times of the connections to other nodes, milliseconds. */
const connectionOptions = { clock: systemClock, connectMaxMs: 2_000, pingIntervalMs: 2_000, lookup: lookupToConnect };
/** How often it is looked what a node waits for that takes no part yet, milliseconds. */
const tellIntervalMs = 500;
/** How long a node that was of the cluster before waits for a leader until it serves without one, milliseconds. */
const leaderWaitMs = 10_000;

export class ClusterNode {
  readonly #options: ClusterNodeOptions;
  readonly #port: PeerPort;
  #peerAddress = "";
  /** Its id, once its data folder is open. */
  #node: NodeId | undefined;
  readonly #strangers: Strangers;
  /** Open connections to other nodes, if they use TLS. */
  readonly #toOthers = new Set<SecuredConnection>();
  readonly #transports: Transports;
  readonly #net: MemberNetwork;
  #isClosed = false;
  #membership: Membership | undefined;
  #network: PeerNetwork | undefined;
  #parts: { driver: RaftDriver; logs: ClusterReplicas; isOld: boolean; clusterId: string } | undefined;
  #streams: LocalStreams | undefined;
  #reconciler: Reconciler | undefined;
  #readiness: Readiness | undefined;
  #drain: LeadershipDrain | undefined;
  #forward: Forward | undefined;
  #routed: ClusterStreams | undefined;
  readonly #telling: Telling;
  #view: ClusterView | undefined;
  /** Why this process must end: its data folder is not its own. */
  #failure: Error | undefined;

  private constructor(options: ClusterNodeOptions) {
    const { logger } = options;
    this.#options = options;
    this.#strangers = new Strangers(logger, systemClock);
    this.#telling = new Telling({ registry: options.registry, clock: systemClock, beatMs: lanSettings.heartbeatMs });
    // While TLS is optional, the next server at an address may have no certificate.
    const isSecured = options.tls?.isRequired === true;
    this.#transports = new Transports((url, reached) => this.#connect(url, isSecured ? { reached } : {}));
    this.#net = new MemberNetwork(this.#transports);
    this.#port = createPeerPort({
      ...{ strangers: this.#strangers, clock: systemClock, logger, tls: options.tls },
      isBlocked: options.isBlocked,
      latestCallers: options.latestCallers,
      members: () => this.#membership,
      sessions: () => this.#network?.sessions,
      health: () => (this.#node === undefined ? undefined : { node: this.#node, health: options.health() }),
      copies: (clusterId, nodes) => (clusterId === this.#parts?.clusterId ? this.#copies(nodes) : undefined),
      audit: (clusterId) => (clusterId === this.#parts?.clusterId ? this.#ledAudit() : undefined),
      tokens: (clusterId) => (clusterId === this.#parts?.clusterId ? this.#view : undefined),
      passedOn: options.passedOn,
      denied: options.denied,
    });
  }

  /**
   * @param url `http://HOST:PORT` of a peer port.
   * @param expected The node that has it, if that is known.
   */
  #connect(url: string, expected: Omit<ExpectedServer, "isBlocked">): Http2Client {
    const { tls, isBlocked } = this.#options;
    if (tls === undefined) return new Http2Client(url, connectionOptions);
    return new Http2Client(url.replace(/^http:/, "https:"), {
      ...connectionOptions,
      tls: {
        ...tls,
        checkServer: (host, certificate) => checkPeerServer(host, certificate, { isBlocked, ...expected }),
        connections: this.#toOthers,
      },
    });
  }

  /** Opens the peer port: it says that the node is not ready. @throws {ListenError} */
  static async listen(options: ClusterNodeOptions): Promise<ClusterNode> {
    const node = new ClusterNode(options);
    const { peerListen, advertisePeer } = options.cluster;
    const { port } = await node.#port.listen(peerListen);
    node.#peerAddress = advertisePeer ?? advertisedAddress(peerListen.host, port, machineAddresses());
    options.logger.info({ peerAddress: node.#peerAddress }, `Other nodes reach this one at ${node.#peerAddress}`);
    return node;
  }

  /**
   * Finds or begins the cluster that the node is of, and takes part in it: resolves when its logs may be opened.
   * @throws {Error} It can't.
   */
  async join(folder: DataFolder): Promise<ClusterReplicas> {
    const { cluster, logger, progress, tls } = this.#options;
    tls?.files.checkEach((cert) => whyNotOwn(cert, folder.nodeId));
    this.#node = folder.nodeId;
    const isDamagedHere = await needsRenewal(folder);
    const known = await clusterOf(folder).catch((error: unknown) => {
      // Then it is of the cluster that has its voters: another node of that one tells which it is.
      if (isDamagedHere && isDamaged(error)) return undefined;
      throw error;
    });
    const isLost = isDamagedHere && known === undefined;
    if (isDamagedHere) this.#tellOfRenewal(folder);
    const self = replicaId(folder.nodeId, hexOf(folder.diskId), 0);
    let clusterId = known?.clusterId;
    let birth = known?.birth;
    const begins = known === undefined && !isLost && cluster.seeds.length === 0 && (cluster.bootstrapExpect ?? 1) === 1;
    if (begins) {
      clusterId = newClusterId(systemClock.nowMicros(), systemRandom.bytes(16));
      birth = birthOf(clusterId, [self]);
      await makeMeta(folder, birth);
      logger.info({ clusterId }, `Began the cluster ${clusterId}`);
    }
    let voters: readonly ReplicaId[] = [self];
    // A node that has lost its cluster must not begin a new one.
    const { bootstrapExpect: _, ...joining } = cluster;
    const membership = await this.#openMembership(folder, clusterId, isLost ? joining : cluster, () => {
      const latest = this.#parts?.driver.core.group(metaGroup)?.log.voters ?? voters;
      return birth && clusterId !== undefined ? { birth, voters: latest } : undefined;
    });
    this.#membership = membership;
    void membership.staysOut.then(() => this.#port.close());
    if (clusterId !== undefined) await this.#waited(membership.letIn, membership);
    else {
      const found = await this.#waited(membership.found, membership);
      birth = found.kind === "made" ? birthOf(found.clusterId, found.replicas) : found.birth;
      voters = found.kind === "made" ? found.replicas : found.voters;
      if (isLost) {
        const { note } = present(folder.log(metaGroup), "what is damaged is there");
        checkSameCluster(note, { clusterId: found.clusterId, voters });
        await beginAnew(folder, birth);
      } else await makeMeta(folder, birth);
      clusterId = found.clusterId;
      logger.info(
        { clusterId, voters },
        found.kind === "made" ? `Began the cluster ${clusterId}` : `Joined the cluster ${clusterId}`,
      );
      if (voters.some((voter) => nodeOf(voter) === folder.nodeId && voter !== self)) {
        logger.warn(
          { voters },
          `Node ${folder.nodeId} was a voter of this cluster with another disk. With this empty one it is a new replica, ` +
            "and becomes a voter when it has caught up",
        );
      }
    }
    if (isDamagedHere && !isLost) {
      progress("the list of streams is corrupt here: waiting for another node that has it");
      const isStopped = () => this.#isClosed;
      await renewMeta({ folder, clusterId, membership, net: this.#net, clock: systemClock, isStopped });
    }
    // One that was renewed knows no stream until it has heard of a leader.
    const isOld = !isDamagedHere && (known !== undefined || begins);
    return this.#replicate(folder, { clusterId, isOld }, membership);
  }

  #tellOfRenewal(folder: DataFolder): void {
    const damage = folder.log(metaGroup)?.corruption;
    const what = `The list of streams is corrupt on this node: ${damage}. It is copied again from another node`;
    this.#options.logger.error({ damage }, what);
    this.#telling.watch.renewed += 1;
  }

  /** Resolves with what is waited for, and says meanwhile what that is. */
  async #waited<T>(what: Promise<T>, membership: Membership): Promise<T> {
    const { progress } = this.#options;
    let timer: Timer | undefined;
    const failed = new Promise<never>((_, reject) => {
      const tell = () => {
        if (this.#failure) reject(this.#failure);
        progress(membership.waitsFor ?? "looking for other nodes", membership.isCopy);
        timer = systemClock.after(tellIntervalMs, tell);
      };
      tell();
    });
    try {
      return await Promise.race([what, failed]);
    } finally {
      timer?.cancel();
    }
  }

  /**
   * From now on the node's groups are brought towards what the catalogue says. Resolves when it has heard of a leader of the
   * catalogue: what others created is known then. One that was of the cluster before serves reads, if it takes too long.
   */
  async serve(streams: LocalStreams): Promise<ClusterStreams> {
    const { cluster, logger, limits, createOnAppend } = this.#options;
    const { parts, membership } = this.#taken();
    const { driver } = parts;
    this.#streams = streams;
    const forward = new Forward({
      ...{ clusterId: parts.clusterId, node: driver.options.node, addressOf: (node) => membership.addressOf(node) },
      apiUrlOf: (node) => membership.members().find(({ id }) => id === node)?.apiUrl ?? "",
      connect: (url, node) => this.#connect(url, { node }),
      ...{ clock: systemClock, answerMaxMs: limits.forwardMaxMs },
      neverLeft,
    });
    this.#forward = forward;
    this.#reconciler = new Reconciler({
      ...{ driver: parts.driver, streams, membership, clock: systemClock, logger },
      ...{ votersWanted: cluster.votersWanted, isObserver: cluster.role === "observer" },
      hasSeeds: cluster.seeds.length > 0,
      settingsOf: async ({ creation, id }, matters) =>
        await present(this.#routed, "a node that is ready has streams").settingsOf(creation.name, id, matters),
      canLead: (node) => this.#canLead(node),
      replaced: () => {
        this.#telling.watch.replaced += 1;
      },
    });
    const sinceMs = systemClock.monotonicMs();
    this.#options.progress("waiting for a leader of the cluster");
    while (!this.#knowsCatalogue()) {
      if (parts.isOld && systemClock.monotonicMs() > sinceMs + leaderWaitMs) {
        logger.error(
          "No leader of the cluster was found. Streams can be neither read nor written until there is one. " +
            "A majority of the voters must be up and reach each other",
        );
        break;
      }
      await new Promise<void>((resolve) => systemClock.after(20, resolve));
      if (this.#failure) throw this.#failure;
    }
    await streams.caughtUp();
    this.#readiness = new Readiness({
      ...{ node: driver.options.node, meta: () => driver.core.group(metaGroup), clock: systemClock },
      ...{ group: (id) => driver.core.group(id), streams: () => streams.stored() },
      isUp: (node) => membership.members().some(({ id, state }) => id === node && state === "alive"),
      // Appends wait for a new leader for as long.
      leaderlessMaxMs: limits.leaderMaxWaitMs,
      catchUpMaxBatches: driver.options.settings.catchUpMaxBatches,
    });
    this.#routed = new ClusterStreams({
      ...{ local: streams, peers: forward, clock: systemClock, limits, createOnAppend },
      holders: (group) => this.#holders(group),
      isAlive: (node) => membership.isAlive(node),
      onMembers: (listener) => membership.onChange(listener),
    });
    return this.#routed;
  }

  /** Why clients should go elsewhere, and a rolling restart wait, though the node serves; undefined: it is ready. */
  get notReadyFor(): string | undefined {
    return this.#readiness?.reason;
  }

  /** Resolves when the node is ready for the first time; once it serves. */
  get ready(): Promise<void> {
    return present(this.#readiness, "a node that serves knows whether it is ready").ready;
  }

  /** A stream in words, for the log. */
  #shown(id: number): string {
    if (id === metaGroup) return "the catalogue";
    for (const stored of this.#streams?.stored() ?? []) {
      if (stored.id === id) return `stream ${JSON.stringify(stored.creation.name)} (id ${id})`;
    }
    return `the stream with id ${id}`;
  }

  /** The cluster as this node knows it; once it serves. */
  view(): ClusterView {
    const { parts, membership } = this.#taken();
    const { driver, clusterId } = parts;
    const streams = present(this.#streams, "a node has streams once it serves");
    const { votersWanted } = this.#options.cluster;
    const forward = present(this.#forward, "a node that serves forwards requests");
    const at = (node: NodeId) => clusterAt(forward, node);
    const leadersChosen = () => this.#reconciler?.leadersChosen();
    /** Asks another node at its peer port. Undefined if its address isn't known. */
    const ask = async <T>(node: NodeId, question: (transport: Transport) => Promise<T>) => {
      const address = membership.members().find(({ id }) => id === node)?.peerAddress;
      return address === undefined ? undefined : await question(this.#transports.to(address, node));
    };
    const askHealthOf = (node: NodeId) => ask(node, (transport) => askHealth(transport, node));
    const copiesOf = async (node: NodeId, nodes: readonly NodeId[]) =>
      node === driver.options.node
        ? this.#copies(nodes)
        : await ask(node, (transport) => askCopies(transport, clusterId, node, nodes));
    const askDiskOf = (node: NodeId) => ask(node, (transport) => askDisk(transport, clusterId, node));
    const askWhetherReads = (node: NodeId, need: CatalogueNeed) =>
      ask(node, (transport) => askWhetherReadsAt(transport, node, need));
    const caughtUp = (client: Client, what: string) =>
      present(this.#routed, "a node that serves has streams").caughtUp(client, "", what);
    const { health } = this.#options;
    const told = {
      clusterId,
      driver,
      streams,
      nodes: membership,
      votersWanted,
      health,
      askHealthOf,
      copiesOf,
      askDiskOf,
      askWhetherReads,
      caughtUp,
      blockedSerialNumberOf: (node: NodeId) => this.#port.blockedSerialNumberOf(node),
      leadersChosen,
      at,
    };
    this.#view = this.#telling.begin(told);
    return this.#view;
  }

  /** Whether an operator declared a disk lost, `NODE/DISK`. */
  #isLost(disk: string): boolean {
    return this.#streams?.chosenVoters.lostDisks.includes(disk) ?? false;
  }

  /** The audit's stream, for other nodes. Undefined until this one has opened its streams. */
  #ledAudit(): LedAudit | undefined {
    const streams = this.#streams;
    return (
      streams && {
        create: () => streams.audit(),
        createCursors: () => streams.cursors(),
        append: async (payload, producer) => await streams.get(auditName).append(payload, { producer, bySystem: true }),
      }
    );
  }

  /** The copies here of streams with a voter on one of these nodes. */
  #copies(nodes: readonly NodeId[]): NodeCopies {
    const { driver } = this.#taken().parts;
    const copies = [...(this.#streams?.stored() ?? [])].flatMap(({ id }) => {
      const g = driver.core.group(id);
      const log = driver.group(id)?.log;
      if (!g || !log || !g.log.voters.some((voter) => nodes.includes(nodeOf(voter)))) return [];
      const { term, end: endIndex } = g.log.last;
      const { offset: endOffset } = log.durableEnd;
      // A replica without a vote may follow another one that has no leader.
      const hasLeader = g.log.voters.includes(g.self) && leaderOf(g) !== undefined;
      return [{ group: id, replica: g.self, voters: g.log.voters, term, endIndex, endOffset, isLed: hasLeader }];
    });
    return { disk: `${driver.options.node}/${driver.options.disk}`, copies };
  }

  /** Nodes that have a group, the one to ask first in front: those that are up. */
  #holders(group: number): readonly NodeId[] {
    const named = this.#streams?.nodesOf(group) ?? [];
    const voters = (this.#parts?.driver.core.group(group)?.log.voters ?? []).map(nodeOf);
    const members = this.#membership?.members() ?? [];
    // Streams that a standalone node created stay on it until they are placed.
    const unplaced = named.length > 0 ? [] : members.filter(({ isSelf }) => !isSelf).map(({ id }) => id);
    const all = [...new Set([...named, ...voters, ...unplaced])].filter((node) => node !== "");
    const up = new Set(members.filter(({ state }) => state === "alive").map(({ id }) => id));
    return [...all.filter((node) => up.has(node)), ...all.filter((node) => !up.has(node))];
  }

  /** Whether it has heard from a leader which streams there are. */
  #knowsCatalogue(): boolean {
    return this.#parts?.driver.core.group(metaGroup)?.commitIsCurrent === true;
  }

  /** Where clients find another node that is up, of the same region where there is one; empty: none is known. */
  get elsewhere(): string {
    const members = this.#membership?.members() ?? [];
    const others = members.filter(({ isSelf, state, apiUrl }) => !isSelf && state === "alive" && apiUrl !== "");
    const near = others.filter(({ region }) => region === this.#options.cluster.region);
    const choice = near.length > 0 ? near : others;
    return choice[Math.floor(fraction() * choice.length)]?.apiUrl ?? "";
  }

  /** The latest callers with these names that a token has identified at other nodes. Never rejects. */
  async latestCallers(subjects: readonly string[]): Promise<readonly Caller[]> {
    const isAsked = ({ isSelf, state }: KnownNode) => !isSelf && (state === "alive" || state === "suspect");
    const others = (this.#membership?.members() ?? []).filter(isAsked);
    const ask = ({ id, peerAddress }: KnownNode) => askLatestCallers(this.#transports.to(peerAddress, id), subjects);
    return (await Promise.all(others.map(ask))).flat();
  }

  /** The access policy has changed: ends connections with nodes that it blocks, in both directions. */
  endBlocked(): void {
    this.#port.endBlocked();
    const { isBlocked } = this.#options;
    for (const { certificate, close } of [...this.#toOthers]) {
      if (checkPeerServer("", certificate, { isBlocked }) !== undefined) close(blockedCallsMaxMs);
    }
  }

  /** From now on, hands over whatever it leads. Everything else goes on. */
  drainLeadership(): void {
    const { driver } = this.#taken().parts;
    this.#drain ??= new LeadershipDrain({
      led: () => this.#led().flatMap((group) => driver.group(group) ?? []),
      canLead: (node) => this.#canLead(node),
      clock: systemClock,
    });
  }

  async #canLead(node: NodeId): Promise<boolean> {
    const address = this.#membership?.members().find(({ id }) => id === node)?.peerAddress;
    return address === undefined || canLead(await askHealth(this.#transports.to(address, node), node));
  }

  /** Hands over what it leads, as far as that can be done in so many milliseconds. */
  async handOver(graceMs: number): Promise<void> {
    this.#drain?.stop();
    this.#reconciler?.stop();
    const { driver, logs } = this.#parts ?? {};
    if (!driver || !logs) return;
    const endMs = systemClock.monotonicMs() + graceMs;
    for (let led = this.#led(); led.length > 0 && systemClock.monotonicMs() < endMs; led = this.#led()) {
      await Promise.race([
        Promise.allSettled(led.slice(0, transfersAtOnce).map((group) => driver.group(group)?.transfer())),
        new Promise<void>((resolve) => systemClock.after(Math.max(endMs - systemClock.monotonicMs(), 1), resolve)),
      ]);
      await new Promise<void>((resolve) => systemClock.after(20, resolve));
    }
  }

  /** Ends all requests that wait for a leader, a majority or another node: their outcome is unknown. */
  giveUp(): void {
    this.#routed?.giveUp();
    this.#parts?.driver.stop();
    this.#forward?.close();
  }

  /**
   * Tells the other nodes that this one leaves, so that they don't take it for dead, and closes its connections.
   * @param maxMs Connections of nodes that don't answer are cut off after this.
   */
  async close(maxMs: number): Promise<void> {
    const endMs = systemClock.monotonicMs() + maxMs;
    this.#isClosed = true;
    this.#reconciler?.stop();
    this.#readiness?.stop();
    this.#telling.stop();
    const late = new Promise<void>((resolve) => systemClock.after(maxMs, resolve));
    await Promise.race([this.#membership?.leave(), late]);
    this.#membership?.stop();
    this.#parts?.driver.stop();
    this.#network?.close();
    this.#forward?.close();
    this.#transports.close();
    await this.#port.close(Math.max(endMs - systemClock.monotonicMs(), 0));
  }

  /** Groups that are led here and have another voter. */
  #led(): number[] {
    const { parts } = this.#taken();
    const led: number[] = [];
    for (const replica of parts.logs.replicas()) {
      const g = parts.driver.core.group(replica.group);
      if (g?.role.kind === "leader" && g.log.voters.length > 1) led.push(replica.group);
    }
    return led;
  }

  #taken() {
    const parts = this.#parts;
    const membership = this.#membership;
    if (!parts || !membership) throw new Error("a node serves once it is of a cluster");
    return { parts, membership };
  }

  #openMembership(
    folder: DataFolder,
    clusterId: string | undefined,
    cluster: ClusterOptions,
    birth: () => JoinAnswer | undefined,
  ): Promise<Membership> {
    const { version, api, logger, dataFolder } = this.#options;
    const apiUrl =
      cluster.advertiseApi ?? `${api.scheme}://${advertisedAddress(api.host, api.port, machineAddresses())}`;
    return openMembership({
      ...{ nodeId: folder.nodeId, diskId: hexOf(folder.diskId), options: cluster, version, folder: dataFolder, logger },
      ...(clusterId === undefined ? {} : { clusterId }),
      ...{ peerAddress: this.#peerAddress, apiUrl, birth, strangers: this.#strangers, clock: systemClock },
      isLost: (node, disk) => this.#isLost(`${node}/${disk}`),
      hasFolder: () => isAtPath(folder, dataFolder),
      mustEnd: (why) => {
        this.#parts?.driver.stop();
        this.#failure = why;
        this.#options.broken(why);
      },
      net: this.#net,
      ...{ resolve: resolveHost, random: systemRandom, disk: nodeDisk(), hash: systemHash },
    });
  }

  #replicate(
    folder: DataFolder,
    { clusterId, isOld }: { clusterId: string; isOld: boolean },
    membership: Membership,
  ): ClusterReplicas {
    const { cluster, logger, broken, traces } = this.#options;
    const network = new PeerNetwork(
      {
        ...{ clusterId, node: folder.nodeId, hash: systemHash },
        addressOf: (node) => membership.addressOf(node),
        connect: (url, node) => this.#connect(url, { node }),
        isRefused,
        traces,
        isLost: (replica) => this.#isLost(diskOf(replica)),
        endLog: (group) => this.#parts?.logs.replica(group)?.end() ?? Promise.reject(new NotLeaderError(group, null)),
        strange: (node, error) => {
          const sender = node === "" ? "another node" : `node ${JSON.stringify(node)}`;
          const why = error instanceof Error ? error.message : String(error);
          this.#strangers.met(sender, `Invalid message from ${sender}: ${why}`);
        },
      },
      () => driver,
    );
    const driver: RaftDriver = new RaftDriver({
      ...{ node: folder.nodeId, disk: hexOf(folder.diskId), incarnation: folder.incarnation, folder, net: network },
      ...{ clock: systemClock, hash: systemHash, random: fraction, settings: lanSettings, broken },
      traces,
      stepped: (input, effects) => {
        this.#telling.watch.stepped(input, effects);
        tellEvents(effects, logger, (id) => this.#shown(id));
      },
    });
    const logs = new ClusterReplicas({
      ...{ driver, folder, isObserver: cluster.role === "observer", shared: sharedLimits(this.#options.limits) },
      place: ({ replicationFactor }) => this.#placeNew(replicationFactor, driver, membership),
      endLog: (group, replica) =>
        this.#routed?.endLog(group, replica) ?? Promise.reject(new NotLeaderError(group, null)),
      rebuilt: (group) => {
        this.#telling.watch.renewed += 1;
        logger.warn(
          { streamId: group },
          `The log of ${this.#shown(group)} is corrupt on this node: it is copied again from another node`,
        );
      },
      repairFailed: (group, { offset, why, isElsewhere }) => {
        const what = `The log of ${this.#shown(group)} is corrupt from offset ${offset} on, and batches of other nodes can't repair it`;
        logger.warn({ streamId: group, offset, why, isElsewhere }, `${what}: ${why}`);
      },
      left: ({ id, creation }) => {
        this.#telling.watch.left += 1;
        logger.info(
          { streamId: id },
          `The stream "${creation.name}" was moved to other nodes: the copy on this node was removed`,
        );
      },
    });
    this.#network = network;
    this.#parts = { driver, logs, isOld, clusterId };
    return logs;
  }

  #placeNew(factor: number, driver: RaftDriver, membership: Membership): readonly NodeId[] {
    const meta = driver.core.group(metaGroup);
    const members = membership.members();
    const up = new Set(members.filter(({ state }) => state === "alive").map(({ id }) => id));
    const load = new Map<NodeId, { replicas: number; leaders: number }>();
    for (const { nodes } of this.#streams?.stored() ?? []) {
      for (const [at, node] of nodes.entries()) {
        const { replicas, leaders } = load.get(node) ?? { replicas: 0, leaders: 0 };
        load.set(node, { replicas: replicas + 1, leaders: leaders + (at === 0 ? 1 : 0) });
      }
    }
    return place({
      ...{ factor, load, voters: [...new Set((meta?.log.voters ?? []).map(nodeOf))] },
      ...{ regions: new Map(members.map(({ id, region }) => [id, region])), alive: (node) => up.has(node) },
    });
  }
}

/** Whether a data folder that is open is still at its path. */
async function isAtPath({ diskId }: DataFolder, path: string): Promise<boolean> {
  const found = await loadId(nodeDisk(), path, systemHash);
  return found !== undefined && sameBytes(found.diskId, diskId);
}

function fraction(): number {
  return new DataView(systemRandom.bytes(4).buffer).getUint32(0) / 2 ** 32;
}
