/**
 * Tracks the members of the cluster, and brings a new node into a cluster. docs/reference/cluster.md describes the
 * behaviour.
 * - Every node probes its seeds (`discovery.ts`): every second while it is alone or misses a voter, otherwise rarely.
 * - A node without a cluster joins the one it finds, or bootstraps one with other new nodes (`bootstrap.ts`). An
 *   accepted bootstrap proposal takes precedence: the node joins no other cluster until that proposal is rejected.
 * - Gossip starts once the cluster is known, and never crosses clusters.
 * - A restarted node may vote and replicate only once it is *active*: a member has accepted it, or no member answers.
 *   The node waits because another process may be running with the same node id and a copy of its data, and the two
 *   must not act as one replica.
 * - A node whose data folder is a copy stays out of the cluster permanently (`disk-claims.ts`).
 * @module
 */

import { setNewest } from "../base/bounded-map.ts";
import { Listeners } from "../base/listeners.ts";
import { shellWord } from "../base/shell-word.ts";
import { errorMessageOf } from "../base/thrown.ts";
import { infoBytes } from "../gossip/message-size.ts";
import type { Message } from "../gossip/types.ts";
import type { Timer } from "../host/clock.ts";
import { newClusterId } from "../model/cluster-id.ts";
import { bootstrapVotersMax } from "../model/cluster-options.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import { type Epochs, excludes, noEpochs } from "../model/epochs.ts";
import { invalidField, TailraceError } from "../model/errors.ts";
import { type Member, type MemberList, mayBeUp } from "../model/member.ts";
import { keepFolderHint } from "../model/repair-advice.ts";
import { type NodeId, nodeOf, type ReplicaId, replicaId } from "../raft/types.ts";
import { hexOf } from "../replica/core-batch.ts";
import { supportedLevels } from "../wire/features.ts";
import type { BootstrapMessage } from "./bootstrap.ts";
import { BootstrapDriver } from "./bootstrap-driver.ts";
import { BootstrapFile, type CopyRecord } from "./bootstrap-file.ts";
import { Discovery, type ForeignSeed } from "./discovery.ts";
import { DiskClaims } from "./disk-claims.ts";
import { GossipMembers } from "./gossip-members.ts";
import { defaultMembershipSettings, type MembershipOptions, type MembershipSettings } from "./membership-options.ts";
import { outdatedError } from "./outdated-folder.ts";
import type { Callback, Found, Handshake, HandshakeResponse, JoinResponse, MemberService } from "./types.ts";

const noMemberHint =
  'No node that answers belongs to one. For a new cluster, use --bootstrap-expect. If all voters have lost their journals, stop them, and run "tailrace repair DIR --alone --save-plan plan.json" on the most complete folder';

/**
 * Starts looking for other nodes. The peer port must already be open.
 * @throws {DataFolderError} The file `bootstrap` can't be read.
 * @throws {TailraceError} `invalid_field`: the node's id and addresses are too long for gossip.
 * @throws {RangeError} A seed is not `HOST:PORT`, or `bootstrapExpect` is too large.
 */
export async function openMembership(options: MembershipOptions): Promise<Membership> {
  checkLength(options);
  const file = await BootstrapFile.open(options.folder, options.disk, options.hash);
  return new Membership(options, file);
}

