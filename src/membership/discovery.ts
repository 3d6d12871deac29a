/**
 * Discovers peers by exchanging handshakes (the `Greet` RPC), and detects duplicate node ids, unreachable addresses and
 * clock skew. `membership.ts` decides what to do with the results.
 * @module
 */

import type { Logger } from "pino";
import { setNewest } from "../base/bounded-map.ts";
import { isSilentServer } from "../base/http2-errors.ts";
import { errorMessageOf } from "../base/thrown.ts";
import type { Clock } from "../host/clock.ts";
import { isOlderCluster } from "../model/cluster-id.ts";
import type { NodeId } from "../raft/types.ts";
import { KnownPeers } from "./known-peers.ts";
import { Prober } from "./prober.ts";
import { type Reachability, ReachabilityChecks, type Rival, rivalIn } from "./reachability.ts";
import { addressesOf, type Resolve, seedResolver } from "./seeds.ts";
import { ThrottledLog } from "./throttled-log.ts";
import {
  ApiPortError,
  type Callback,
  type DiskClaim,
  type Handshake,
  type HandshakeResponse,
  LateResponseError,
  type MemberNet,
} from "./types.ts";

export interface DiscoveryOptions {
  readonly net: MemberNet;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly throttledLog: ThrottledLog;
  readonly seeds: readonly string[];
  readonly resolve: Resolve;
  /** A node that was reached within this time counts as present. */
  readonly presentMs: number;
  /** A cluster counts as present if one of its nodes was reached within this time. */
  readonly clusterPresentMs: number;
  /** Returns this node's current handshake. */
  readonly own: () => Handshake;
  /** The peer address of a member that is alive or suspected according to gossip. */
  readonly liveAddressOf: (node: NodeId) => string | undefined;
  /** Whether this node is *active*: it has started gossip in its cluster, and may vote and replicate. */
  readonly isActive: () => boolean;
  /**
   * Whether this node is active and the only process known under its node id. Then any other folder with its disk id is
   * a copy.
   */
  readonly ownsNodeId: () => boolean;
  /**
   * Records in the data folder that another process claims this node's disk id. Resolves with false if the claim can't
   * be written.
   */
  readonly confirm: (claim: DiskClaim) => Promise<boolean>;
  /** Whether a recovery has excluded a node's data folder. */
  readonly isLost: (handshake: Handshake) => boolean;
  /** Called when a peer reports that a recovery has excluded this node's data folder. */
  readonly foundLost: (peer: Handshake) => void;
  /**
   * Called when the process at `address` owns this node id, and has recorded that this process claims the same disk id
   * (see `disk-claims.ts`).
   */
  readonly foundOriginal: (address: string) => void;
  /** Whether this node has no cluster yet, and so probes every address that it learns of. */
  readonly isSearching: () => boolean;
  readonly intervalMs: () => number;
  /** Called when a peer is discovered or has changed. */
  readonly changed: () => void;
  /** Called before each round of probes. */
  readonly onRound: () => void;
}

/** Clock skew above this limit is logged. */
const clockSkewMaxMicros = 1_000_000;
const copiesMax = 256;
/** A process that runs on a copied data folder stays in the cluster status for this long after its last handshake. */
const copyRememberedMs = 10 * 60_000;
/** Nodes usually start together, so a peer that doesn't answer is not logged this soon after the start. */
const startGraceMs = 3_000;
/**
 * On a busy machine, peers may fail to reach a node that is starting. Only failures that last longer than this are
 * logged.
 */
const unreachableMaxMs = 10_000;

/** A seed at which a node of another cluster answers. */
export interface ForeignSeed extends Pick<Handshake, "node" | "peerAddress" | "clusterId"> {
  /** Its cluster was created after this node's, as by a repair or a restore. */
  readonly isNewer: boolean;
}

/** A peer can't reach this node. */
interface ReachFailure {
  readonly sinceMs: number;
  readonly isReported: boolean;
}

