/**
 * Keeps a leader from accepting records that a majority of its voters has no space for. They would never be committed,
 * and would block all later batches, including the trims and deletions that free space.
 * Every request in a session and every call says whether its sender has reached its reserve. So heartbeat responses
 * keep a leader up to date, and votes a new leader. Raft's safety doesn't depend on these reports.
 * @module
 */

import { freeSpaceReserve } from "../model/disk-advice.ts";
import { type Group, isMajority } from "../raft/group.ts";
import type { RaftNode } from "../raft/node.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";
import type { RaftDriverOptions } from "./driver-options.ts";

export class PeerSpace {
  readonly #core: RaftNode;
  readonly #options: RaftDriverOptions;
  readonly #atReserve = new Set<NodeId>();

  constructor(core: RaftNode, options: RaftDriverOptions) {
    this.#core = core;
    this.#options = options;
  }

  /** This node's own report. Other shortages, such as of file handles, stop only some appends. */
  get isAtReserve(): boolean {
    return this.#options.folder.noSpace?.code === freeSpaceReserve;
  }

  reported(node: NodeId, isAtReserve: boolean): void {
    if (isAtReserve) this.#atReserve.add(node);
    else this.#atReserve.delete(node);
  }

  /** Whether a leader can't commit without a follower that has reached its reserve. The log checks the local disk. */
  needsFullVoter({ role, self, log }: Group): boolean {
    if (this.#atReserve.size === 0 || role.kind !== "leader") return false;
    const { clock, settings } = this.#options;
    // The voters of a new leader may still be opening their sessions.
    const isNew = clock.monotonicMs() < role.electedAtMs + settings.electionMaxMs;
    const isUp = (voter: ReplicaId) => voter === self || isNew || this.#core.followers.isAlive(nodeOf(voter));
    const isFull = (voter: ReplicaId) => this.#atReserve.has(nodeOf(voter));
    return log.voters.some(isFull) && !isMajority(log.voters, (voter) => isUp(voter) && !isFull(voter));
  }
}