export class Membership implements MemberList, MemberService {
  /**
   * Resolves when a new node has bootstrapped or joined a cluster. Without seeds and `bootstrapExpect` it never
   * resolves: the caller then creates a cluster of one node itself.
   */
  readonly found: Promise<Found>;
  /** Resolves when this node becomes active in its cluster. */
  readonly becameActive: Promise<void>;
  /**
   * Resolves when the data folder turns out to be a copy. By then, membership has stopped, and the caller must close
   * the peer port.
   */
  readonly staysOut: Promise<void>;
  readonly #options: MembershipOptions;
  readonly #settings: MembershipSettings;
  readonly #file: BootstrapFile;
  readonly #bootstrap: BootstrapDriver;
  readonly #discovery: Discovery;
  readonly #claims: DiskClaims;
  readonly #instance: string;
  /** The number of nodes that bootstrap the cluster. 0 if this node only joins. */
  readonly #expect: number;
  readonly #randomFraction: () => number;
  readonly #listeners = new Listeners();
  /** Where to reply to a node whose bootstrap message arrived before its first handshake. */
  readonly #replyAddresses = new Map<NodeId, string>();
  #clusterId: string;
  /** The nodes that bootstrapped the cluster with this one. Their latest handshakes may not name the cluster yet. */
  #founders: readonly NodeId[] = [];
  #gossip: GossipMembers | undefined;
  #isJoining = false;
  #isStopped = false;
  #resolveFound: (found: Found) => void = () => {};
  #resolveActive: () => void = () => {};
  #resolveStaysOut: () => void = () => {};
  /** Address of the node that has the original of this data folder. */
  #original: string | undefined;
  /**
   * A restarted node waits until this time for the first probe of its seeds. The wait is limited because the names of
   * the seeds may never resolve.
   */
  readonly #seedsDeadlineMs: number;
  readonly #seedsTimer: Timer | undefined;
  /** A restarted node waits until this time for peers that accept connections but don't answer. */
  readonly #slowPeersDeadlineMs: number;
  #loggedWait = "";
  #missedNodes = true;