export class Discovery {
  readonly #options: DiscoveryOptions;
  readonly #peers = new KnownPeers();
  readonly #prober: Prober;
  readonly #reach: ReachabilityChecks;
  /** Throttles the warnings about clock skew. */
  readonly #skewLog: ThrottledLog;
  /** Addresses at which this process itself answers. */
  readonly #ownAddresses = new Set<string>();
  /** The latest rejection of this node by a peer. */
  #rejected: { readonly why: string; readonly atMs: number } | undefined;
  #isAccepted = false;
  /** Processes that were started on a copy of a member's data folder, oldest first. */
  readonly #copies = new Map<NodeId, { readonly address: string; readonly original: string; readonly atMs: number }>();
  /** The error message for a seed that names an API port. */
  #wrongPort: string | undefined;
  /** Addresses that accepted the connection, but did not answer the last probe in time. */
  readonly #late = new Set<string>();
  /** Addresses at which only the host accepted the last probe's connection. */
  readonly #silent = new Set<string>();
  /** Peers that could not call this node back at the last probe, by address. */
  readonly #unreachableFrom = new Map<string, ReachFailure>();
  /** The current addresses of the seeds, each with the node that answered its last probe. */
  #seeds = new Map<string, Handshake | undefined>();
  /** Addresses that don't answer are not logged before this time. */
  readonly #logSilenceFromMs: number;

