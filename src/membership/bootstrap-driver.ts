/**
 * Runs the bootstrap agreement (`bootstrap.ts`) on this node: its timer, its durable state and its messages.
 * @module
 */
import type { Logger } from "pino";
import type { Clock, Timer } from "../host/clock.ts";
import type { NodeId, ReplicaId } from "../raft/types.ts";
import {
  Bootstrap,
  type BootstrapEffect,
  type BootstrapInput,
  type BootstrapMessage,
  type BootstrapOptions,
  type BootstrapState,
  type Proposal,
} from "./bootstrap.ts";
import type { BootstrapFile } from "./bootstrap-file.ts";

export interface BootstrapDriverOptions extends Pick<BootstrapOptions, "levelOf"> {
  readonly self: ReplicaId;
  /** The number of voters in the new cluster. 0 if this node only joins. */
  readonly expect: number;
  /** The cluster that the node already belongs to, if any. */
  readonly clusterId: string | undefined;
  readonly file: BootstrapFile;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly random: () => number;
  readonly newClusterId: () => string;
  /** Sends a message. It may be lost. */
  readonly send: (to: NodeId, message: BootstrapMessage) => void;
  /** Called once, when the cluster exists. */
  readonly exists: (proposal: Proposal) => void;
}

export class BootstrapDriver {
  readonly #options: BootstrapDriverOptions;
  readonly #core: Bootstrap;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: BootstrapDriverOptions) {
    const { self, file, random, newClusterId, levelOf, clock } = options;
    const expect = options.expect === 0 ? Number.POSITIVE_INFINITY : options.expect;
    // A repair that replaces the disk id keeps the file. The former disk's promise doesn't bind the new one.
    const { accepted, refused } = file.agreement;
    const state = { accepted: accepted?.replicas.includes(self) ? accepted : undefined, refused };
    const ineligible = whyIneligible(options, state);
    this.#options = options;
    this.#core = new Bootstrap({ self, expect, ineligible, state, random, newClusterId, levelOf }, clock.monotonicMs());
    this.#step({ kind: "tick" });
  }

  /** The accepted proposal, unless this node knows that another node rejected it. */
  get accepted(): Proposal | undefined {
    return this.#core.accepted;
  }

  /** Replicas that have not answered the accepted proposal yet. */
  get waitsFor(): readonly ReplicaId[] {
    return this.#core.waitsFor;
  }

  /** Sets the replicas that could bootstrap a cluster now, including this one. */
  setCandidates(replicas: readonly ReplicaId[]): void {
    this.#step({ kind: "seen", replicas });
  }

  receive(message: BootstrapMessage): void {
    this.#step({ kind: "message", message });
  }

  /** Reports that a member of the cluster `clusterId` was found. */
  memberFound(clusterId: string): void {
    this.#step({ kind: "exists", clusterId });
  }

  /** Reports that this node has joined a cluster. The node must not have accepted a proposal. */
  joined(clusterId: string): void {
    this.#step({ kind: "ineligible", why: `it belongs to cluster ${clusterId}` });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #step(input: BootstrapInput): void {
    if (this.#isStopped) return;
    for (const effect of this.#core.step(input, this.#options.clock.monotonicMs())) this.#execute(effect);
  }

  #execute(effect: BootstrapEffect): void {
    const { file, send, exists, logger, clock } = this.#options;
    switch (effect.kind) {
      case "save":
        file.saveAgreement(effect.state).then(
          () => this.#step({ kind: "saved" }),
          (error: unknown) => {
            // Messages that depend on the save are never sent, so the node drops out of the agreement until it
            // restarts.
            logger.error(
              { err: error },
              "Cannot save which cluster this node agreed to bootstrap. Check its disk, then restart the node",
            );
          },
        );
        return;
      case "send":
        send(effect.to, effect.message);
        return;
      case "exists":
        exists(effect.proposal);
        return;
      case "ended":
        logger.info(
          { clusterId: effect.proposal.clusterId, by: effect.by },
          `The cluster ${effect.proposal.clusterId} was not bootstrapped: replica ${effect.by} declined to take part, because ${effect.why}`,
        );
        return;
      case "wake":
        this.#timer?.cancel();
        this.#timer = undefined;
        if (effect.atMs === Number.POSITIVE_INFINITY) return;
        this.#timer = clock.after(Math.max(effect.atMs - clock.monotonicMs(), 0), () => this.#step({ kind: "tick" }));
        return;
    }
  }
}

function whyIneligible(
  { clusterId, expect }: BootstrapDriverOptions,
  { accepted }: BootstrapState,
): string | undefined {
  if (clusterId !== undefined) return `it belongs to cluster ${clusterId}`;
  // A proposal that was accepted before a restart still binds the node.
  return expect === 0 && !accepted ? "its node only joins existing clusters" : undefined;
}
