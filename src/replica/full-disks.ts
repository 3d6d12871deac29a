/**
 * Replication beside full disks. A full leader hands over to another voter, and a full follower sends its readers away.
 * No leader accepts records that a majority of its voters has no space for: they would never be committed, and would
 * block all later batches, including the trims and deletions that free space.
 * Every request in a session and every call says whether its sender has reached its reserve. So heartbeat responses
 * keep a leader up to date, and votes a new leader. Raft's safety doesn't depend on these reports.
 * @module
 */

import { freeSpaceReserve } from "../model/disk-advice.ts";
import { metaGroup } from "../model/stream-name.ts";
import { type Group, isMajority } from "../raft/group.ts";
import type { RaftNode } from "../raft/node.ts";
import { type NodeId, nodeOf, type ReplicaId } from "../raft/types.ts";
import type { RaftDriverOptions } from "./driver-options.ts";
import type { Consensus, ReplicaMachine } from "./types.ts";

/** The members of `ReplicaGroup` that this module uses. That class documents them. */
interface Stored extends Pick<Consensus, "log" | "leadingTerm"> {
  readonly state: Group | undefined;
  readonly machine: Pick<ReplicaMachine, "isArchiving"> | undefined;
  notifyRole(): void;
  transfer(): Promise<void>;
}

/** How long a leader that has left because of a full disk stays the next time, if other disks seem to be full too. */
const fullLeaderMinMs = 60_000;

export class FullDisks {
  readonly #core: RaftNode;
  readonly #options: RaftDriverOptions;
  readonly #atReserve = new Set<NodeId>();
  /** The end of a log when the disk last had no space for a received batch. */
  readonly #stuckAt = new WeakMap<Stored, number>();
  /** When a replica last transferred leadership because the disk was full, and the end of its log then. */
  readonly #left = new WeakMap<Stored, { readonly atMs: number; readonly offset: number }>();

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
  needsFullVoter({ group, role, self, log }: Group): boolean {
    // Followers may use their whole reserve for the catalogue.
    if (this.#atReserve.size === 0 || role.kind !== "leader" || group === metaGroup) return false;
    const { clock, settings } = this.#options;
    // The voters of a new leader may still be opening their sessions.
    const isNew = clock.monotonicMs() < role.electedAtMs + settings.electionMaxMs;
    const isUp = (voter: ReplicaId) => voter === self || isNew || this.#core.followers.isAlive(nodeOf(voter));
    const isFull = (voter: ReplicaId) => this.#atReserve.has(nodeOf(voter));
    return log.voters.some(isFull) && !isMajority(log.voters, (voter) => isUp(voter) && !isFull(voter));
  }

  /** The disk had no space for a batch that the replica has received. */
  stuck(replica: Stored): void {
    const { index } = replica.log.durableEnd;
    if (this.#stuckAt.get(replica) === index) return;
    this.#stuckAt.set(replica, index);
    replica.notifyRole();
  }

  isStuck(replica: Stored): boolean {
    return replica.log.durableEnd.index === this.#stuckAt.get(replica) && replica.leadingTerm === undefined;
  }

  /** See `Consensus.transferAway`. */
  transferAway(replica: Stored): void {
    const { state } = replica;
    if (state?.role.kind !== "leader" || state.log.voters.length === 1) return;
    // Another leader would have to reject the appends too.
    if (this.needsFullVoter(state)) return;
    const nowMs = this.#options.clock.monotonicMs();
    // If all disks are full, each rejected append would move the leader. The elections would use up the reserve, and
    // no upload could finish and free the disks.
    const { offset } = replica.log.end;
    const last = this.#left.get(replica);
    const hasJustLeft = last !== undefined && nowMs - last.atMs < fullLeaderMinMs;
    if (hasJustLeft && (last.offset === offset || replica.machine?.isArchiving)) return;
    const left = () => this.#left.set(replica, { atMs: nowMs, offset });
    // The transfer fails if no voter has caught up. The next append that finds the disk full tries again.
    replica.transfer().then(left, () => {});
  }
}