  constructor(options: MembershipOptions, file: BootstrapFile) {
    const { nodeId, diskId, clusterId, clock, random, logger, net } = options;
    const { role, bootstrapExpect = 0, seeds } = options.options;
    if (bootstrapExpect > bootstrapVotersMax)
      throw new RangeError(`bootstrapExpect must be at most ${bootstrapVotersMax}`);
    this.#options = options;
    this.#file = file;
    this.#settings = { ...defaultMembershipSettings, ...options.settings };
    const { probeIntervalMs, slowProbeIntervalMs } = this.#settings;
    this.#clusterId = clusterId ?? "";
    this.#expect = role === "voter" ? bootstrapExpect : 0;
    this.#instance = hexOf(random.bytes(8));
    this.#randomFraction = () => new DataView(random.bytes(4).buffer).getUint32(0) / 2 ** 32;
    this.found = new Promise((resolve) => {
      this.#resolveFound = resolve;
    });
    this.becameActive = new Promise((resolve) => {
      this.#resolveActive = resolve;
    });
    this.staysOut = new Promise((resolve) => {
      this.#resolveStaysOut = resolve;
    });
    this.#claims = new DiskClaims({
      own: { disk: diskId, instance: this.#instance },
      file,
      hasFolder: options.hasFolder,
      failed: (error) => logger.warn({ err: error }, "Cannot record that another process started with this disk id"),
    });
    const seedsWaitMs = seedsWaitIntervals * probeIntervalMs;
    this.#seedsDeadlineMs = clock.monotonicMs() + seedsWaitMs;
    this.#slowPeersDeadlineMs = clock.monotonicMs() + slowPeersWaitIntervals * probeIntervalMs;
    this.#seedsTimer = clusterId === undefined ? undefined : clock.after(seedsWaitMs, () => this.#advance());
    if (this.#expect > 0 && this.#expect % 2 === 0) {
      logger.warn(
        { bootstrapExpect },
        `A cluster of ${bootstrapExpect} voters survives no more failures than one of ${bootstrapExpect - 1}. Use an odd number`,
      );
    }
    this.#discovery = new Discovery({
      net,
      clock,
      logger,
      seeds,
      resolve: options.resolve,
      throttledLog: options.throttledLog,
      presentMs: 5 * probeIntervalMs,
      clusterPresentMs: 60 * probeIntervalMs,
      own: () => this.#handshake(),
      liveAddressOf: (node) => this.#gossip?.liveAddressOf(node),
      isActive: () => this.#gossip !== undefined,
      ownsNodeId: () => this.#ownsNodeId,
      confirm: (claim) => this.#claims.confirm(claim),
      isLost: (peer) => this.#excludes(peer) || options.isLost(peer.node, peer.disk),
      foundLost: (peer) => this.#onExcluded(peer),
      foundOriginal: (address) => void this.#resolveDuplicate(address),
      isSearching: () => this.#clusterId === "",
      intervalMs: () => (this.#missesNodes() ? probeIntervalMs : slowProbeIntervalMs),
      changed: () => this.#onPeersChanged(),
      onRound: () => this.#advance(),
    });
    this.#bootstrap = new BootstrapDriver({
      self: replicaId(nodeId, diskId, 0),
      expect: this.#expect,
      clusterId,
      file,
      clock,
      logger,
      random: this.#randomFraction,
      newClusterId: () => newClusterId(clock.nowMicros(), random.bytes(16)),
      levelOf: (replicas) =>
        supportedLevels.findLast((level) =>
          replicas.map(nodeOf).every((node) => node === nodeId || this.supportsLevel(node, level)),
        ),
      send: (to, message) => this.#propose(to, message),
      exists: ({ clusterId, replicas }) => this.#enterCluster({ kind: "bootstrapped", clusterId, replicas }),
    });
    const { copy } = this.#claims;
    if (copy) this.#stayOut(copy);
    else this.#discovery.start();
  }

  /** The id of this node's cluster, once it is known. */
  get clusterId(): string | undefined {
    return this.#clusterId === "" ? undefined : this.#clusterId;
  }

  /** The level that all founders of the cluster supported. Known only to the founders, also after a restart. */
  get foundingLevel(): string | undefined {
    const { accepted } = this.#bootstrap;
    return accepted?.clusterId === this.#clusterId ? accepted.level : undefined;
  }

  /** Those of this node's data folder. */
  get epochs(): Epochs {
    return this.#file.epochsIn(this.#clusterId);
  }

  /** Resolves when they are durable. @throws {NoSpaceError | DiskError} */
  raiseEpochs(epochs: Epochs): Promise<void> {
    return this.#file.raiseEpochs(this.#clusterId, epochs);
  }

  /** Sends a handshake now. If a recovery has excluded this node, the response ends it. */
  probe(node: NodeId): void {
    const address = this.peerAddressOf(node);
    if (address !== undefined && !this.#isStopped) void this.#discovery.probe(address);
  }

  /** Whether this node stays out of the cluster because its data folder is a copy. */
  get isCopy(): boolean {
    return this.#original !== undefined;
  }

  /** The seeds that belong to another cluster than this node. */
  get foreignSeeds(): readonly ForeignSeed[] {
    return this.#clusterId === "" ? [] : this.#discovery.foreignSeeds(this.#clusterId);
  }

  /** A message that says why this node is not active yet. Undefined if there is nothing to report. */
  get waitsFor(): string | undefined {
    const { rejection } = this.#discovery;
    if (this.#original !== undefined) return sentences(copyError(this.#options, this.#original));
    if (this.#clusterId !== "")
      return rejection === undefined || this.#gossip ? undefined : `Staying out of the cluster for now: ${rejection}`;
    const { waitsFor, accepted } = this.#bootstrap;
    if (accepted && waitsFor.length > 0) {
      return `Waiting for ${waitsFor.join(", ")} to agree to bootstrap cluster ${accepted.clusterId}`;
    }
    const { seeds } = this.#options.options;
    if (rejection !== undefined) return `Staying out of the cluster for now: ${rejection}`;
    const clusters = this.#discovery.clusters();
    if (clusters.size > 1)
      return `Found ${clusters.size} clusters, so this node joins none of them: ${[...clusters.keys()].join(", ")}. ${severalClustersHint}`;
    const [cluster] = clusters.keys();
    if (cluster !== undefined) return `Joining cluster ${cluster}`;
    const { wrongPort } = this.#discovery;
    const hint = wrongPort === undefined ? "" : `. ${wrongPort}`;
    if (this.#expect === 0) {
      const isNoneMember = this.#discovery.present().length > 0;
      return `Looking for a cluster at ${seeds.join(", ")}${hint}${isNoneMember ? `. ${noMemberHint}` : ""}`;
    }
    const fresh = this.#bootstrapCandidates().map(nodeOf);
    return `Found ${fresh.length} of the ${this.#expect} nodes needed to bootstrap the cluster: ${fresh.sort().join(", ")}${hint}`;
  }

  members(): readonly Member[] {
    const self: Member = { ...this.#self(), state: "alive", isSelf: true };
    const others = this.#gossip?.others() ?? this.#discovery.present().map(memberOf);
    const all = [self, ...others].map((member) => {
      const copyAddress = this.#discovery.copyOf(member);
      return copyAddress === undefined ? member : { ...member, copyAddress };
    });
    return all.sort((a, b) => (a.id < b.id ? -1 : 1));
  }

  /** The other voters that may be up, including those that only a handshake knows so far. */
  otherVoters(): NodeId[] {
    const known = [...this.#discovery.present().map(memberOf), ...(this.#gossip?.others() ?? [])];
    const latest = new Map(known.map((member) => [member.id, member]));
    return [...latest.values()].filter((member) => member.role === "voter" && mayBeUp(member)).map(({ id }) => id);
  }

  /** The other nodes of this cluster that may be up, according to gossip or to a recent handshake. */
  otherNodes(): NodeId[] {
    const reached = this.#discovery.present().filter(({ clusterId }) => clusterId === this.#clusterId);
    const known = [...reached.map(memberOf), ...(this.#gossip?.others() ?? [])];
    return [...new Set(known.filter(mayBeUp).map(({ id }) => id))];
  }

  /** Whether each seed has answered, is down, or has had its time. */
  get hasProbedAll(): boolean {
    const { hasProbedSeeds, awaitsResponse } = this.#discovery;
    const nowMs = this.#options.clock.monotonicMs();
    const isProbingDone = !awaitsResponse && (hasProbedSeeds || nowMs >= this.#seedsDeadlineMs);
    return isProbingDone || nowMs >= this.#slowPeersDeadlineMs;
  }

  /** Whether a seed seems to be frozen, and has not had its time yet. */
  get awaitsSilentPeer(): boolean {
    return this.#discovery.hasSilentPeer && this.#options.clock.monotonicMs() < this.#slowPeersDeadlineMs;
  }

  /** Ends the process, and marks its folder: a later start may reach no node that knows of the later voters. */
  async endAsOutdated(accordingTo: NodeId): Promise<void> {
    this.#stayOut(await this.#claims.recordOutdated(accordingTo));
  }

  /** Whether another member is alive and not suspected. */
  isAlive(node: NodeId): boolean {
    return this.#gossip?.isAlive(node) ?? false;
  }

  /** `HOST:PORT` of a node's peer port. After a start, handshakes know it seconds before gossip lists the node. */
  peerAddressOf(node: NodeId): string | undefined {
    return this.#gossip?.addressOf(node) ?? this.#discovery.addressOf(node);
  }

  /** URL of a node's peer port, such as `http://10.0.0.1:8500`. Undefined if unknown. */
  addressOf(node: NodeId): string | undefined {
    const address = this.peerAddressOf(node);
    return address === undefined ? undefined : `http://${address}`;
  }

  /** According to the node's latest handshake. Undefined if there was none. */
  supportsLevel(node: NodeId, level: string): boolean | undefined {
    const handshake = this.#discovery.latestHandshake(node);
    return handshake && handshake.levels?.includes(level) === true;
  }

  onChange(listener: () => void): () => void {
    return this.#listeners.add(listener);
  }

  onHandshake(handshake: Handshake, callback?: Callback, signal?: AbortSignal): Promise<HandshakeResponse> {
    return this.#discovery.onHandshake(handshake, callback, signal);
  }

  onBootstrap(message: BootstrapMessage, address: string): void {
    setNewest(this.#replyAddresses, nodeOf(message.from), address, replyAddressesMax);
    this.#discovery.hint(address);
    this.#bootstrap.receive(message);
  }

  onJoin(clusterId: string, node: NodeId): JoinResponse {
    if (clusterId !== this.#clusterId) {
      const why = `node "${this.#options.nodeId}" belongs to another cluster`;
      throw invalidField("cluster_id", why, "Repeat the handshake");
    }
    // The node would exit when it reads the catalogue, but it would be a member by then.
    if (this.#options.requiredLevels?.().some((level) => this.supportsLevel(node, level) === false)) {
      const why = `the cluster was founded or finalized by a newer version than that of node "${node}"`;
      throw new TailraceError("cluster_refused", { what: "Cannot join", why, todo: "Upgrade that node" });
    }
    const response = this.#options.firstBatch();
    if (response) {
      // A member asks only for the voters, or for a new copy of the first batch.
      const isMember = this.#discovery.latestHandshake(node)?.clusterId === clusterId;
      if (!isMember) this.#options.logger.info({ node }, `Node "${node}" is joining the cluster`);
      return { ...response, epochs: this.epochs };
    }
    const why = "this node has not created its catalogue _meta yet";
    throw new TailraceError("not_ready", { what: "Cannot join", why, todo: "Try again in a moment" });
  }

  onGossip(message: Message): void {
    const { cluster, id, address } = message.sender;
    if (this.#gossip && cluster !== this.#clusterId) this.#discovery.logOtherCluster(id, address, cluster);
    this.#gossip?.driver.receive(message);
  }

  /** Announces that this node is leaving, then stops. Resolves when enough members know, or after a timeout. */
  async leave(): Promise<void> {
    await this.#gossip?.driver.leave();
    this.stop();
  }

  /** Stops without an announcement. */
  stop(): void {
    this.#isStopped = true;
    this.#seedsTimer?.cancel();
    this.#discovery.stop();
    this.#bootstrap.stop();
    this.#gossip?.driver.stop();
    this.#options.net.close();
  }

  get #ownsNodeId(): boolean {
    return this.#original === undefined && this.#gossip?.ownsNodeId === true;
  }

  #excludes({ clusterId, epochs = noEpochs }: Handshake): boolean {
    return clusterId === this.#clusterId && excludes(this.epochs, epochs);
  }

  /**
   * An active member has the same disk id, so this process must stay out of the cluster. Finds out whether this process
   * shares that member's data folder or runs on a copy of it.
   */
  async #resolveDuplicate(original: string): Promise<void> {
    if (this.#original !== undefined || this.#isStopped) return;
    this.#original = original;
    const { logger, folder, clock, mustEnd } = this.#options;
    try {
      const verdict = await this.#claims.resolve(original);
      if (verdict.kind === "copy") {
        this.#stayOut(verdict.copy);
        return;
      }
      const what = `The data folder ${folder} is in use by another process, which other nodes reach at ${original}`;
      mustEnd(new DataFolderError(what, "Stop that process first, or start this node with another data folder"));
    } catch (error) {
      logger.error(
        { err: error },
        `Cannot record that ${folder} is a copy of the data folder of the node at ${original}`,
      );
      clock.after(recordAgainMs, () => {
        this.#original = undefined;
        void this.#resolveDuplicate(original);
      });
    }
  }

  #onExcluded({ node, epochs = noEpochs }: Handshake): void {
    const { isEmpty, logger } = this.#options;
    // rule joining-folder-takes-epochs: a node that joins during a recovery may miss the survey, and has no copies to hide
    const isJoining = isEmpty() && excludes(epochs, this.epochs);
    if (isJoining)
      this.raiseEpochs(epochs).catch((err) => logger.warn({ err }, "Cannot record the cluster's recovery"));
    else this.#endAsLost(node);
  }

  /**
   * Ends the process because a recovery has excluded its folder. The cluster has continued without this node's data, so
   * this node's votes and acknowledgements must not count.
   */
  #endAsLost(by: NodeId): void {
    const { folder, mustEnd } = this.#options;
    this.stop();
    const what = `The disk of ${folder} was declared lost by "tailrace cluster recover", according to node "${by}". A recovery excludes every folder that doesn't take part in it, and every earlier snapshot`;
    const hint = `Move the folder away, start the node with an empty one, and run "tailrace cluster status". ${keepFolderHint}`;
    mustEnd(new DataFolderError(what, hint));
  }

  #stayOut({ original, isOutdated }: CopyRecord): void {
    const { logger, mustEnd } = this.#options;
    if (isOutdated) {
      this.stop();
      mustEnd(outdatedError(this.#options, original));
      return;
    }
    const wasActive = this.#gossip !== undefined;
    this.#original = original;
    this.stop();
    this.#resolveStaysOut();
    const error = copyError(this.#options, original);
    if (wasActive) mustEnd(error);
    else logger.error({ original }, sentences(error));
  }

  /** One replica id for this node, and one for each reachable peer that wants to bootstrap a cluster of equal size. */
  #bootstrapCandidates(): ReplicaId[] {
    const { nodeId, diskId } = this.#options;
    const peers = this.#discovery
      .present()
      .filter((one) => one.clusterId === "" && one.role === "voter" && one.bootstrapExpect === this.#expect);
    return [replicaId(nodeId, diskId, 0), ...peers.map(({ node, disk }) => replicaId(node, disk, 0))];
  }

  #self(): Omit<Member, "state" | "isSelf"> {
    const { nodeId: id, peerAddress, apiUrl, version, options } = this.#options;
    return { id, peerAddress, apiUrl, region: options.region, role: options.role, version };
  }

  #handshake(): Handshake {
    const { nodeId, diskId, clock } = this.#options;
    const { id: _, ...self } = this.#self();
    const known = this.#gossip?.others().filter(mayBeUp);
    const knownPeers = known?.map(({ id, peerAddress }) => ({ node: id, peerAddress })) ?? this.#discovery.present();
    return {
      node: nodeId,
      disk: diskId,
      instance: this.#instance,
      clusterId: this.#clusterId,
      ...self,
      nowMicros: clock.nowMicros(),
      bootstrapExpect: this.#clusterId === "" ? this.#expect : 0,
      levels: supportedLevels,
      epochs: this.epochs,
      knownPeers: knownPeers.slice(0, namedPeersMax),
    };
  }

  /** A voter that returns without seeds learns of the other nodes only when they contact it. */
  #missesNodes(): boolean {
    const { nodeId, voters } = this.#options;
    const isMissing = (node: NodeId) => node !== nodeId && node !== "" && !this.isAlive(node);
    return (this.#gossip?.size ?? 0) === 0 || (voters?.().some(isMissing) ?? false);
  }

  #onMembersChanged(): void {
    const missed = this.#missedNodes;
    this.#missedNodes = this.#missesNodes();
    if (this.#missedNodes && !missed && !this.#isStopped) this.#discovery.start();
    this.#listeners.call();
  }

  #onPeersChanged(): void {
    if (this.#isStopped) return;
    this.#advance();
    this.#gossip?.seeds(this.#gossipSeeds());
    if (!this.#gossip) this.#listeners.call();
  }

  /** Takes the next step towards becoming active: bootstrapping, joining or rejoining. */
  #advance(): void {
    if (this.#isStopped || this.#original !== undefined) return;
    this.#logWait();
    if (this.#clusterId !== "") {
      this.#rejoin();
      return;
    }
    const clusters = this.#discovery.clusters();
    const { accepted } = this.#bootstrap;
    if (accepted && clusters.has(accepted.clusterId)) {
      this.#bootstrap.memberFound(accepted.clusterId);
      return;
    }
    // Wait until every seed has been probed: the first handshake may not reveal all nodes, and another node may still
    // reject this one.
    if (!this.#discovery.hasProbedSeeds) return;
    const [first, second] = clusters;
    const isRejected = this.#discovery.rejection !== undefined;
    this.#bootstrap.setCandidates(isRejected || first ? [] : this.#bootstrapCandidates());
    if (isRejected || !first) return;
    if (second) this.#options.throttledLog.report("clusters", severalClustersMessage([first, second]), "error");
    else if (!accepted) void this.#join(...first);
  }

  /**
   * Starts gossip on a restarted node once a member has accepted it, or probing has finished or timed out. Doesn't
   * start while a peer rejects the node, because another process may be using its node id.
   */
  #rejoin(): void {
    const { isAccepted, rejection } = this.#discovery;
    const isSure = isAccepted || this.hasProbedAll;
    if (!this.#gossip && isSure && rejection === undefined) this.#startGossip(this.#clusterId);
  }

  /** Logs what the node is waiting for, each time that changes. */
  #logWait(): void {
    const waitsFor = this.waitsFor ?? "";
    // `Discovery` logs rejections when they arrive.
    if (waitsFor === this.#loggedWait || waitsFor === "" || this.#discovery.rejection !== undefined) return;
    this.#loggedWait = waitsFor;
    this.#options.logger.info(waitsFor);
  }

  async #join(clusterId: string, nodes: readonly Handshake[]): Promise<void> {
    if (this.#isJoining) return;
    this.#isJoining = true;
    const { net, nodeId, throttledLog, isEmpty } = this.#options;
    for (const { node, peerAddress } of nodes) {
      try {
        const response = await net.join(peerAddress, clusterId, nodeId);
        // rule only-empty-folder-gets-epochs: an excluded folder joins too if its catalogue is unreadable
        const epochs = isEmpty() ? response.epochs : undefined;
        if (epochs) await this.#file.raiseEpochs(clusterId, epochs);
        // During the request, this node may have accepted a bootstrap proposal or found a second cluster.
        const isSure =
          !this.#bootstrap.accepted && this.#discovery.clusters().size === 1 && this.#discovery.rejection === undefined;
        if (this.#isStopped || this.#clusterId !== "" || !isSure) break;
        this.#bootstrap.joined(clusterId);
        this.#enterCluster({ kind: "joined", clusterId, ...response });
        break;
      } catch (error) {
        const why = errorMessageOf(error);
        throttledLog.report(
          `join ${peerAddress}`,
          `Cannot join cluster ${clusterId} at node "${node}" (${peerAddress}) yet: ${why}`,
        );
      }
    }
    this.#isJoining = false;
  }

  #enterCluster(found: Found): void {
    const { logger } = this.#options;
    this.#clusterId = found.clusterId;
    this.#founders = found.kind === "bootstrapped" ? found.replicas.map(nodeOf) : [];
    const how = found.kind === "bootstrapped" ? `bootstrapped by ${found.replicas.join(", ")}` : "which it has joined";
    logger.info({ clusterId: found.clusterId }, `This node belongs to cluster ${found.clusterId}, ${how}`);
    this.#startGossip(found.clusterId);
    this.#discovery.clusterFound();
    this.#resolveFound(found);
  }

  #startGossip(clusterId: string): void {
    const { clock, logger, net } = this.#options;
    this.#gossip = new GossipMembers({
      clusterId,
      self: this.#self(),
      // The tag has 32 bits.
      votersWanted: Math.min(this.#options.options.votersWanted, 2 ** 32 - 1),
      settings: this.#settings.gossip,
      clock,
      logger,
      random: this.#randomFraction,
      send: (to, message) => net.gossip(to, message),
      roundTripMs: (address) => net.roundTripMs(address),
      changed: () => this.#onMembersChanged(),
      displaced: (address) => void this.#discovery.probe(address),
    });
    this.#gossip.seeds(this.#gossipSeeds());
    this.#resolveActive();
  }

  /** The addresses at which gossip looks for members. */
  #gossipSeeds(): readonly string[] {
    const { nodeId } = this.#options;
    const founders = this.#founders
      .filter((node) => node !== nodeId)
      .flatMap((node) => this.#discovery.addressOf(node) ?? []);
    return [...new Set([...this.#discovery.addressesIn(this.#clusterId), ...founders])];
  }

  #propose(to: NodeId, message: BootstrapMessage): void {
    const address = this.#discovery.addressOf(to) ?? this.#replyAddresses.get(to);
    // If the address is still unknown, the message is dropped. Proposals are sent again.
    if (address !== undefined) this.#options.net.propose(address, message, this.#options.peerAddress);
  }
}

/** A restarted node waits this many probe intervals for its seeds. */
const seedsWaitIntervals = 5;
/** A restarted node waits this many probe intervals for peers that accept connections but don't answer. */
const slowPeersWaitIntervals = 30;
/** Delay before the next attempt to record that the data folder is a copy. */
const recordAgainMs = 1_000;
/** Maximum number of peers that a handshake lists. */
const namedPeersMax = 64;
/** Maximum number of entries in `#replyAddresses`. */
const replyAddressesMax = 64;
/** A node that is no seed counts too if it calls this one, as the survivors of a restored cluster do. */
const severalClustersHint =
  "Set --seeds to nodes of one cluster, stop the other cluster's nodes that still call this address, and restart this node";

/** Checks that the node's id, addresses and tags fit into a gossip message. */
function checkLength({ nodeId, peerAddress, apiUrl, version, options, settings }: MembershipOptions): void {
  const { region, role, votersWanted } = options;
  const info = { id: nodeId, instance: "", peerAddress, apiAddress: apiUrl, region, role, version, votersWanted };
  const { tagsMaxBytes } = settings?.gossip ?? defaultMembershipSettings.gossip;
  const excessBytes = infoBytes(info) + clusterAndInstanceBytes - tagsMaxBytes;
  if (excessBytes <= 0) return;
  const names = `"${nodeId}", ${peerAddress}, ${apiUrl} and "${region}"`;
  throw new TailraceError("invalid_field", {
    what: "Cannot join a cluster",
    why: `the node's id, addresses and region (${names}) are together ${excessBytes} bytes too long for a gossip message`,
    todo: "Shorten --advertise-peer or --advertise-api, for example to an IP address. You can also shorten --region, or the --node-id of a new node",
  });
}

/** A cluster id takes 32 bytes, and a gossip instance at most 13. */
const clusterAndInstanceBytes = 32 + 13;

/** The error for a data folder that is a copy. */
function copyError({ folder, nodeId }: MembershipOptions, original: string): DataFolderError {
  return new DataFolderError(
    `The data folder ${folder} is a copy, and the node "${nodeId}" at ${original} has the original: this node stays out of the cluster`,
    "To add a node, start it with an empty data folder and another --node-id. " +
      `To use the data of this folder, run "tailrace repair ${shellWord(folder)} --new-disk-id --node-id NEW", and start the node with --node-id NEW. ` +
      "It then joins the cluster as a new node. If the cluster had only one node, it starts a new cluster instead. " +
      `If the other data folder is the copy, stop that node permanently and run "tailrace repair ${shellWord(folder)} --keep-disk-id --accept-loss": this loses the records that only the other node acknowledged`,
  );
}

function sentences({ message, todo }: DataFolderError): string {
  return `${message}. ${todo}`;
}

function memberOf({ node, peerAddress, apiUrl, region, role, version }: Handshake): Member {
  return { id: node, peerAddress, apiUrl, region, role, version, state: "alive", isSelf: false };
}

function severalClustersMessage(clusters: readonly (readonly [string, readonly Handshake[]])[]): string {
  const each = clusters.map(
    ([id, nodes]) => `${id} (${nodes.map(({ node, peerAddress }) => `${node} at ${peerAddress}`).join(", ")})`,
  );
  return `The seeds belong to different clusters: ${each.join(" and ")}. This node joins neither. ${severalClustersHint}`;
}
