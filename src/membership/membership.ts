/**
 * Who is in the cluster, and how a node comes to be in one. docs/cluster.md has it in words.
 * - Every node greets its seeds: every second while it is alone, slowly from then on.
 * - A node without a cluster joins the one that it finds, or begins one together with others that have none (`bootstrapping.ts`).
 *   What it has agreed to begin comes first: it joins no other until that is refused.
 * - Gossip runs once the cluster is known, among those of the same cluster only.
 * - A node that comes back to its cluster takes part when one of the same has let it in, or none is there: where another process
 *   has its name, and perhaps a copy of its data, what that one promises and what it says itself would be of one replica.
 * - A node whose data folder is a copy stays out for good (`disk-claims.ts`).
 * @module
 */
import { newClusterId } from "../base/cluster-id.ts";
import { foundersMax } from "../base/cluster-options.ts";
import { DataFolderError } from "../base/disk-errors.ts";
import { invalidField, TailraceError } from "../base/errors.ts";
import { infoBytes } from "../gossip/message-size.ts";
import type { Message } from "../gossip/types.ts";
import { type NodeId, nodeOf, replicaId } from "../raft/types.ts";
import type { BootstrapMessage } from "./bootstrap.ts";
import { BootstrapFile, type CopyRecord } from "./bootstrap-file.ts";
import { Bootstrapping } from "./bootstrapping.ts";
import { DiskClaims } from "./disk-claims.ts";
import type { GossipDriver } from "./gossip-driver.ts";
import { GossipMembers } from "./gossip-members.ts";
import { Meeting } from "./meeting.ts";
import { defaultMembershipSettings, type MembershipOptions, type MembershipSettings } from "./membership-options.ts";
import type { Callback, Found, GreetAnswer, Greeting, JoinAnswer, Member, MemberService } from "./types.ts";

/**
 * Begins to look for others; the peer port serves already.
 * @throws {DataFolderError} What was agreed about a cluster can't be read. @throws {TailraceError} `invalid_field`: the node's id
 * and addresses are too long for gossip. @throws {RangeError} A seed is not `HOST:PORT`, or
 * more voters are to begin a cluster than may.
 */
export async function openMembership(options: MembershipOptions): Promise<Membership> {
  checkLength(options);
  const file = await BootstrapFile.open(options.folder, options.disk, options.hash);
  return new Membership(options, file);
}

/** See the module's description. */
export class Membership implements MemberService {
  /**
   * Resolves for a node without a cluster once there is one; never without seeds and `bootstrapExpect`, who then makes its own is
   * the caller's business.
   */
  readonly found: Promise<Found>;
  /** Resolves when this node, which is of a cluster, may take part in it. */
  readonly letIn: Promise<void>;
  /** Resolves when the data folder is known to be a copy: the node does nothing more, and its peer port is to be closed. */
  readonly staysOut: Promise<void>;
  readonly #options: MembershipOptions;
  readonly #settings: MembershipSettings;
  readonly #bootstrapping: Bootstrapping;
  readonly #meeting: Meeting;
  readonly #claims: DiskClaims;
  readonly #instance: string;
  /** How many begin the cluster; 0: this node begins none. */
  readonly #expect: number;
  readonly #fraction: () => number;
  readonly #listeners = new Set<() => void>();
  /** Where answers go to nodes that asked before they were met. */
  readonly #askedFrom = new Map<NodeId, string>();
  #clusterId: string;
  /** Nodes that have agreed to begin the cluster with this one: when they last greeted it was not there. */
  #founders: readonly NodeId[] = [];
  #gossip: GossipMembers | undefined;
  #isJoining = false;
  #isStopped = false;
  #resolveFound: (found: Found) => void = () => {};
  #resolveLetIn: () => void = () => {};
  #resolveStaysOut: () => void = () => {};
  /** Address of the node that has the original of this data folder. */
  #original: string | undefined;
  /** Until then it is looked who has this node's name; names of seeds may be asked for in vain. */
  readonly #lookUntilMs: number;
  /** Until then it is waited for nodes that are there and don't answer. */
  readonly #awaitUntilMs: number;
  #told = "";

