/**
 * The dormant replicas that have no objects. Such a replica is its log, and a row with what this process has learned
 * about it. Without the row, it would be like a replica after a restart.
 * See also: which streams have objects (`stream/resident-streams.ts`).
 * @module
 */
import { IdRows } from "../base/id-rows.ts";
import type { LogFacts } from "../log/state/types.ts";
import type { Group } from "../raft/group.ts";
import { type LaterVoters, votersInForce } from "../raft/log-view.ts";
import type { LogEnd, ReplicaId } from "../raft/types.ts";

/** What is known of a replica without creating its objects. `ReplicaGroup` documents the fields. */
export interface ReplicaFacts extends Pick<ReplicaMemory, "lastChange" | "sameEnds" | "wasCurrent"> {
  readonly group: number;
  readonly self: ReplicaId;
  readonly state: Group | undefined;
  readonly voters: readonly ReplicaId[];
  readonly last: LogEnd;
  readonly storedCommit: number;
  readonly hasUncommitted: boolean;
  readonly isOnDemand: boolean;
  readonly isDormant: boolean;
  readonly isOpening: boolean;
  readonly isSoleVoter: boolean;
  readonly awaitsGuard: boolean;
}

/** What outlives the objects of a replica. `ReplicaGroup` documents the fields. */
export interface ReplicaMemory {
  readonly lastChange: number;
  readonly sameEnds: number;
  readonly wasCurrent: boolean;
  /** See `Replica.isIncomplete`. */
  readonly isComplete: boolean;
  /** The guard of the start has let the replica take part. */
  readonly hasPassedGuard: boolean;
  readonly mayHaveLostBatches: boolean;
  readonly laterVoters: LaterVoters | undefined;
}

/** Tells which replicas are idle. Without one, none is. */
export interface IdleSource {
  /** The log of a replica that takes part in replication, and has no objects. */
  logOf(group: number): LogFacts | undefined;
  selfOf(log: LogFacts): ReplicaId;
  /** Creates the objects of such a replica. */
  open(group: number): void;
}

// A row is one number. These are its bits, which leaves 37 for `lastChange`.
const Bit = { wasCurrent: 1, isComplete: 2, hasPassedGuard: 4, mayHaveLostBatches: 8 } as const;
const sameEndsUnit = 2 ** 4;
const changeUnit = 2 ** 16;

export class IdleReplicas {
  source: IdleSource | undefined;
  readonly #votersOf: (log: LogFacts, self: ReplicaId) => readonly ReplicaId[];
  readonly #rows = new IdRows("bits");
  /** Only replicas on an old copy of a disk have these, until they have caught up. */
  readonly #laterVoters = new Map<number, LaterVoters>();
  #latestChange = 0;

  constructor(votersOf: (log: LogFacts, self: ReplicaId) => readonly ReplicaId[]) {
    this.#votersOf = votersOf;
  }

  peek(group: number): ReplicaFacts | undefined {
    const { source } = this;
    const log = source?.logOf(group);
    if (source === undefined || log === undefined) return undefined;
    const self = source.selfOf(log);
    return new IdleReplica(log, self, this.#votersOf(log, self), this.memoryOf(group));
  }

  memoryOf(group: number): ReplicaMemory {
    const row = this.#rows.get(group, "bits");
    const bits = row % changeUnit;
    return {
      lastChange: (row - bits) / changeUnit,
      sameEnds: Math.floor(bits / sameEndsUnit),
      wasCurrent: (bits & Bit.wasCurrent) !== 0,
      isComplete: (bits & Bit.isComplete) !== 0,
      hasPassedGuard: (bits & Bit.hasPassedGuard) !== 0,
      mayHaveLostBatches: (bits & Bit.mayHaveLostBatches) !== 0,
      laterVoters: this.#laterVoters.get(group),
    };
  }

  /** Replaces the given fields. */
  remember(group: number, changes: Partial<ReplicaMemory>): void {
    const memory = Object.assign(this.memoryOf(group), changes);
    const bits =
      (memory.wasCurrent ? Bit.wasCurrent : 0) |
      (memory.isComplete ? Bit.isComplete : 0) |
      (memory.hasPassedGuard ? Bit.hasPassedGuard : 0) |
      (memory.mayHaveLostBatches ? Bit.mayHaveLostBatches : 0);
    const sameEnds = memory.sameEnds * sameEndsUnit < changeUnit ? memory.sameEnds : 0;
    this.#rows.set(group, "bits", memory.lastChange * changeUnit + sameEnds * sameEndsUnit + bits);
    this.#latestChange = Math.max(this.#latestChange, memory.lastChange);
    if (memory.laterVoters) this.#laterVoters.set(group, memory.laterVoters);
    else this.#laterVoters.delete(group);
  }

  forget(group: number): void {
    this.#rows.delete(group);
    this.#laterVoters.delete(group);
  }

  /** The groups from `startId` on whose rows have a `lastChange` of at least `change`, in ascending order. */
  *changedSince(change: number, startId: number): Iterable<number> {
    if (change > this.#latestChange) return;
    for (let id = this.#rows.next(startId); id !== undefined; id = this.#rows.next(id + 1)) {
      if (this.#rows.get(id, "bits") >= change * changeUnit) yield id;
    }
  }
}

class IdleReplica implements ReplicaFacts {
  readonly self: ReplicaId;
  readonly state = undefined;
  readonly isOnDemand = true;
  readonly isDormant = true;
  readonly isOpening = false;
  readonly #log: LogFacts;
  readonly #storedVoters: readonly ReplicaId[];
  readonly #memory: ReplicaMemory;

  constructor(log: LogFacts, self: ReplicaId, storedVoters: readonly ReplicaId[], memory: ReplicaMemory) {
    this.self = self;
    this.#log = log;
    this.#storedVoters = storedVoters;
    this.#memory = memory;
  }

  get group(): number {
    return this.#log.group;
  }

  get voters(): readonly ReplicaId[] {
    return votersInForce(this.#storedVoters, this, this.#memory.laterVoters);
  }

  get isSoleVoter(): boolean {
    const { voters } = this;
    return voters.length === 1 && voters[0] === this.self;
  }

  get last(): LogEnd {
    const { term, index } = this.#log.durableEnd;
    return { term, end: index };
  }

  get storedCommit(): number {
    return Math.max(this.#log.knownCommit, this.#log.base.index + 1);
  }

  get hasUncommitted(): boolean {
    return this.storedCommit < this.#log.durableEnd.index;
  }

  get lastChange(): number {
    return this.#memory.lastChange;
  }

  get sameEnds(): number {
    return this.#memory.sameEnds;
  }

  get wasCurrent(): boolean {
    return this.#memory.wasCurrent;
  }

  get awaitsGuard(): boolean {
    return this.isSoleVoter && !this.#memory.hasPassedGuard;
  }
}
