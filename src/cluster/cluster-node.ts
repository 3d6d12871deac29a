/**
 * Wires up the cluster side of a node: the peer port, membership, replication, the reconciler, status and metrics. A
 * node without seeds forms a cluster of one. `node.ts` wires up the streams and the API port.
 * @module
 */

import type { Transport } from "@connectrpc/connect";
import type { Logger } from "pino";
import type { Registry } from "prom-client";
import type { Caller } from "../access/caller.ts";
import { present } from "../base/assert.ts";
import { sameBytes } from "../base/bytes.ts";
import { newClusterId } from "../base/cluster-id.ts";
import type { ClusterOptions } from "../base/cluster-options.ts";
import type { Limits } from "../base/limits.ts";
import { type Member, mayBeUp } from "../base/member.ts";
import { roundTripMaxMs } from "../base/round-trip.ts";
import { sleep } from "../base/sleep.ts";
import { errorMessageOf } from "../base/thrown.ts";
import type { ReplicationTraces } from "../base/trace.ts";
import { machineAddresses } from "../host/addresses.ts";
import { systemClock, type Timer } from "../host/clock.ts";
import { systemHash } from "../host/hash.ts";
import { lookupToConnect, resolveHost } from "../host/name-lookup.ts";
import { nodeDisk } from "../host/node-disk.ts";
import { systemRandom } from "../host/random.ts";
import type { TlsFiles } from "../host/tls-files.ts";
import type { Exchange } from "../http/exchange.ts";
import { Http2Client } from "../http/http2-client.ts";
import { loadId } from "../log/folder-id.ts";
import type { DataFolder } from "../log/types.ts";
import { advertisedAddress } from "../membership/advertised-address.ts";
import { type Membership, openMembership } from "../membership/membership.ts";
import { clusterOf, createMeta, firstBatchOf, newMetaLog } from "../membership/meta-creation.ts";
import { ThrottledLog } from "../membership/throttled-log.ts";
import type { JoinResponse } from "../membership/types.ts";
import { loadsOf, type PlaceRequest, place } from "../placement/place.ts";
import { Reconciler } from "../placement/reconciler.ts";
import { diskOf, lanSettings, type NodeId, nodeOf, type ReplicaId, replicaId } from "../raft/types.ts";
import { ClusterReplicas } from "../replica/cluster-replicas.ts";
import { hexOf } from "../replica/core-batch.ts";
import { RaftDriver } from "../replica/raft-driver.ts";
import { sharedLimits } from "../replica/replica.ts";
import { isCorruption, NotLeaderError } from "../replica/replica-errors.ts";
import type { ReplicaGroup } from "../replica/replica-group.ts";
import { clusterAt } from "../server/forward/cluster-changes.ts";
import { ClusterStreams } from "../server/forward/cluster-streams.ts";
import type { ClusterView, ServerHealth } from "../server/forward/cluster-view.ts";
import { CertificateWatch } from "../server/peer/certificate-watch.ts";
import { askCopies, askDisk, type NodeCopies } from "../server/peer/copies.ts";
import { Forward } from "../server/peer/forward.ts";
import { askHealth, askWhetherReads } from "../server/peer/health.ts";
import { askLatestCallers } from "../server/peer/latest-callers.ts";
import { MemberNetwork } from "../server/peer/member-network.ts";
import { checkPeerServer, type ExpectedServer, whyNotOwn } from "../server/peer/peer-certificate.ts";
import { PeerNetwork } from "../server/peer/peer-network.ts";
import { createPeerPort, type PeerPort, type PeerPortOptions } from "../server/peer/peer-port.ts";
import { Transports } from "../server/peer/transports.ts";
import { type ClusterMetrics, registerClusterMetrics } from "../server/service/metrics/cluster-metrics.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import { metaGroup } from "../stream/meta-log.ts";
import { logRaftEvents } from "./event-log.ts";
import { foreignSeedsWords } from "./foreign-seeds.ts";
import { leaderOf } from "./group-status.ts";
import { LagLog } from "./lag-log.ts";
import { LeadershipDrain, transfersAtOnce } from "./leadership-drain.ts";
import { LocalView, withDeparted } from "./local-view.ts";
import { checkSameCluster, needsMetaRebuild, rebuildMeta } from "./meta-rebuild.ts";
import { metricsSource } from "./metrics-source.ts";
import { canLead, PeerHealthCache } from "./peer-health.ts";
import { Readiness } from "./readiness.ts";
import { ReplicationWatch } from "./replication-watch.ts";

