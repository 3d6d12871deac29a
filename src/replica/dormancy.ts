/**
 * Puts the idle replicas of a node to sleep. A dormant replica keeps its log and its readers, but has no state in the
 * core. A request for a leader wakes it. A round visits only the replicas that are awake.
 * See also: when a replica is idle, and what it must not forget (`raft/dormancy.ts`).
 * @module
 */
import { every } from "../base/every.ts";
import { sleepAtMost } from "../base/sleep.ts";
import { Waker } from "../base/waker.ts";
import type { Timer } from "../host/clock.ts";
import type { Group } from "../raft/group.ts";
import type { Input } from "../raft/inputs.ts";
import type { RaftNode } from "../raft/node.ts";
import { diskOf } from "../raft/types.ts";
import type { RaftDriverOptions } from "./driver-options.ts";
import type { IdleReplicas, ReplicaFacts } from "./idle-replicas.ts";
import type { Consensus, ReplicaMachine } from "./types.ts";

/** The members of `ReplicaGroup` that this module uses. That class documents them. */
interface Sleeper extends Consensus {
  readonly state: Group | undefined;
  readonly machine: Pick<ReplicaMachine, "isClosed" | "wasRead"> | undefined;
  lastChange: number;
  wasCurrent: boolean;
  sameEnds: number;
  sleep(): boolean;
  onRole(listener: () => void): () => void;
}

interface Driver {
  readonly core: RaftNode;
  readonly options: RaftDriverOptions;
  readonly isStopped: boolean;
  readonly idle: Pick<IdleReplicas, "remember">;
  resident(group: number): Sleeper | undefined;
  submit(input: Input): void;
}

/** Rounds in each `quietMs`. */
const roundsPerQuiet = 10;
/** A round ends after this many replicas have fallen asleep, and the next one follows soon. */
const sleepsMax = 200;
const continueMs = 10;
/** Enough for a wake that waits behind hundreds of others, or has to repeat its election. */
const justWokenMs = 5_000;
/** A new stream gets its first reader within this time, and a reader that polls comes back. */
const readerReturnsMs = 250;
/** A replica with uncommitted batches seeks a leader for ever, and would hold up retention and the archive. */
const findLeaderMaxMs = 30_000;

export class Dormancy {
  readonly #driver: Driver;
  /** Only replicas that are awake. */
  readonly #times = new WeakMap<Sleeper, { readonly wokeAtMs: number; readAtMs: number }>();
  #timer: Timer | undefined;
  #changes = 0;

  constructor(driver: Driver) {
    this.#driver = driver;
  }

  get isAllowed(): boolean {
    return this.#timer !== undefined;
  }

  /** From now on idle replicas sleep, and new ones begin dormant. */
  allow(): void {
    const driver = this.#driver;
    if (this.isAllowed || driver.isStopped) return;
    const { clock, settings } = driver.options;
    let hasMore = false;
    const pauseMs = () => (hasMore ? continueMs : settings.quietMs / roundsPerQuiet);
    this.#timer = every(clock, pauseMs, () => {
      hasMore = this.#round();
    });
    driver.submit({ kind: "allowDormancy" });
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** A number above those of all earlier calls. */
  nextChange(): number {
    this.#changes += 1;
    return this.#changes;
  }

  woke(replica: Sleeper): void {
    const nowMs = this.#nowMs;
    this.#times.set(replica, { wokeAtMs: nowMs, readAtMs: nowMs });
  }

  slept(replica: Sleeper): void {
    this.#times.delete(replica);
    replica.sameEnds = 0;
    replica.lastChange = this.nextChange();
  }

  /** Whether a replica has woken so recently that its group may still be electing, or its followers still waking. */
  hasJustWoken(replica: Sleeper): boolean {
    const times = this.#times.get(replica);
    return replica.isOnDemand && times !== undefined && this.#nowMs < times.wokeAtMs + justWokenMs;
  }

  /** Whether no reader, and no other replica, has lately depended on a group's replica. */
  checkUnread(group: number): boolean {
    const replica = this.#driver.resident(group);
    const [times, nowMs] = [replica && this.#times.get(replica), this.#nowMs];
    if (replica === undefined || times === undefined) return false;
    if (replica.machine?.wasRead?.() || replica.state?.pendingFetches.size) times.readAtMs = nowMs;
    return nowMs > times.readAtMs + readerReturnsMs;
  }

  /** See `Consensus.findLeader`. */
  async findLeader(replica: Sleeper): Promise<void> {
    replica.seekLeader();
    if (replica.leadership.kind !== "unknown" || replica.hasEnded) return;
    const waker = new Waker();
    const stop = replica.onRole(() => {
      if (replica.leadership.kind !== "unknown" || replica.isDormant || replica.hasEnded) waker.wake();
    });
    await sleepAtMost(this.#driver.options.clock, waker, findLeaderMaxMs);
    stop();
  }

  /**
   * Notes that the log on another disk has ended where the replica's does, at some time since this process started. If
   * that is so for all voters, the replica has all that was committed before the start, and can be read without an
   * election.
   */
  sameEndOn(replica: ReplicaFacts, disk: string): void {
    // An empty log also equals that of a new replica, which says nothing about the voter that it replaces.
    if (replica.wasCurrent || !replica.isDormant || replica.hasUncommitted || replica.last.term === 0) return;
    if (replica.awaitsGuard) return;
    const { group, voters, self } = replica;
    let same = replica.sameEnds;
    for (const [at, voter] of voters.entries()) if (voter === self || diskOf(voter) === disk) same |= 1 << at;
    // rule all-voters-confirm-the-end: the voter that is missing may be the only one left with later batches
    const learned = { wasCurrent: same === 2 ** voters.length - 1, sameEnds: same };
    const resident = this.#driver.resident(group);
    if (resident) Object.assign(resident, learned);
    else this.#driver.idle.remember(group, learned);
  }

  get #nowMs(): number {
    return this.#driver.options.clock.monotonicMs();
  }

  /** Returns whether more replicas may be idle. */
  #round(): boolean {
    const driver = this.#driver;
    const { core } = driver;
    const { settings } = driver.options;
    const nowMs = this.#nowMs;
    let sleeps = 0;
    for (const g of core.groups()) {
      const replica = driver.resident(g.group);
      const lingers = core.groupCount <= settings.lingeringMaxGroups && !replica?.machine?.isClosed;
      if (core.isIdle(g, nowMs, lingers ? settings.lingerMs : 0) && replica?.sleep()) sleeps += 1;
      if (sleeps === sleepsMax) return true;
    }
    return false;
  }
}