  constructor(options: MembershipOptions, file: BootstrapFile) {
    const { nodeId, diskId, clusterId, clock, random, logger, net } = options;
    const { role, bootstrapExpect = 0, seeds } = options.options;
    if (bootstrapExpect > foundersMax) throw new RangeError(`bootstrapExpect must be at most ${foundersMax}`);
    this.#options = options;
    this.#settings = { ...defaultMembershipSettings, ...options.settings };
    this.#clusterId = clusterId ?? "";
    this.#expect = role === "voter" ? bootstrapExpect : 0;
    this.#instance = [...random.bytes(8)].map((byte) => byte.toString(16).padStart(2, "0")).join("");
    this.#fraction = () => new DataView(random.bytes(4).buffer).getUint32(0) / 2 ** 32;
    this.found = new Promise((resolve) => {
      this.#resolveFound = resolve;
    });
    this.letIn = new Promise((resolve) => {
      this.#resolveLetIn = resolve;
    });
    this.staysOut = new Promise((resolve) => {
      this.#resolveStaysOut = resolve;
    });
    this.#claims = new DiskClaims({
      ...{ own: { disk: diskId, instance: this.#instance }, file, hasFolder: options.hasFolder },
      failed: (error) => logger.warn({ err: error }, "Cannot record that another process started with this disk id"),
    });
    const lookMs = comeBackGreetings * this.#settings.greetIntervalMs;
    this.#lookUntilMs = clock.monotonicMs() + lookMs;
    this.#awaitUntilMs = clock.monotonicMs() + lateGreetings * this.#settings.greetIntervalMs;
    if (clusterId !== undefined) clock.after(lookMs, () => this.#look());
    if (this.#expect > 0 && this.#expect % 2 === 0) {
      logger.warn(
        { bootstrapExpect },
        `A cluster of ${bootstrapExpect} voters survives no more failures than one of ${bootstrapExpect - 1}. Use an odd number`,
      );
    }
    this.#meeting = new Meeting({
      ...{ net, clock, logger, seeds, resolve: options.resolve, strangers: options.strangers },
      presentMs: 5 * this.#settings.greetIntervalMs,
      clusterPresentMs: 60 * this.#settings.greetIntervalMs,
      own: () => this.#greeting(),
      livesAt: (node) => this.#gossip?.livesAt(node),
      takesPart: () => this.#gossip !== undefined,
      holdsName: () => this.#holdsName,
      confirm: (claim) => this.#claims.confirm(claim),
      isLost: ({ node, disk }) => options.isLost(node, disk),
      foundLost: (node) => this.#endAsLost(node),
      foundOriginal: (address) => void this.#compare(address),
      isSearching: () => this.#clusterId === "",
      intervalMs: () => (this.#isAlone ? this.#settings.greetIntervalMs : this.#settings.slowGreetIntervalMs),
      changed: () => this.#metChanged(),
      onRound: () => this.#look(),
    });
    this.#bootstrapping = new Bootstrapping({
      ...{ self: replicaId(nodeId, diskId, 0), expect: this.#expect, clusterId, file, clock, logger },
      random: this.#fraction,
      newClusterId: () => newClusterId(clock.nowMicros(), random.bytes(16)),
      send: (to, message) => this.#propose(to, message),
      exists: ({ clusterId: made, replicas }) => this.#decide({ kind: "made", clusterId: made, replicas }),
    });
    const { copy } = this.#claims;
    if (copy) this.#stayOut(copy);
    else this.#meeting.start();
  }

  /** The cluster that it is of, once that is known. */
  get clusterId(): string | undefined {
    return this.#clusterId === "" ? undefined : this.#clusterId;
  }

  /** Whether it takes no part, because its data folder is a copy. */
  get isCopy(): boolean {
    return this.#original !== undefined;
  }

  /** What a node without a cluster waits for, as a sentence; `undefined`: for nothing. */
  get waitsFor(): string | undefined {
    const { refusal } = this.#meeting;
    if (this.#original !== undefined) return sentences(copyError(this.#options, this.#original));
    if (this.#clusterId !== "")
      return refusal === undefined || this.#gossip ? undefined : `Stays out of the cluster for now: ${refusal}`;
    const { waitsFor, accepted } = this.#bootstrapping;
    if (accepted && waitsFor.length > 0) {
      return `Waits for ${waitsFor.join(", ")} to agree to begin cluster ${accepted.clusterId}`;
    }
    const { seeds } = this.#options.options;
    if (refusal !== undefined) return `Stays out of the cluster for now: ${refusal}`;
    const clusters = this.#meeting.clusters();
    if (clusters.size > 1)
      return `Found ${clusters.size} clusters and joins none of them: ${[...clusters.keys()].join(", ")}. Name seeds of one cluster`;
    const [cluster] = clusters.keys();
    if (cluster !== undefined) return `Joining cluster ${cluster}`;
    const { wrongPort } = this.#meeting;
    const hint = wrongPort === undefined ? "" : `. ${wrongPort}`;
    if (this.#expect === 0) return `Looking for a cluster at ${seeds.join(", ")}${hint}`;
    const fresh = [this.#options.nodeId, ...this.#beginners().map(({ node }) => node)];
    return `Found ${fresh.length} of the ${this.#expect} nodes that begin the cluster: ${fresh.sort().join(", ")}${hint}`;
  }

  /** For metrics; `undefined`: gossip does not run yet. */
  get driver(): GossipDriver | undefined {
    return this.#gossip?.driver;
  }

  /** All nodes that are known, this one too, in order of their names. */
  members(): readonly Member[] {
    const self: Member = { ...this.#self(), state: "alive", isSelf: true };
    const others = this.#gossip?.others() ?? this.#meeting.present().map(memberOf);
    const all = [self, ...others].map((member) => {
      const copyAddress = this.#meeting.copyOf(member.id);
      return copyAddress === undefined ? member : { ...member, copyAddress };
    });
    return all.sort((a, b) => (a.id < b.id ? -1 : 1));
  }

  /** Whether another node of the cluster is thought to live, and not suspected. */
  isAlive(node: NodeId): boolean {
    return this.#gossip?.isAlive(node) ?? false;
  }

  /** URL of a node's peer port, such as `http://10.0.0.1:8500`; `undefined`: it is not known. */
  addressOf(node: NodeId): string | undefined {
    const address = this.#gossip?.addressOf(node) ?? this.#meeting.addressOf(node);
    return address === undefined ? undefined : `http://${address}`;
  }

  /** Calls `listener` after each change of who is there or suspected, until the returned function is called. */
  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  async greeted(greeting: Greeting, callback?: Callback): Promise<GreetAnswer> {
    return await this.#meeting.greeted(greeting, callback);
  }

  proposed(message: BootstrapMessage, address: string): void {
    this.#askedFrom.set(nodeOf(message.from), address);
    const [oldest] = this.#askedFrom.keys();
    if (this.#askedFrom.size > askersMax && oldest !== undefined) this.#askedFrom.delete(oldest);
    this.#meeting.hint(address);
    this.#bootstrapping.receive(message);
  }

  joinAsked(clusterId: string, node: NodeId): JoinAnswer {
    if (clusterId !== this.#clusterId) {
      throw invalidField("cluster_id", `node "${this.#options.nodeId}" belongs to another cluster`, "Greet it again");
    }
    const answer = this.#options.birth();
    if (answer) {
      this.#options.logger.info({ node }, `Node "${node}" joins the cluster`);
      return answer;
    }
    const words = {
      what: "Cannot join",
      why: "this node has not created its catalogue _meta yet",
      todo: "Ask again in a moment",
    };
    throw new TailraceError("not_ready", words);
  }

  gossiped(message: Message): void {
    const { cluster, id, address } = message.sender;
    if (this.#gossip && cluster !== this.#clusterId) this.#meeting.otherCluster(id, address, cluster);
    this.#gossip?.driver.receive(message);
  }

  /** Says that this node goes; resolves when enough others know, or when it took too long. Then it does nothing more. */
  async leave(): Promise<void> {
    await this.#gossip?.driver.leave();
    this.stop();
  }

  /** Does nothing more, and says nothing of it. */
  stop(): void {
    this.#isStopped = true;
    this.#meeting.stop();
    this.#bootstrapping.stop();
    this.#gossip?.driver.stop();
    this.#options.net.close();
  }

  get #holdsName(): boolean {
    return this.#original === undefined && this.#gossip?.holdsName === true;
  }

  /** A node that takes part has this disk id, too: this one takes no part from now on. */
  async #compare(original: string): Promise<void> {
    if (this.#original !== undefined || this.#isStopped) return;
    this.#original = original;
    const { logger, folder, clock, mustEnd } = this.#options;
    try {
      const verdict = await this.#claims.settle(original);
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
        void this.#compare(original);
      });
    }
  }

  /** Others go on without the data that this node has: what it says must not count. */
  #endAsLost(by: NodeId): void {
    const { folder, mustEnd } = this.#options;
    this.stop();
    const what = `The disk of ${folder} was declared lost by "tailrace cluster recover", as node "${by}" says`;
    const hint =
      "To use this node again, move the folder away and start with an empty one. Keep the folder: it may have records that the " +
      "cluster lost";
    mustEnd(new DataFolderError(what, hint));
  }

  #stayOut({ original }: CopyRecord): void {
    const { logger, mustEnd } = this.#options;
    const hasTakenPart = this.#gossip !== undefined;
    this.#original = original;
    this.stop();
    this.#resolveStaysOut();
    const error = copyError(this.#options, original);
    if (hasTakenPart) mustEnd(error);
    else logger.error({ original }, sentences(error));
  }

  get #isAlone(): boolean {
    return (this.#gossip?.size ?? 0) === 0;
  }

  /** Others that begin a cluster together with this one, as far as they can be reached. */
  #beginners(): Greeting[] {
    return this.#meeting
      .present()
      .filter((one) => one.clusterId === "" && one.role === "voter" && one.bootstrapExpect === this.#expect);
  }

  #self(): Omit<Member, "state" | "isSelf"> {
    const { nodeId: id, peerAddress, apiUrl, version, options } = this.#options;
    return { id, peerAddress, apiUrl, region: options.region, role: options.role, version };
  }

  #greeting(): Greeting {
    const { nodeId, diskId, clock } = this.#options;
    const { id: _, ...self } = this.#self();
    const known = this.#gossip?.others().filter(({ state }) => state === "alive" || state === "suspect");
    const acquaintances = known?.map(({ id, peerAddress }) => ({ node: id, peerAddress })) ?? this.#meeting.present();
    return {
      ...{ node: nodeId, disk: diskId, instance: this.#instance, clusterId: this.#clusterId, ...self },
      nowMicros: clock.nowMicros(),
      bootstrapExpect: this.#clusterId === "" ? this.#expect : 0,
      acquaintances: acquaintances.slice(0, acquaintancesMax),
    };
  }

  #metChanged(): void {
    if (this.#isStopped) return;
    this.#look();
    this.#gossip?.seeds(this.#companions());
    if (!this.#gossip) this.#notify();
  }

  /** The next step with the known nodes, while this node has no cluster or doesn't take part in it. */
  #look(): void {
    if (this.#isStopped || this.#original !== undefined) return;
    this.#tell();
    if (this.#clusterId !== "") {
      this.#comeBack();
      return;
    }
    const clusters = this.#meeting.clusters();
    const { accepted } = this.#bootstrapping;
    if (accepted && clusters.has(accepted.clusterId)) {
      this.#bootstrapping.existing(accepted.clusterId);
      return;
    }
    // The first handshake may not find all nodes, and another node may still reject this one.
    if (!this.#meeting.hasGreetedSeeds) return;
    if (this.#meeting.refusal !== undefined) {
      this.#bootstrapping.see([]);
      return;
    }
    const [first, second] = clusters;
    if (first && second) {
      this.#options.strangers.met("clusters", ambiguous([first, second]), "error");
      this.#bootstrapping.see([]);
      return;
    }
    if (first) {
      this.#bootstrapping.see([]);
      const [clusterId, nodes] = first;
      if (!accepted) void this.#join(clusterId, nodes);
      return;
    }
    const { nodeId, diskId } = this.#options;
    const others = this.#beginners().map(({ node, disk }) => replicaId(node, disk, 0));
    this.#bootstrapping.see([replicaId(nodeId, diskId, 0), ...others]);
  }

  /** The next step of a node that has a cluster, until it takes part in it. */
  #comeBack(): void {
    const { hasGreetedSeeds, isWelcome, refusal, awaitsAnswer } = this.#meeting;
    const nowMs = this.#options.clock.monotonicMs();
    const isAlone = !awaitsAnswer && (hasGreetedSeeds || nowMs >= this.#lookUntilMs);
    const isSure = isWelcome || isAlone || nowMs >= this.#awaitUntilMs;
    if (!this.#gossip && isSure && refusal === undefined) this.#startGossip(this.#clusterId);
  }

  /** Says what is waited for whenever that is something else. */
  #tell(): void {
    const waitsFor = this.waitsFor ?? "";
    // Each refusal is logged where it comes in.
    if (waitsFor === this.#told || waitsFor === "" || this.#meeting.refusal !== undefined) return;
    this.#told = waitsFor;
    this.#options.logger.info(waitsFor);
  }

  async #join(clusterId: string, nodes: readonly Greeting[]): Promise<void> {
    if (this.#isJoining) return;
    this.#isJoining = true;
    const { net, nodeId, strangers } = this.#options;
    for (const { node, peerAddress } of nodes) {
      try {
        const answer = await net.join(peerAddress, clusterId, nodeId);
        // It may have agreed to begin another cluster meanwhile, or found a second one.
        const isSure =
          !this.#bootstrapping.accepted && this.#meeting.clusters().size === 1 && this.#meeting.refusal === undefined;
        if (this.#isStopped || this.#clusterId !== "" || !isSure) break;
        this.#bootstrapping.joins(clusterId);
        this.#decide({ kind: "joined", clusterId, ...answer });
        break;
      } catch (error) {
        const why = error instanceof Error ? error.message : String(error);
        strangers.met(
          `join ${peerAddress}`,
          `Cannot join cluster ${clusterId} at node "${node}" (${peerAddress}) yet: ${why}`,
        );
      }
    }
    this.#isJoining = false;
  }

  #decide(found: Found): void {
    const { logger } = this.#options;
    this.#clusterId = found.clusterId;
    this.#founders = found.kind === "made" ? found.replicas.map(nodeOf) : [];
    const what = found.kind === "made" ? `begun by ${found.replicas.join(", ")}` : "joined";
    logger.info({ clusterId: found.clusterId }, `This node belongs to cluster ${found.clusterId}, ${what}`);
    this.#startGossip(found.clusterId);
    this.#meeting.settled();
    this.#resolveFound(found);
  }

  #startGossip(clusterId: string): void {
    const { clock, logger, net } = this.#options;
    this.#gossip = new GossipMembers({
      ...{ clusterId, self: this.#self(), settings: this.#settings.gossip, clock, logger, random: this.#fraction },
      send: (to, message) => net.gossip(to, message),
      changed: () => this.#notify(),
      displaced: (address) => void this.#meeting.meet(address),
    });
    this.#gossip.seeds(this.#companions());
    this.#resolveLetIn();
  }

  /** Addresses where nodes of the cluster may be. */
  #companions(): readonly string[] {
    const { nodeId } = this.#options;
    const founders = this.#founders
      .filter((node) => node !== nodeId)
      .flatMap((node) => this.#meeting.addressOf(node) ?? []);
    return [...new Set([...this.#meeting.addressesIn(this.#clusterId), ...founders])];
  }

  #propose(to: NodeId, message: BootstrapMessage): void {
    const address = this.#meeting.addressOf(to) ?? this.#askedFrom.get(to);
    // Where it is will be known later: it is asked again.
    if (address !== undefined) this.#options.net.propose(address, message, this.#options.peerAddress);
  }

  #notify(): void {
    for (const listener of this.#listeners) listener();
  }
}

/** A node that comes back to its cluster waits for its seeds for so many greetings. */
const comeBackGreetings = 5;
/** And for so many for nodes that are there and too slow to answer. */
const lateGreetings = 30;
/** A data folder that can't be written is tried again after so long. */
const recordAgainMs = 1_000;
/** Most nodes that a greeting tells of. */
const acquaintancesMax = 64;
/** Most nodes that asked before they were met. */
const askersMax = 64;

/** A message of gossip has room for what one node tells of itself, up to a limit. */
function checkLength({ nodeId, peerAddress, apiUrl, version, options, settings }: MembershipOptions): void {
  const { region, role } = options;
  const info = { id: nodeId, instance: "", peerAddress, apiAddress: apiUrl, region, role, version };
  const { tagsMaxBytes } = settings?.gossip ?? defaultMembershipSettings.gossip;
  const excessBytes = infoBytes(info) + clusterAndInstanceBytes - tagsMaxBytes;
  if (excessBytes <= 0) return;
  const names = `"${nodeId}", ${peerAddress}, ${apiUrl} and "${region}"`;
  throw new TailraceError("invalid_field", {
    what: "Cannot take part in a cluster",
    why: `the node's id, addresses and region (${names}) are together ${excessBytes} bytes too long to tell other nodes`,
    todo: "Shorten --advertise-peer or --advertise-api, for example to an IP address, or --region, or the --node-id of a new node",
  });
}

/** Cluster ids have 32 bytes, and the names of processes 13 at most. */
const clusterAndInstanceBytes = 32 + 13;

/** Why this node stays out, and what can be done about it. */
function copyError({ folder, nodeId }: MembershipOptions, original: string): DataFolderError {
  return new DataFolderError(
    `The data folder ${folder} is a copy, and the node "${nodeId}" at ${original} has the original: this node stays out of the cluster`,
    "To add a node, start it with an empty data folder and another --node-id. " +
      `To use the data of this folder, run "tailrace repair ${folder} --new-disk-id --node-id NEW", and start it with --node-id NEW: ` +
      "a copy from a cluster of one node then starts its own cluster, any other joins this one as a new node. " +
      `If the other data folder is the copy, stop that node and run "tailrace repair ${folder} --keep-disk-id --accept-loss": records that only the other node acknowledged are lost then`,
  );
}

function sentences({ message, todo }: DataFolderError): string {
  return `${message}. ${todo}`;
}

function memberOf({ node, peerAddress, apiUrl, region, role, version }: Greeting): Member {
  return { id: node, peerAddress, apiUrl, region, role, version, state: "alive", isSelf: false };
}

function ambiguous(clusters: readonly (readonly [string, readonly Greeting[]])[]): string {
  const each = clusters.map(
    ([id, nodes]) => `${id} (${nodes.map(({ node, peerAddress }) => `${node} at ${peerAddress}`).join(", ")})`,
  );
  return `The seeds belong to different clusters: ${each.join(" and ")}. This node joins neither. Name seeds of one cluster`;
}