export interface ClusterNodeOptions {
  readonly cluster: ClusterOptions;
  /** Absolute path of the data folder. */
  readonly dataFolder: string;
  readonly version: string;
  /** Where the API port listens. */
  readonly api: { readonly scheme: "http" | "https"; readonly host: string; readonly port: number };
  /** Certificates for the peer port. Without them, nodes connect without TLS. */
  readonly tls?: { readonly files: TlsFiles; readonly isRequired: boolean } | undefined;
  /** Whether the access policy blocks a certificate, by its serial number. */
  readonly isBlocked: (serialNumber: string) => boolean;
  /**
   * For each subject (a client's name), returns the identity from that client's token. If this node has seen several
   * tokens of the client, it uses the one that expires last.
   */
  readonly latestCallers: (subjects: readonly string[]) => readonly Caller[];
  readonly logger: Logger;
  /** Undefined if tracing is off. */
  readonly traces?: ReplicationTraces | undefined;
  /** Where the metrics of the cluster are registered. */
  readonly registry: Registry;
  /** Serves a client's request that another node has forwarded. */
  readonly serveForwarded: (exchange: Exchange) => void;
  /** Audits a request to the peer port that was denied because of its sender. */
  readonly denied: PeerPortOptions["denied"];
  readonly limits: Limits;
  readonly createOnAppend: boolean;
  /** This node's current health. */
  readonly health: () => ServerHealth;
  /**
   * Reports what the node is waiting for during startup.
   * @param isOnCopy True if the node stays out of the cluster because its data folder is a copy of another node's.
   */
  readonly progress: (text: string, isOnCopy?: boolean) => void;
  /** Called on a fatal error. The node must exit. */
  readonly broken: (error: unknown) => void;
}

/** Options for connections to other nodes. */
const connectionOptions = {
  clock: systemClock,
  connectMaxMs: roundTripMaxMs,
  pingIntervalMs: 2_000,
  lookup: lookupToConnect,
};
/** Interval at which a node that is not active yet reports what it is waiting for. */
const progressIntervalMs = 500;
/** A restarted node waits this long for a leader of `_meta`, then starts serving without one. */
const leaderWaitMs = 10_000;
/** A heartbeat counts as missed if it gets no response within this many heartbeat intervals. */
const missedAfterHeartbeats = 2;

/** The parts of a node that exist once it has joined its cluster. */
interface Joined {
  readonly clusterId: string;
  readonly membership: Membership;
  readonly network: PeerNetwork;
  readonly driver: RaftDriver;
  readonly logs: ClusterReplicas;
  /** Whether the node may start serving while the cluster has no leader. True if it has its own, intact catalogue. */
  readonly mayServeLeaderless: boolean;
}

export class ClusterNode {
  readonly #options: ClusterNodeOptions;
  readonly #port: PeerPort;
  #peerAddress = "";
  /** The node id, once the data folder is open. */
  #node: NodeId | undefined;
  readonly #throttledLog: ThrottledLog;
  /** Undefined without TLS. */
  readonly #certificates: CertificateWatch | undefined;
  readonly #transports: Transports;
  readonly #net: MemberNetwork;
  #isClosed = false;
  #membership: Membership | undefined;
  #joined: Joined | undefined;
  #streams: LocalStreams | undefined;
  #reconciler: Reconciler | undefined;
  #readiness: Readiness | undefined;
  #lagLog: LagLog | undefined;
  #drain: LeadershipDrain | undefined;
  #forward: Forward | undefined;
  #clusterStreams: ClusterStreams | undefined;
  readonly #watch: ReplicationWatch;
  #metrics: ClusterMetrics | undefined;
  #view: LocalView | undefined;
  /** Why this process must exit: its data folder is shared with another process, is a copy, or was declared lost. */
  #failure: Error | undefined;

