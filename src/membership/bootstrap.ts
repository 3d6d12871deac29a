/**
 * Forms a cluster from N empty nodes. Discovery alone can't establish agreement, because each node may see different
 * peers. So a cluster exists if and only if **all** N replicas of a proposal have durably accepted it.
 * - A node's decision on a proposal is final, and is saved before the node answers. A node accepts one proposal at a
 *   time.
 * - A single rejection ends a proposal. The nodes that accepted it are free to accept another proposal, because that
 *   cluster can never exist.
 * - Nodes that accepted a proposal keep asking the others until they know the outcome, so the proposer may fail at any
 *   moment.
 * - A node that has a cluster or data rejects all proposals.
 * Like the Raft core, this is pure: inputs and the time come in, and the driver executes the returned effects in order.
 * @module
 */
import { assert } from "../base/assert.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";

/** A proposed cluster. */
export interface Proposal {
  /** Random id of the cluster. */
  readonly clusterId: string;
  /** The first voters. All of them must accept. */
  readonly replicas: readonly ReplicaId[];
  /** The level that all of them support. Each stores it with the proposal, so any majority can record it later. */
  readonly level?: string;
}

/** Durable state of a node: saved before any message that depends on it is sent. */
export interface BootstrapState {
  readonly accepted: Proposal | undefined;
  /** Cluster ids of the proposals that this node rejected, or abandoned because another node rejected them. */
  readonly refused: readonly string[];
}

/** Messages between the nodes. */
export type BootstrapMessage =
  | { readonly kind: "propose"; readonly from: ReplicaId; readonly proposal: Proposal }
  | { readonly kind: "accepted"; readonly from: ReplicaId; readonly clusterId: string }
  | { readonly kind: "refused"; readonly from: ReplicaId; readonly clusterId: string; readonly why: string };

export type BootstrapInput =
  | { readonly kind: "tick" }
  /** The reachable replicas that have no cluster, including this one. */
  | { readonly kind: "seen"; readonly replicas: readonly ReplicaId[] }
  | { readonly kind: "message"; readonly message: BootstrapMessage }
  /** A member of the cluster was found, which proves that all replicas of its proposal have accepted. */
  | { readonly kind: "exists"; readonly clusterId: string }
  /** This node rejects all proposals from now on. It must not have accepted a proposal. */
  | { readonly kind: "ineligible"; readonly why: string }
  /** The latest `save` is durable. */
  | { readonly kind: "saved" };

export type BootstrapEffect =
  /** Persists the state. Later messages wait for `saved`. */
  | { readonly kind: "save"; readonly state: BootstrapState }
  | { readonly kind: "send"; readonly to: NodeId; readonly message: BootstrapMessage }
  /** The cluster exists, so its `_meta` stream can be created. Emitted once. */
  | { readonly kind: "exists"; readonly proposal: Proposal }
  /** A proposal has failed. The driver logs it. */
  | { readonly kind: "ended"; readonly proposal: Proposal; readonly by: ReplicaId; readonly why: string }
  | { readonly kind: "wake"; readonly atMs: number };

export interface BootstrapOptions {
  readonly self: ReplicaId;
  /** Number of voters in the new cluster. */
  readonly expect: number;
  /** If set, the reason why this node rejects all proposals: it has a cluster, or only joins existing ones. */
  readonly ineligible: string | undefined;
  readonly state: BootstrapState;
  readonly random: () => number;
  readonly newClusterId: () => string;
  /** The level for a proposal of these replicas. */
  readonly levelOf?: ((replicas: readonly ReplicaId[]) => string | undefined) | undefined;
}

/** Interval at which the proposal is resent to replicas that haven't answered. */
const proposeAgainMs = 500;
/** Bounds of the random delay after a failed proposal. */
const retryMinMs = 500;
const retryMaxMs = 3_000;
/** Maximum number of failed proposals that a node stores. */
const rejectedMax = 64;
const exhausted = `${rejectedMax} proposals have failed. Start one node without --seeds, and let the others join it`;