  /** @throws {RangeError} A seed is not `HOST:PORT`. */
  constructor(options: DiscoveryOptions) {
    const { clock, logger, throttledLog, intervalMs, onRound } = options;
    this.#options = options;
    this.#logSilenceFromMs = clock.monotonicMs() + startGraceMs;
    this.#skewLog = new ThrottledLog(logger, clock);
    this.#reach = new ReachabilityChecks(clock, (handshake) =>
      this.#send(handshake.peerAddress, { claim: claimOf(handshake) }),
    );
    const resolveSeeds = seedResolver(options.seeds, options.resolve, (seed, error) => {
      throttledLog.report(`seed ${seed}`, `Cannot resolve the seed ${seed}: ${errorMessageOf(error)}`);
    });
    const seeds = async () => {
      const addresses = await resolveSeeds();
      this.#seeds = new Map(addresses.map((address) => [address, this.#seeds.get(address)]));
      return addresses;
    };
    this.#prober = new Prober({ seeds, clock, intervalMs, onRound, probe: (address) => this.probe(address) });
  }

  /** Whether the first probe of every seed has ended. */
  get hasProbedSeeds(): boolean {
    return this.#prober.hasProbedSeeds;
  }

  /** Whether a member of this node's cluster has answered without rejecting it. */
  get isAccepted(): boolean {
    return this.#isAccepted;
  }

  /** The error message if a seed names an API port instead of a peer port. */
  get wrongPort(): string | undefined {
    return this.#wrongPort;
  }

  /** Whether a slow peer may still report that another process has this node's id. */
  get awaitsResponse(): boolean {
    return this.#late.size > 0;
  }

  /** Whether a peer seems to be frozen. */
  get hasSilentPeer(): boolean {
    return this.#silent.size > 0;
  }

  /** Why a peer has recently rejected this node. Undefined if none has. */
  get rejection(): string | undefined {
    const { clock, presentMs } = this.#options;
    const rejected = this.#rejected;
    return rejected && clock.monotonicMs() - rejected.atMs <= presentMs ? rejected.why : undefined;
  }

  start(): void {
    this.#prober.start();
  }

  stop(): void {
    this.#prober.stop();
  }

  /** Probes an address from now on, if this node has no cluster yet. */
  hint(address: string): void {
    if (this.#options.isSearching()) this.#prober.hint(address);
  }

  /** Called once the cluster is known. From then on gossip finds the members, and only the seeds are probed. */
  clusterFound(): void {
    // Peers that can't reach this node are probed until they can.
    this.#prober.forgetHints(this.#unreachableFrom);
  }

  /** The peers that were reached recently, ordered by node id. */
  present(): Handshake[] {
    return this.#peers.reached(this.#options.clock.monotonicMs(), this.#options.presentMs);
  }

  /**
   * The peers that belong to a cluster, by cluster id. A silent peer stays in this list longer than in `present()`: a
   * node that has found two clusters must not join one because the other is briefly silent.
   */
  clusters(): Map<string, Handshake[]> {
    const { clock, clusterPresentMs } = this.#options;
    const clusters = new Map<string, Handshake[]>();
    for (const handshake of this.#peers.reached(clock.monotonicMs(), clusterPresentMs)) {
      if (handshake.clusterId === "") continue;
      clusters.set(handshake.clusterId, [...(clusters.get(handshake.clusterId) ?? []), handshake]);
    }
    return clusters;
  }

  /** The addresses of the known peers in a cluster. */
  addressesIn(clusterId: string): string[] {
    return this.#peers.all().flatMap((one) => (one.clusterId === clusterId ? [one.peerAddress] : []));
  }

  /** The seeds that belong to another cluster than `ownClusterId`. A node with several addresses counts once. */
  foreignSeeds(ownClusterId: string): ForeignSeed[] {
    const foreign = new Map<string, ForeignSeed>();
    for (const seed of this.#seeds.values()) {
      if (!seed || seed.clusterId === "" || seed.clusterId === ownClusterId) continue;
      foreign.set(seed.instance, { ...seed, isNewer: isOlderCluster(ownClusterId, seed.clusterId) });
    }
    return [...foreign.values()];
  }

  /** The address of a process that was recently started on a copy of the node's data folder, if any. */
  copyOf({ id, peerAddress }: { readonly id: NodeId; readonly peerAddress: string }): string | undefined {
    const copy = this.#copies.get(id);
    // The original has moved there, so the copy is gone.
    if (copy?.address === peerAddress && copy.original !== peerAddress) return undefined;
    return copy && this.#options.clock.monotonicMs() - copy.atMs < copyRememberedMs ? copy.address : undefined;
  }

  latestHandshake(node: NodeId): Handshake | undefined {
    return this.#peers.get(node);
  }

  /** The peer address in the node's latest handshake. */
  addressOf(node: NodeId): string | undefined {
    return this.#peers.get(node)?.peerAddress;
  }

  /** Answers a peer's handshake. With `callback`, the peer is only checking which process has this address. */
  async onHandshake(handshake: Handshake, callback?: Callback, signal?: AbortSignal): Promise<HandshakeResponse> {
    const { own, confirm, ownsNodeId, isLost } = this.#options;
    const response = { handshake: own(), unreachable: "", rejection: "", original: "", isLost: false };
    if (isLost(handshake)) return { ...response, rejection: "its disk was declared lost", isLost: true };
    if (callback) {
      const { claim } = callback;
      const isOriginal = claim !== undefined && ownsNodeId() && (await confirm(claim));
      return isOriginal ? { ...response, original: own().peerAddress } : response;
    }
    if (handshake.instance === own().instance) return response;
    const reach = this.#reach.check(handshake);
    const rival = await this.#record(handshake, reach);
    // The last handshake of a process that has ended finds its successor, which is no rival.
    const rejection = rival && !signal?.aborted ? this.#reportDuplicate(handshake, rival) : "";
    return { ...response, unreachable: (await reach).why, rejection, original: rival?.isOriginal ? rival.address : "" };
  }

  /** Logs contact with a node of another cluster. */
  logOtherCluster(node: NodeId, address: string, clusterId: string): void {
    const { throttledLog, own } = this.#options;
    throttledLog.report(
      address,
      `Node "${node}" at ${address} belongs to cluster ${clusterId}, but this node belongs to ${own().clusterId}, so they don't exchange data. ` +
        "Correct --seeds. To move a node to another cluster, start it with an empty data folder, and keep its old one",
    );
  }

  /** Sends a handshake and handles the response. Resolves with false if no peer answers. Never rejects. */
  async probe(address: string): Promise<boolean> {
    const { own, throttledLog, clock, changed, isActive, ownsNodeId, foundOriginal, foundLost } = this.#options;
    // Another node may be listening at this node's advertised address. So an address is skipped only after this process
    // itself has answered there.
    if (this.#ownAddresses.has(address)) return false;
    const sentEpoch = own().epochs?.held;
    try {
      const { handshake, unreachable, rejection, original, isLost } = await this.#send(address);
      this.#late.delete(address);
      this.#silent.delete(address);
      this.#wrongPort = undefined;
      if (this.#seeds.has(address)) this.#seeds.set(address, handshake);
      if (handshake.instance === own().instance) return false;
      if (isLost) {
        // rule late-handshake-excludes-nobody: a recovery may have overtaken it, and given this node the new epoch
        if (own().epochs?.held === sentEpoch) foundLost(handshake);
        return true;
      }
      if (original !== "" && !ownsNodeId()) {
        foundOriginal(original);
        return true;
      }
      if (unreachable === "") this.#reachedFrom(handshake.node, address);
      else this.#notReachedFrom(handshake.node, address, unreachable);
      const { node, clusterId } = own();
      const isOther = handshake.node !== node;
      if (rejection !== "") {
        if (!isActive()) this.#onRejected(`node "${handshake.node}" at ${address} rejected this node: ${rejection}`);
      } else if (!this.#isAccepted && isOther && clusterId !== "" && handshake.clusterId === clusterId) {
        this.#isAccepted = true;
        changed();
      }
      return true;
    } catch (error) {
      if (error instanceof LateResponseError) this.#late.add(address);
      else this.#late.delete(address);
      if (isSilentServer(error)) this.#silent.add(address);
      else this.#silent.delete(address);
      // A seed that is only slow still belongs to its cluster.
      if (this.#seeds.has(address) && !this.#late.has(address)) this.#seeds.set(address, undefined);
      if (error instanceof ApiPortError) {
        this.#wrongPort = error.message;
        throttledLog.report(address, capitalized(error.message), "error");
        return false;
      }
      if (clock.monotonicMs() < this.#logSilenceFromMs) return false;
      throttledLog.report(address, `No node answers at ${address}: ${errorMessageOf(error)}`);
      return false;
    }
  }

  /** Records that the peer at `address` can reach this node. */
  #reachedFrom(node: NodeId, address: string): void {
    const { own, logger, isSearching } = this.#options;
    const failure = this.#unreachableFrom.get(address);
    if (!failure) return;
    this.#unreachableFrom.delete(address);
    if (failure.isReported) {
      logger.info(`Node "${node}" at ${address} can reach this node at ${own().peerAddress} now`);
    }
    if (!isSearching()) this.clusterFound();
  }

  /** Records that the peer at `address` can't reach this node. */
  #notReachedFrom(node: NodeId, address: string, why: string): void {
    const { own, clock, throttledLog } = this.#options;
    const nowMs = clock.monotonicMs();
    const sinceMs = this.#unreachableFrom.get(address)?.sinceMs ?? nowMs;
    const isReported = nowMs - sinceMs >= unreachableMaxMs;
    this.#unreachableFrom.set(address, { sinceMs, isReported });
    // Add the address again: the prober has dropped it if this node found its cluster before the answer arrived.
    this.#prober.hint(address);
    if (!isReported) return;
    const hint = "Set --advertise-peer to an address that they can reach";
    const what = `Other nodes can't reach this node at ${own().peerAddress}. ${hint} (reported by node "${node}" at ${address}: ${why})`;
    throttledLog.report("own address", what, "error");
  }

  /** Sends a handshake and records the peer that answers. @throws {Error} No peer answers. */
  async #send(address: string, callback?: Callback): Promise<HandshakeResponse> {
    const { net, own, clock } = this.#options;
    const sentMicros = clock.nowMicros();
    const response = await net.handshake(address, own(), callback);
    const { handshake } = response;
    if (handshake.instance === own().instance) {
      this.#ownAddresses.add(address);
      return response;
    }
    this.#compareClocks(handshake, sentMicros, clock.nowMicros());
    // A peer counts as reached only if it answers at its advertised address.
    const rival = await this.#record(handshake, address === handshake.peerAddress ? "reached" : undefined);
    const duplicate = rival ? this.#reportDuplicate(handshake, rival) : "";
    // A duplicate node id counts as a rejection of this node only if the id is this node's own.
    const rejection = response.rejection || (handshake.node === own().node ? duplicate : "");
    if (address !== handshake.peerAddress) this.hint(handshake.peerAddress);
    return { ...response, rejection };
  }

  /**
   * Records a peer's handshake. If another process already has the peer's node id, returns that process instead.
   * @param reach Whether the peer was reached at its advertised address, or a running check of that address.
   */
  async #record(
    handshake: Handshake,
    reach: "reached" | Promise<Reachability> | undefined,
  ): Promise<Rival | undefined> {
    const { own, clock, throttledLog, changed, isActive, ownsNodeId, confirm } = this.#options;
    const { node, peerAddress, clusterId } = handshake;
    const self = own();
    const isReached = reach === "reached";
    if (node === self.node) {
      // Don't reject the peer while this node is restarting: two restarting processes with one node id would reject
      // each other. The active members decide, because they know which process came first.
      if (self.clusterId !== "" && !isActive()) return undefined;
      const isOriginal = !isReached && ownsNodeId() && (await confirm(claimOf(handshake)));
      return { address: self.peerAddress, isOriginal };
    }
    if (clusterId !== "" && self.clusterId !== "" && clusterId !== self.clusterId) {
      this.logOtherCluster(node, peerAddress, clusterId);
      return undefined;
    }
    const [atOwnAddress, known] = await Promise.all([reach, this.#rivalOf(handshake, isReached)]);
    const rival = (typeof atOwnAddress === "object" ? atOwnAddress.rival : undefined) ?? known;
    if (rival) return rival;
    if (this.#peers.record(handshake, clock.monotonicMs(), isReached)) {
      if (differs(handshake.bootstrapExpect, self.bootstrapExpect)) {
        const what = `Node "${node}" was started with --bootstrap-expect ${handshake.bootstrapExpect}, but this node was started with ${self.bootstrapExpect}`;
        throttledLog.report(`expect ${node}`, `${what}. Use the same number for all nodes`);
      }
      changed();
    }
    if (!isReached) this.hint(peerAddress);
    for (const one of handshake.knownPeers) if (one.node !== self.node) this.hint(one.peerAddress);
    return undefined;
  }

  #onRejected(why: string): void {
    this.#rejected = { why, atMs: this.#options.clock.monotonicMs() };
    this.#options.throttledLog.report("own name", `Staying out of the cluster for now: ${why}`, "error");
  }

  /** Finds another live process with the peer's node id. Prefers the one that has the original data folder. */
  async #rivalOf(handshake: Handshake, isReached: boolean): Promise<Rival | undefined> {
    const { liveAddressOf, resolve } = this.#options;
    const { node, peerAddress } = handshake;
    const known = [this.#peers.rivalOf(handshake)?.peerAddress, liveAddressOf(node)];
    const others = known.flatMap((address) => (address === undefined || address === peerAddress ? [] : [address]));
    // The peer's host name may resolve to several nodes, and a callback reaches only one of them. So check them all.
    const own = isReached ? [] : await addressesOf(peerAddress, resolve);
    const rest = await Promise.all(others.map((address) => addressesOf(address, resolve)));
    const addresses = new Set([...(own.length > 1 ? own : []), ...rest.flat()]);
    const rivals = await Promise.all([...addresses].map((address) => this.#rivalAt(address, handshake)));
    return rivals.find((rival) => rival?.isOriginal) ?? rivals.find((rival) => rival !== undefined);
  }

  async #rivalAt(address: string, handshake: Handshake): Promise<Rival | undefined> {
    const { net, own } = this.#options;
    const response = await net.handshake(address, own(), { claim: claimOf(handshake) }).catch(() => undefined);
    return response && rivalIn(response, handshake, address);
  }

  /** Logs that two processes have one node id. Returns the reason for the rejection. */
  #reportDuplicate({ node, peerAddress, clusterId }: Handshake, { address, isOriginal }: Rival): string {
    const { throttledLog, clock, own } = this.#options;
    if (isOriginal) {
      const what = `the node at ${peerAddress} was started on a copy of the data folder of node "${node}", which runs at ${address}`;
      throttledLog.report(`name ${node}`, `${capitalized(what)}. The copy stays out of the cluster`, "error");
      setNewest(this.#copies, node, { address: peerAddress, original: address, atMs: clock.monotonicMs() }, copiesMax);
      return what;
    }
    const older = isOlderCluster(clusterId, own().clusterId) ? ", whose data folder belongs to an older cluster" : "";
    const what = `two processes run as node "${node}": one at ${address}, another at ${peerAddress}${older}`;
    const hint = "Stop one of them, or start it with another --node-id and a new data folder, and keep its old one";
    throttledLog.report(`name ${node}`, `${capitalized(what)}. ${hint}`, "error");
    return what;
  }

  /**
   * The peer read its clock between `sentMicros` and `receivedMicros`. So the skew is at least the distance between the
   * peer's timestamp and that interval.
   */
  #compareClocks({ node, peerAddress, nowMicros }: Handshake, sentMicros: number, receivedMicros: number): void {
    const aheadMicros = Math.max(nowMicros - receivedMicros, 0) - Math.max(sentMicros - nowMicros, 0);
    if (Math.abs(aheadMicros) <= clockSkewMaxMicros) return;
    const seconds = (Math.abs(aheadMicros) / 1e6).toFixed(1);
    const how = aheadMicros > 0 ? "ahead of" : "behind";
    this.#skewLog.report(
      node,
      `The clock of node "${node}" at ${peerAddress} is ${seconds} s ${how} this node's clock. Synchronize both clocks with a time server`,
    );
  }
}

function claimOf({ disk, instance }: Handshake): DiskClaim {
  return { disk, instance };
}

function capitalized(sentence: string): string {
  return sentence.slice(0, 1).toUpperCase() + sentence.slice(1);
}

function differs(one: number, other: number): boolean {
  return one !== other && one > 0 && other > 0;
}