  private constructor(options: ClusterNodeOptions) {
    const { logger, tls, isBlocked } = options;
    this.#options = options;
    this.#certificates = tls && new CertificateWatch({ files: tls.files, isBlocked, clock: systemClock });
    this.#throttledLog = new ThrottledLog(logger, systemClock);
    this.#watch = new ReplicationWatch({
      missedAfterMs: missedAfterHeartbeats * lanSettings.heartbeatMs,
      nowMs: () => systemClock.monotonicMs(),
      roundTrip: (node, ms) => this.#metrics?.roundTrip(node, ms),
    });
    // If TLS is required, remember which node the certificate at each address belongs to. If TLS is optional, don't:
    // the next server at the same address may have no certificate.
    const isSecured = options.tls?.isRequired === true;
    this.#transports = new Transports((url, reached) => this.#connect(url, isSecured ? { reached } : {}), systemClock);
    this.#net = new MemberNetwork(this.#transports);
    this.#port = createPeerPort({
      throttledLog: this.#throttledLog,
      clock: systemClock,
      logger,
      tls: tls && { ...tls, connections: this.#certificates?.connections },
      isBlocked: options.isBlocked,
      latestCallers: options.latestCallers,
      members: () => this.#membership,
      sessions: () => this.#joined?.network.sessions,
      health: () => (this.#node === undefined ? undefined : { node: this.#node, health: options.health() }),
      copies: (clusterId, nodes) => (clusterId === this.#joined?.clusterId ? this.#copies(nodes) : undefined),
      systemStreams: (clusterId) => (clusterId === this.#joined?.clusterId ? this.#streams : undefined),
      tokens: (clusterId) => (clusterId === this.#joined?.clusterId ? this.#view : undefined),
      serveForwarded: options.serveForwarded,
      denied: options.denied,
    });
  }

  /**
   * @param url `http://HOST:PORT` of a peer port.
   * @param expected The node that should answer, if known.
   */
  #connect(url: string, expected: Omit<ExpectedServer, "isBlocked">): Http2Client {
    const { tls, isBlocked } = this.#options;
    if (tls === undefined) return new Http2Client(url, connectionOptions);
    return new Http2Client(url.replace(/^http:/, "https:"), {
      ...connectionOptions,
      tls: {
        ...tls,
        checkServer: (host, certificate) => checkPeerServer(host, certificate, { isBlocked, ...expected }),
        connections: this.#certificates?.connections,
      },
    });
  }

  /** Opens the peer port, which responds with "not ready" until `join` is called. @throws {ListenError} */
  static async listen(options: ClusterNodeOptions): Promise<ClusterNode> {
    const node = new ClusterNode(options);
    const { peerListen, advertisePeer } = options.cluster;
    const { port } = await node.#port.listen(peerListen);
    node.#certificates?.start();
    node.#peerAddress = advertisePeer ?? advertisedAddress(peerListen.host, port, machineAddresses());
    options.logger.info({ peerAddress: node.#peerAddress }, `Other nodes reach this node at ${node.#peerAddress}`);
    return node;
  }

  /** Creates, joins or rejoins the cluster, and starts replication. Resolves when the node's logs may be opened. */
  async join(folder: DataFolder): Promise<ClusterReplicas> {
    const { cluster, logger, progress, tls } = this.#options;
    tls?.files.checkEach((cert) => whyNotOwn(cert, folder.nodeId));
    this.#node = folder.nodeId;
    const isMetaCorrupt = await needsMetaRebuild(folder);
    const known = await clusterOf(folder).catch((error: unknown) => {
      // The cluster id is unreadable. The node joins again, and `checkSameCluster` compares the voters stored in this
      // folder with those of the cluster that it finds.
      if (isMetaCorrupt && isCorruption(error)) return undefined;
      throw error;
    });
    const isIdUnreadable = isMetaCorrupt && known === undefined;
    if (isMetaCorrupt) this.#logMetaCorruption(folder);
    const self = replicaId(folder.nodeId, hexOf(folder.diskId), 0);
    let clusterId = known?.clusterId;
    let firstBatch = known?.firstBatch;
    const createsCluster =
      known === undefined && !isIdUnreadable && cluster.seeds.length === 0 && (cluster.bootstrapExpect ?? 1) === 1;
    if (createsCluster) {
      clusterId = newClusterId(systemClock.nowMicros(), systemRandom.bytes(16));
      firstBatch = firstBatchOf(clusterId, [self]);
      await createMeta(folder, firstBatch);
      logger.info({ clusterId }, `Bootstrapped the cluster ${clusterId}`);
    }
    let voters: readonly ReplicaId[] = [self];
    // A node that can't read its cluster id must not bootstrap a new cluster.
    const { bootstrapExpect: _, ...joining } = cluster;
    const membership = await this.#openMembership(folder, clusterId, isIdUnreadable ? joining : cluster, () => {
      const latest = this.#joined?.driver.core.group(metaGroup)?.log.voters ?? voters;
      return firstBatch && clusterId !== undefined ? { firstBatch, voters: latest } : undefined;
    });
    this.#membership = membership;
    void membership.staysOut.then(() => this.#port.close());
    if (clusterId !== undefined) await this.#waitFor(membership.becameActive, membership);
    else {
      const found = await this.#waitFor(membership.found, membership);
      firstBatch = found.kind === "bootstrapped" ? firstBatchOf(found.clusterId, found.replicas) : found.firstBatch;
      voters = found.kind === "bootstrapped" ? found.replicas : found.voters;
      if (isIdUnreadable) {
        const { note } = present(folder.log(metaGroup), "a corrupt log exists");
        checkSameCluster(note, { clusterId: found.clusterId, voters });
        await folder.rebuild(newMetaLog(firstBatch));
      } else await createMeta(folder, firstBatch);
      clusterId = found.clusterId;
      const verb = found.kind === "bootstrapped" ? "Bootstrapped" : "Joined";
      logger.info({ clusterId, voters }, `${verb} the cluster ${clusterId}`);
      if (voters.some((voter) => nodeOf(voter) === folder.nodeId && voter !== self)) {
        logger.warn(
          { voters },
          `Node ${folder.nodeId} was a voter of this cluster with another disk. It now has an empty disk, so it joins as a new replica ` +
            "and becomes a voter again when it has caught up",
        );
      }
    }
    if (isMetaCorrupt && !isIdUnreadable) {
      progress("the list of streams is corrupt on this node: waiting to copy it from another node");
      const isStopped = () => this.#isClosed;
      await rebuildMeta({ folder, clusterId, membership, net: this.#net, clock: systemClock, isStopped });
    }
    // A node whose catalogue was rebuilt must wait for a leader, because it knows no streams until it hears from one.
    const mayServeLeaderless = !isMetaCorrupt && (known !== undefined || createsCluster);
    return this.#replicate(folder, { clusterId, membership, mayServeLeaderless });
  }

  #logMetaCorruption(folder: DataFolder): void {
    const damage = folder.log(metaGroup)?.corruption;
    const what = `The list of streams is corrupt on this node: ${damage}. Copying it again from another node`;
    this.#options.logger.error({ damage }, what);
    this.#watch.renewed += 1;
  }

  /** Waits for a promise, and reports the progress of membership meanwhile. */
  async #waitFor<T>(what: Promise<T>, membership: Membership): Promise<T> {
    const { progress } = this.#options;
    let timer: Timer | undefined;
    const failed = new Promise<never>((_, reject) => {
      const report = () => {
        if (this.#failure) reject(this.#failure);
        progress(membership.waitsFor ?? "looking for other nodes", membership.isCopy);
        timer = systemClock.after(progressIntervalMs, report);
      };
      report();
    });
    try {
      return await Promise.race([what, failed]);
    } finally {
      timer?.cancel();
    }
  }

  /**
   * Starts the reconciler and request forwarding. Resolves once the node has heard from a leader of the catalogue, and
   * so knows all streams. A restarted node stops waiting after `leaderWaitMs`.
   */
  async serve(streams: LocalStreams): Promise<ClusterStreams> {
    const { cluster, logger, limits, createOnAppend } = this.#options;
    const { driver, membership, clusterId, mayServeLeaderless } = this.#afterJoin;
    this.#streams = streams;
    const forward = new Forward({
      clusterId,
      node: driver.options.node,
      addressOf: (node) => membership.addressOf(node),
      apiUrlOf: (node) => this.#member(node)?.apiUrl ?? "",
      connect: (url, node) => this.#connect(url, { node }),
      clock: systemClock,
      answerMaxMs: limits.forwardMaxMs,
    });
    this.#forward = forward;
    this.#reconciler = new Reconciler({
      driver,
      streams,
      membership,
      clock: systemClock,
      logger,
      votersWanted: cluster.votersWanted,
      isObserver: cluster.role === "observer",
      hasSeeds: cluster.seeds.length > 0,
      settingsOf: async ({ creation, id }, matters) =>
        await present(this.#clusterStreams, "a node that is ready has streams").settingsOf(creation.name, id, matters),
      canLead: (node) => this.#canLead(node),
      replaced: () => {
        this.#watch.replaced += 1;
      },
    });
    const sinceMs = systemClock.monotonicMs();
    this.#options.progress("waiting for a leader of the cluster");
    while (driver.core.group(metaGroup)?.commitIsCurrent !== true) {
      if (mayServeLeaderless && systemClock.monotonicMs() > sinceMs + leaderWaitMs) {
        logger.error(
          "No leader of the cluster was found. Streams can be neither read nor written until there is one. " +
            "A majority of the voters must be up and reach each other",
        );
        break;
      }
      await sleep(systemClock, 20);
      if (this.#failure) throw this.#failure;
    }
    await streams.caughtUp();
    this.#readiness = new Readiness({
      node: driver.options.node,
      meta: () => driver.core.group(metaGroup),
      clock: systemClock,
      group: (id) => driver.core.group(id),
      streams: () => streams.stored(),
      isUp: (node) => this.#member(node)?.state === "alive",
      obstacle: () => (this.#isSoleVoter ? this.degradedFor : undefined),
      // This is also how long an append waits for a new leader.
      leaderlessMaxMs: limits.leaderMaxWaitMs,
      catchUpMaxBatches: driver.options.settings.catchUpMaxBatches,
    });
    this.#clusterStreams = new ClusterStreams({
      local: streams,
      peers: forward,
      clock: systemClock,
      limits,
      createOnAppend,
      whyNoChanges: () => (this.#isSoleVoter ? foreignSeedsWords(membership.foreignSeeds, true) : undefined),
      holders: (group) => this.#holders(group),
      isAlive: (node) => membership.isAlive(node),
      onMembers: (listener) => membership.onChange(listener),
    });
    return this.#clusterStreams;
  }

  /**
   * Why the node is not ready, or undefined if it is ready. An unready node still serves requests, but clients should
   * use other nodes, and a rolling restart should wait.
   */
  get notReadyFor(): string | undefined {
    return this.#readiness?.reason;
  }

  /** The problem with the node's seeds, and a hint. Undefined if the seeds are fine. */
  get degradedFor(): string | undefined {
    const words = foreignSeedsWords(this.#membership?.foreignSeeds ?? [], this.#isSoleVoter);
    return words && `${words.why}. ${words.todo}`;
  }

  get #isSoleVoter(): boolean {
    const meta = this.#joined?.driver.core.group(metaGroup);
    return meta?.log.voters.every((voter) => voter === meta.self) === true;
  }

  /** Resolves when the node is ready for the first time. Available after `serve`. */
  get ready(): Promise<void> {
    return present(this.#readiness, "serve() has resolved").ready;
  }

  /** Describes a stream for a log line. */
  #describeStream(id: number): string {
    if (id === metaGroup) return "the catalogue";
    for (const stored of this.#streams?.stored() ?? []) {
      if (stored.id === id) return `stream ${JSON.stringify(stored.creation.name)} (id ${id})`;
    }
    return `the stream with id ${id}`;
  }

  /** Creates this node's view of the cluster, and registers the cluster's metrics. Call it once, after `serve`. */
  view(): ClusterView {
    const { driver, membership, clusterId } = this.#afterJoin;
    const streams = present(this.#streams, "a node has streams once it serves");
    const { cluster, health, registry } = this.#options;
    const forward = present(this.#forward, "serve() has set up forwarding");
    const nodes = withDeparted(membership, streams, () => driver.core.group(metaGroup));
    const askHealthOf = (node: NodeId) => this.#askHealth(node);
    const view = new LocalView({
      clusterId,
      driver,
      streams,
      nodes,
      health,
      askHealthOf,
      clock: systemClock,
      at: (node) => clusterAt(forward, node),
      leadersChosen: () => this.#reconciler?.leadersChosen(),
      askWhetherReads: (node, need) => this.#ask(node, (transport) => askWhetherReads(transport, node, need)),
      copiesOf: async (node, voters) =>
        node === driver.options.node
          ? this.#copies(voters)
          : await this.#ask(node, (transport) => askCopies(transport, clusterId, node, voters)),
      votersWanted: cluster.votersWanted,
      watch: this.#watch,
      healths: new PeerHealthCache(askHealthOf, systemClock),
      streamOf: (id) => streams.byId(id),
      askDiskOf: (node) => this.#ask(node, (transport) => askDisk(transport, clusterId, node)),
      caughtUp: (client, what) =>
        present(this.#clusterStreams, "serve() has set up the streams").caughtUp(client, "", what),
      blockedSerialNumberOf: (node) => this.#port.blockedSerialNumberOf(node),
    });
    this.#view = view;
    const underReplicated = () => view.underReplicated();
    const source = metricsSource({
      driver,
      streams,
      watch: this.#watch,
      underReplicated,
      members: nodes.members,
      votersWanted: cluster.votersWanted,
      foreignSeeds: () => membership.foreignSeeds.length,
    });
    this.#metrics = registerClusterMetrics(registry, source);
    return view;
  }

  /** Whether an operator has declared a disk lost. `disk` has the form `NODE/DISK`. */
  #isLost(disk: string): boolean {
    return this.#streams?.chosenVoters.lostDisks.includes(disk) ?? false;
  }

  /** The local copies of the streams that have a voter on one of `nodes`. */
  #copies(nodes: readonly NodeId[]): NodeCopies {
    const { driver } = this.#afterJoin;
    const copies = [...(this.#streams?.stored() ?? [])].flatMap(({ id }) => {
      const g = driver.core.group(id);
      const log = driver.group(id)?.log;
      if (!g || !log || !g.log.voters.some((voter) => nodes.includes(nodeOf(voter)))) return [];
      const { term, end: endIndex } = g.log.last;
      const { offset: endOffset } = log.durableEnd;
      // Only a voter can tell whether there is a leader. A non-voter may be fetching from another follower, even when
      // that follower has no leader.
      const hasLeader = g.log.voters.includes(g.self) && leaderOf(g) !== undefined;
      return [{ group: id, replica: g.self, voters: g.log.voters, term, endIndex, endOffset, isLed: hasLeader }];
    });
    return { disk: `${driver.options.node}/${driver.options.disk}`, copies };
  }

  /** The nodes that hold a group, in the order in which to ask them: live nodes first. */
  #holders(group: number): readonly NodeId[] {
    const named = this.#streams?.nodesOf(group) ?? [];
    const voters = (this.#joined?.driver.core.group(group)?.log.voters ?? []).map(nodeOf);
    const members = this.#membership?.members() ?? [];
    // A stream that a standalone node created stays on that node until it gets a placement. The catalogue doesn't say
    // which node that is, so all members are asked.
    const unplaced = named.length > 0 ? [] : members.filter(({ isSelf }) => !isSelf).map(({ id }) => id);
    const all = [...new Set([...named, ...voters, ...unplaced])].filter((node) => node !== "");
    const up = new Set(members.filter(({ state }) => state === "alive").map(({ id }) => id));
    return [...all.filter((node) => up.has(node)), ...all.filter((node) => !up.has(node))];
  }

  /** The API URL of another live node, preferably in the same region. Empty if none is known. */
  get elsewhere(): string {
    const members = this.#membership?.members() ?? [];
    const others = members.filter(({ isSelf, state, apiUrl }) => !isSelf && state === "alive" && apiUrl !== "");
    const near = others.filter(({ region }) => region === this.#options.cluster.region);
    const choice = near.length > 0 ? near : others;
    return choice[Math.floor(randomFraction() * choice.length)]?.apiUrl ?? "";
  }

  /**
   * Asks the other nodes about these clients' tokens, to learn whether a client has renewed its token elsewhere. For
   * each subject (a client's name), a node returns the identity from the token that expires last. Never rejects.
   */
  async latestCallers(subjects: readonly string[]): Promise<readonly Caller[]> {
    const others = (this.#membership?.members() ?? []).filter((member) => !member.isSelf && mayBeUp(member));
    const ask = ({ id, peerAddress }: Member) => askLatestCallers(this.#transports.to(peerAddress, id), subjects);
    return (await Promise.all(others.map(ask))).flat();
  }

  /** Closes the connections to and from nodes that the changed access policy blocks. */
  endBlocked(): void {
    const certificates = this.#certificates;
    if (certificates === undefined) return;
    certificates.check();
    // A node of an earlier release keeps the connections that it made before its certificate was renewed.
    for (const { id } of (this.#membership?.members() ?? []).filter((member) => !member.isSelf && mayBeUp(member))) {
      void this.#askHealth(id).then((health) => {
        const serialNumber = health?.peerSerialNumber;
        if (serialNumber !== undefined && this.#options.isBlocked(serialNumber)) certificates.closeAllWith(id);
      });
    }
  }

  /** From now on, transfers leadership of every group away from this node. The node keeps serving. */
  drainLeadership(): void {
    this.#drain ??= new LeadershipDrain({
      led: () => this.#led(),
      canLead: (node) => this.#canLead(node),
      clock: systemClock,
    });
  }

  async #canLead(node: NodeId): Promise<boolean> {
    return canLead(await this.#askHealth(node));
  }

  #askHealth(node: NodeId): Promise<ServerHealth | undefined> {
    return this.#ask(node, (transport) => askHealth(transport, node));
  }

  /** Sends a request to the peer port of another node. Undefined if the node's address isn't known. */
  async #ask<T>(node: NodeId, request: (transport: Transport) => Promise<T>): Promise<T | undefined> {
    const address = this.#member(node)?.peerAddress;
    return address === undefined ? undefined : await request(this.#transports.to(address, node));
  }

  #member(node: NodeId): Member | undefined {
    return this.#membership?.members().find(({ id }) => id === node);
  }

  /** Transfers leadership of as many groups as possible within `graceMs`. */
  async handOver(graceMs: number): Promise<void> {
    this.#drain?.stop();
    this.#reconciler?.stop();
    if (!this.#joined) return;
    const endMs = systemClock.monotonicMs() + graceMs;
    for (let led = this.#led(); led.length > 0 && systemClock.monotonicMs() < endMs; led = this.#led()) {
      await Promise.race([
        Promise.allSettled(led.slice(0, transfersAtOnce).map((group) => group.transfer())),
        sleep(systemClock, Math.max(endMs - systemClock.monotonicMs(), 1)),
      ]);
      await sleep(systemClock, 20);
    }
  }

  /** Fails all requests that are waiting for a leader, a majority or another node. Their outcome is unknown. */
  giveUp(): void {
    this.#clusterStreams?.giveUp();
    this.#joined?.driver.stop();
    this.#forward?.close();
  }

  /**
   * Announces that this node is leaving, so that its peers don't declare it dead, and closes its connections.
   * @param maxMs Connections that are still open after this time are aborted.
   */
  async close(maxMs: number): Promise<void> {
    const endMs = systemClock.monotonicMs() + maxMs;
    this.#isClosed = true;
    this.#reconciler?.stop();
    this.#readiness?.stop();
    this.#lagLog?.stop();
    this.#view?.stop();
    await Promise.race([this.#membership?.leave(), sleep(systemClock, maxMs)]);
    this.#membership?.stop();
    this.#joined?.driver.stop();
    this.#joined?.network.close();
    this.#forward?.close();
    this.#transports.close();
    this.#certificates?.stop();
    await this.#port.close(Math.max(endMs - systemClock.monotonicMs(), 0));
  }

  /** The groups that this node leads and that have another voter. */
  #led(): ReplicaGroup[] {
    const { driver, logs } = this.#afterJoin;
    return [...logs.replicas()].flatMap(({ group }) => {
      const g = driver.core.group(group);
      return g?.role.kind === "leader" && g.log.voters.length > 1 ? (driver.group(group) ?? []) : [];
    });
  }

  get #afterJoin(): Joined {
    return present(this.#joined, "join() has resolved");
  }

  #openMembership(
    folder: DataFolder,
    clusterId: string | undefined,
    cluster: ClusterOptions,
    firstBatch: () => JoinResponse | undefined,
  ): Promise<Membership> {
    const { version, api, logger, dataFolder } = this.#options;
    const apiUrl =
      cluster.advertiseApi ?? `${api.scheme}://${advertisedAddress(api.host, api.port, machineAddresses())}`;
    return openMembership({
      nodeId: folder.nodeId,
      diskId: hexOf(folder.diskId),
      options: cluster,
      version,
      folder: dataFolder,
      logger,
      ...(clusterId === undefined ? {} : { clusterId }),
      peerAddress: this.#peerAddress,
      apiUrl,
      firstBatch,
      throttledLog: this.#throttledLog,
      clock: systemClock,
      isLost: (node, disk) => this.#isLost(`${node}/${disk}`),
      hasFolder: () => isAtPath(folder, dataFolder),
      mustEnd: (why) => {
        this.#joined?.driver.stop();
        this.#failure = why;
        this.#options.broken(why);
      },
      net: this.#net,
      resolve: resolveHost,
      random: systemRandom,
      disk: nodeDisk(),
      hash: systemHash,
    });
  }

  #replicate(
    folder: DataFolder,
    { clusterId, membership, mayServeLeaderless }: Pick<Joined, "clusterId" | "membership" | "mayServeLeaderless">,
  ): ClusterReplicas {
    const { cluster, logger, broken, traces } = this.#options;
    const network = new PeerNetwork(
      {
        clusterId,
        node: folder.nodeId,
        hash: systemHash,
        addressOf: (node) => membership.addressOf(node),
        connect: (url, node) => this.#connect(url, { node }),
        traces,
        isLost: (replica) => this.#isLost(diskOf(replica)),
        endLog: (group) => this.#joined?.logs.replica(group)?.end() ?? Promise.reject(new NotLeaderError(group, null)),
        onProtocolError: (node, error) => {
          const sender = node === "" ? "another node" : `node ${JSON.stringify(node)}`;
          this.#throttledLog.report(sender, `Invalid message from ${sender}: ${errorMessageOf(error)}`);
        },
      },
      () => driver,
    );
    const driver: RaftDriver = new RaftDriver({
      node: folder.nodeId,
      disk: hexOf(folder.diskId),
      incarnation: folder.incarnation,
      folder,
      net: network,
      clock: systemClock,
      hash: systemHash,
      random: randomFraction,
      settings: lanSettings,
      broken,
      traces,
      stepped: (input, effects) => {
        this.#watch.stepped(input, effects);
        logRaftEvents(effects, logger, (id) => this.#describeStream(id));
      },
    });
    const describe = (id: number) => this.#describeStream(id);
    this.#lagLog = new LagLog({ groups: () => driver.core.groups(), describe, clock: systemClock, logger });
    const logs = new ClusterReplicas({
      driver,
      folder,
      isObserver: cluster.role === "observer",
      shared: sharedLimits(this.#options.limits),
      place: ({ replicationFactor }, pending) => {
        const load = loadsOf([...(this.#streams?.stored() ?? []), ...pending]);
        return this.#placeNew({ factor: replicationFactor, load }, driver, membership);
      },
      endLog: (group, replica) =>
        this.#clusterStreams?.endLog(group, replica) ?? Promise.reject(new NotLeaderError(group, null)),
      rebuilt: (group) => {
        this.#watch.renewed += 1;
        logger.warn(
          { streamId: group },
          `The log of ${this.#describeStream(group)} is corrupt on this node: copying it again from another node`,
        );
      },
      repairFailed: (group, { offset, why, isElsewhere }) => {
        const what = `The log of ${this.#describeStream(group)} is corrupt from offset ${offset} on, and can't be repaired from other nodes`;
        logger.warn({ streamId: group, offset, why, isElsewhere }, `${what}: ${why}`);
      },
      left: ({ id, creation }) => {
        this.#watch.left += 1;
        logger.info(
          { streamId: id },
          `The stream "${creation.name}" was moved to other nodes: the copy on this node was removed`,
        );
      },
    });
    this.#joined = { clusterId, membership, network, driver, logs, mayServeLeaderless };
    return logs;
  }

  #placeNew(
    { factor, load }: Pick<PlaceRequest, "factor" | "load">,
    driver: RaftDriver,
    membership: Membership,
  ): readonly NodeId[] {
    const meta = driver.core.group(metaGroup);
    const members = membership.members();
    const up = new Set(members.filter(({ state }) => state === "alive").map(({ id }) => id));
    return place({
      factor,
      load,
      voters: [...new Set((meta?.log.voters ?? []).map(nodeOf))],
      regions: new Map(members.map(({ id, region }) => [id, region])),
      alive: (node) => up.has(node),
    });
  }
}

/** Whether the open data folder is still at `path`, that is, it has not been moved or unmounted. */
async function isAtPath({ diskId }: DataFolder, path: string): Promise<boolean> {
  const found = await loadId(nodeDisk(), path, systemHash);
  return found !== undefined && sameBytes(found.diskId, diskId);
}

function randomFraction(): number {
  return new DataView(systemRandom.bytes(4).buffer).getUint32(0) / 2 ** 32;
}