/** One node's state machine for the bootstrap agreement. */
export class Bootstrap {
  readonly #options: BootstrapOptions;
  /** If set, the reason why this node rejects all proposals. */
  #ineligible: string | undefined;
  #accepted: Proposal | undefined;
  #rejected: readonly string[];
  #exists = false;
  #seen: readonly ReplicaId[] = [];
  /** Replicas that accepted the same proposal as this node. */
  #acceptedBy = new Set<ReplicaId>();
  #saving = 0;
  #heldBack: BootstrapEffect[] = [];
  #out: BootstrapEffect[] = [];
  #proposeAgainAtMs = Number.POSITIVE_INFINITY;
  #proposeAtMs: number;
  #nowMs = 0;

  constructor(options: BootstrapOptions, nowMs: number) {
    const { state, ineligible } = options;
    this.#options = options;
    this.#ineligible = ineligible;
    this.#accepted = state.accepted;
    this.#rejected = state.refused;
    this.#nowMs = nowMs;
    this.#proposeAtMs = nowMs;
    if (this.#accepted && ineligible === undefined) this.#proposeAgainAtMs = nowMs;
  }

  /** Replicas that haven't answered the proposal which this node accepted. The cluster needs each of them. */
  get waitsFor(): readonly ReplicaId[] {
    if (!this.#accepted || this.#exists) return [];
    return this.#accepted.replicas.filter((replica) => !this.#acceptedBy.has(replica));
  }

  /** The accepted proposal. Becomes undefined again if another node rejects the proposal. */
  get accepted(): Proposal | undefined {
    return this.#accepted;
  }

  /** Applies one input. `nowMs` is the time of a monotonic clock. */
  step(input: BootstrapInput, nowMs: number): BootstrapEffect[] {
    this.#nowMs = Math.max(nowMs, this.#nowMs);
    switch (input.kind) {
      case "tick":
        break;
      case "seen":
        this.#seen = input.replicas;
        break;
      case "message":
        this.#onMessage(input.message);
        break;
      case "exists":
        this.#onExists(input.clusterId);
        break;
      case "ineligible":
        assert(this.#accepted === undefined, "a node that has accepted a proposal must not become ineligible");
        this.#ineligible = input.why;
        break;
      case "saved":
        this.#saving -= 1;
        if (this.#saving === 0) this.#out.push(...this.#heldBack.splice(0));
        break;
    }
    this.#passTime();
    const out = this.#out;
    this.#out = [];
    out.push({
      kind: "wake",
      atMs: Math.min(this.#proposeAgainAtMs, this.#mayPropose() ? this.#proposeAtMs : Number.POSITIVE_INFINITY),
    });
    return out;
  }

  #onMessage(message: BootstrapMessage): void {
    switch (message.kind) {
      case "propose":
        this.#onPropose(message);
        return;
      case "accepted":
        if (this.#accepted?.clusterId === message.clusterId) this.#countAcceptance(message.from);
        return;
      case "refused":
        this.#onRejected(message);
        return;
    }
  }

  #onPropose({ proposal, from }: Extract<BootstrapMessage, { kind: "propose" }>): void {
    const { self } = this.#options;
    const { clusterId, replicas } = proposal;
    if (this.#accepted?.clusterId === clusterId) {
      this.#send(from, { kind: "accepted", from: self, clusterId });
      this.#countAcceptance(from);
      return;
    }
    const why = this.#rejectionOf(proposal);
    if (why !== undefined) {
      // Once `rejectedMax` is reached, further rejections need not be stored: the node rejects every proposal anyway.
      if (!this.#isExhausted && !this.#rejected.includes(clusterId)) this.#reject(clusterId);
      this.#send(from, { kind: "refused", from: self, clusterId, why });
      return;
    }
    this.#accept(proposal);
    if (replicas.includes(from)) this.#acceptedBy.add(from);
    this.#send(from, { kind: "accepted", from: self, clusterId });
  }

  #rejectionOf({ clusterId, replicas }: Proposal): string | undefined {
    const { self } = this.#options;
    if (this.#ineligible !== undefined) return this.#ineligible;
    if (this.#rejected.includes(clusterId)) return "it rejected this cluster before";
    if (this.#isExhausted) return exhausted;
    if (this.#exists || this.#accepted) return `it agreed to bootstrap cluster ${this.#accepted?.clusterId}`;
    return replicas.includes(self) ? undefined : "the proposal names the right node, but the wrong disk";
  }

  #accept(proposal: Proposal): void {
    this.#accepted = proposal;
    this.#acceptedBy = new Set([this.#options.self]);
    this.#save();
    this.#proposeAgainAtMs = this.#nowMs;
  }

  #reject(clusterId: string): void {
    // Rejections are permanent. A node that can't store more of them rejects every further proposal.
    if (!this.#isExhausted) this.#rejected = [...this.#rejected, clusterId];
    this.#save();
  }

  #onRejected({ from, clusterId, why }: Extract<BootstrapMessage, { kind: "refused" }>): void {
    const accepted = this.#accepted;
    // Only the replicas of the proposal can reject it. A node whose disk was replaced answers as a new replica. That
    // rejection doesn't count, because the node's former replica may have accepted.
    if (accepted?.clusterId !== clusterId || !accepted.replicas.includes(from) || this.#exists) return;
    this.#giveUp(accepted, from, why);
  }

  /** Gives up a proposal that another node rejected, so that this node can accept another one. */
  #giveUp(proposal: Proposal, by: ReplicaId, why: string): void {
    this.#accepted = undefined;
    this.#proposeAgainAtMs = Number.POSITIVE_INFINITY;
    this.#reject(proposal.clusterId);
    this.#out.push({ kind: "ended", proposal, by, why });
    this.#proposeAtMs = this.#nowMs + retryMinMs + this.#options.random() * (retryMaxMs - retryMinMs);
  }

  #countAcceptance(from: ReplicaId): void {
    const accepted = this.#accepted;
    if (!accepted?.replicas.includes(from) || this.#exists) return;
    this.#acceptedBy.add(from);
    this.#checkAccepted(accepted);
  }

  #onExists(clusterId: string): void {
    const accepted = this.#accepted;
    if (accepted?.clusterId !== clusterId || this.#ineligible !== undefined) return;
    // The cluster exists, so every replica has accepted it. Don't wait for their answers: some replicas may no longer
    // be able to answer.
    for (const replica of accepted.replicas) this.#acceptedBy.add(replica);
    this.#checkAccepted(accepted);
  }

  #checkAccepted(accepted: Proposal): void {
    // This node's own acceptance doesn't count until it is durable.
    if (this.#exists || this.#saving > 0 || !accepted.replicas.every((replica) => this.#acceptedBy.has(replica)))
      return;
    this.#exists = true;
    this.#proposeAgainAtMs = Number.POSITIVE_INFINITY;
    this.#out.push({ kind: "exists", proposal: accepted });
  }

  #passTime(): void {
    const { self, newClusterId, expect } = this.#options;
    if (this.#mayPropose() && this.#nowMs >= this.#proposeAtMs) {
      const replicas = [...this.#seen].sort().slice(0, expect);
      const level = this.#options.levelOf?.(replicas);
      this.#accept({ clusterId: newClusterId(), replicas, ...(level && { level }) });
    }
    const accepted = this.#accepted;
    if (!accepted || this.#ineligible !== undefined) return;
    this.#acceptedBy.add(self);
    this.#checkAccepted(accepted);
    if (this.#nowMs < this.#proposeAgainAtMs) return;
    this.#proposeAgainAtMs = this.#nowMs + proposeAgainMs;
    for (const replica of accepted.replicas) {
      if (this.#acceptedBy.has(replica)) continue;
      this.#send(replica, { kind: "propose", from: self, proposal: accepted });
    }
  }

  /** Whether this node is the one to propose a cluster: it sees enough nodes, and has the lowest name among them. */
  #mayPropose(): boolean {
    const { self, expect } = this.#options;
    if (this.#ineligible !== undefined || this.#isExhausted || this.#accepted || this.#exists) return false;
    if (this.#seen.length < expect) return false;
    return [...this.#seen].sort()[0] === self;
  }

  get #isExhausted(): boolean {
    return this.#rejected.length >= rejectedMax;
  }

  #save(): void {
    this.#saving += 1;
    this.#out.push({ kind: "save", state: { accepted: this.#accepted, refused: this.#rejected } });
  }

  /** Sends a message as soon as all earlier saves are durable. */
  #send(to: ReplicaId, message: BootstrapMessage): void {
    const effects = this.#saving > 0 ? this.#heldBack : this.#out;
    effects.push({ kind: "send", to: nodeOf(to), message });
  }
}
