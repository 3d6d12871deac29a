/**
 * Shares the thread among clients, by deficit round robin over measured time.
 * - Work for a client asks for a turn before each step. The time until the next request is charged to that client.
 * - In a *round*, each client has a quantum. A client that stays within it doesn't wait. The further steps of any other
 *   client wait, in order, for the next rounds.
 * - A backend works for all users, so it has the quantum of each one that is active.
 * - Raft, gossip and the disk ask for no turns. The event loop serves them between any two rounds.
 * - An append needs a dozen iterations of the event loop, on two nodes, and would meet a greedy client's step in each.
 *   So while other clients are active, a user that has had more than its share of the time sits out rounds.
 * @module
 */

import { nextTick } from "node:process";
import { setNewest } from "../base/bounded-map.ts";
import { RecentValues } from "../base/recent-values.ts";
import type { EventLoop, Timer } from "../host/clock.ts";
import type { Limits } from "../model/limits.ts";
import type { Lane } from "../model/turn-lane.ts";
import { ActiveClients, activeMs } from "./active-clients.ts";

export const quantumMs = 2;
/** For a client that has the cluster to itself. A longer quantum makes larger batches. */
export const soleQuantumMs = 20;
/** A backend's quantum stops growing with this number of active users. */
const servedUsersMax = soleQuantumMs / quantumMs;
/** Limit on a round, however many clients there are. */
export const roundMaxMs = 25;
/** A longer step is probably a pause of the whole process, which the client didn't cause. */
const debtMaxMs = 50;
/** Sockets, replication and garbage collection add about as much again, and can't be measured for each client. */
const measuredPart = 1 / 2;
/** A user may use this much time at once, whatever its share. It covers an upload of 10 MB. */
export const userBurstMs = 400;
const restMaxMs = 1_000;
/** Limit on the users whose use is remembered. */
const usersMax = 20_000;
/**
 * Steps that one event wakes may all ask before the first has done its work. So a step also claims an estimate of its
 * time, in advance.
 */
export const stepEstimateMs = 0.01;
const estimateBytesPerMs = 128 << 10;

/** A call, or a request that is being rejected. */
export interface TurnTaker {
  readonly clientName: string;
  /** Whether the client is one of an application's users. A backend works for all of them, and never sits out. */
  readonly isUser: boolean;
  /** False for monitoring, and for the calls that nodes make for themselves. They make no client active. */
  readonly usesStreams: boolean;
  /** Whether the call has begun work that has an end. It goes before its client's other calls, or none would finish. */
  readonly isFinishing: boolean;
  /** The wait for a turn ends when `listener` is called. Returns a function that unsubscribes. */
  onEnd(listener: () => void): () => void;
}

interface Waiter {
  readonly estimateMs: number;
  readonly sinceMs: number;
  readonly resume: () => void;
}

/** The steps of finishing calls, and the others. */
type Waiters = readonly [Set<Waiter>, Set<Waiter>];

/** One client's use of one lane in this round. */
interface Account {
  readonly client: string;
  readonly isUser: boolean;
  readonly lane: Lane;
  /** The quantum, less the debt from earlier rounds. */
  creditMs: number;
  spentMs: number;
  claimedMs: number;
  restsUntilMs: number;
  /** Whether the end of each step is looked for. Otherwise `spentMs` may include unrelated events. */
  isExact: boolean;
}

export class Turns {
  readonly clients = new ActiveClients();
  /** The number of steps that have had to wait. */
  waitedCount = 0;
  readonly #clock: EventLoop;
  readonly #userShare: number;
  readonly #accounts: Record<Lane, Map<string, Account>> = { calls: new Map(), bulk: new Map(), probes: new Map() };
  /** The first account is served next. */
  readonly #waiting = new Map<Account, Waiters>();
  /** By lane and user: when its share will have paid for the time that it has used. */
  readonly #paidAtMs = new RecentValues<number>(usersMax);
  /** When the latest users had a round. */
  readonly #servedAtMs = new Map<string, number>();
  /** Undefined between rounds. */
  #roundEndMs: number | undefined;
  #charged: Account | undefined;
  #chargedUntilMs = 0;
  #awaitsStepEnd = false;
  /** The account whose waiters are being resumed. A resumed step may take further steps ahead of the others. */
  #resumed: Account | undefined;
  /** Set while only resting users wait. */
  #restTimer: Timer | undefined;

  constructor(clock: EventLoop, { clientShareMaxPercent }: Pick<Limits, "clientShareMaxPercent">) {
    this.#userShare =
      clientShareMaxPercent < 100 ? (measuredPart * clientShareMaxPercent) / 100 : Number.POSITIVE_INFINITY;
    this.#clock = clock;
  }

  /** The number of users whose use is remembered, counted per lane. */
  get billedCount(): number {
    return this.#paidAtMs.size;
  }

  /**
   * Returns undefined if a step may run now. Otherwise resolves when it may, or when its taker has ended.
   * @param bytes The size of the data that the step will process.
   */
  take(taker: TurnTaker, bytes = 0, lane: Lane = "calls"): Promise<void> | undefined {
    const nowMs = this.#enterRound();
    if (taker.usesStreams) this.clients.add(taker.clientName, nowMs);
    const account = this.#accountOf(taker, lane, nowMs);
    const estimateMs = stepEstimateMs + bytes / estimateBytesPerMs;
    const isNext = account === this.#resumed || !this.#waiting.has(account);
    if (!isNext || !this.#mayRun(account, nowMs)) return this.#wait(taker, account, estimateMs);
    account.claimedMs += estimateMs;
    this.#charged = account;
    if (account.isExact && !this.#awaitsStepEnd && this.#resumed === undefined) void this.#chargeUntilStepEnd();
    return undefined;
  }

  /** Stops charging for the last step. Only needed if work for other clients is likely to follow in the same event. */
  stepEnded(): void {
    this.#charge();
    this.#charged = undefined;
  }

  /** Counts work on `bytes` that happens outside the client's turns, in the log or on other nodes. */
  caused({ clientName, isUser }: TurnTaker, bytes: number, lane: Lane = "calls"): void {
    if (!isUser) return;
    this.#bill(lane + clientName, bytes / estimateBytesPerMs, this.#clock.monotonicMs());
    // Otherwise all its steps of this round would run, and pay for one rest together.
    const account = this.#accounts[lane].get(clientName);
    if (account?.isExact) account.restsUntilMs = this.#restEndMs(account);
  }

  /** Whether a client's next step may have to wait for more than one round. */
  isBehind(taker: TurnTaker): boolean {
    const nowMs = this.#enterRound();
    const account = this.#accountOf(taker, "calls", nowMs);
    return this.#waiting.has(account) || !hasCredit(account, nowMs);
  }

  /** The longest time that a call has been waiting. A user's backlog is no overload of the node, and doesn't count. */
  get backlogMs(): number {
    const nowMs = this.#clock.monotonicMs();
    let sinceMs = nowMs;
    for (const [{ isUser, lane }, queues] of this.#waiting) {
      if (isUser || lane !== "calls") continue;
      for (const [first] of queues) sinceMs = Math.min(sinceMs, first?.sinceMs ?? nowMs);
    }
    return nowMs - sinceMs;
  }

  /** Begins a round, unless one is running. Returns the time. */
  #enterRound(): number {
    const nowMs = this.#charge();
    if (this.#roundEndMs === undefined) {
      this.#roundEndMs = nowMs + roundMaxMs;
      this.#clock.nextIteration(this.#endRound);
    }
    return nowMs;
  }

  /** Charges the running step, and returns the time. */
  #charge(): number {
    const nowMs = this.#clock.monotonicMs();
    if (this.#charged !== undefined) this.#charged.spentMs += nowMs - this.#chargedUntilMs;
    this.#chargedUntilMs = nowMs;
    return nowMs;
  }

  /** A step is over when no microtask is left. A tick that a microtask schedules runs at that time. */
  async #chargeUntilStepEnd(): Promise<void> {
    this.#awaitsStepEnd = true;
    await undefined;
    await new Promise(nextTick);
    this.#awaitsStepEnd = false;
    this.stepEnded();
  }

  #accountOf({ clientName: client, isUser }: TurnTaker, lane: Lane, nowMs: number): Account {
    const known = this.#accounts[lane].get(client);
    if (known !== undefined) return known;
    const account = { client, isUser, lane, creditMs: 0, spentMs: 0, claimedMs: 0, restsUntilMs: 0, isExact: false };
    this.#open(account, nowMs);
    return account;
  }

  #open(account: Account, nowMs: number): void {
    const { client, isUser, lane } = account;
    const isShared = this.clients.hasOtherThan(client, nowMs);
    const debtMs = Math.min(Math.max(account.spentMs - account.creditMs, 0), debtMaxMs);
    if (isUser) setNewest(this.#servedAtMs, client, nowMs, servedUsersMax);
    const quanta = isUser || lane !== "calls" ? 1 : this.#activeUsers(nowMs) || 1;
    account.creditMs = (isShared ? quanta * quantumMs : soleQuantumMs) - debtMs;
    account.spentMs = 0;
    account.claimedMs = 0;
    account.isExact = isUser && isShared;
    const restsUntilMs = isUser ? this.#restEndMs(account) : 0;
    account.restsUntilMs = isShared ? restsUntilMs : 0;
    if (restsUntilMs > nowMs || this.#waiting.has(account)) this.clients.refresh(client, nowMs);
    this.#accounts[lane].set(client, account);
  }

  #activeUsers(nowMs: number): number {
    let count = 0;
    for (const atMs of this.#servedAtMs.values()) if (atMs > nowMs - activeMs) count++;
    return count;
  }

  #restEndMs({ client, lane }: Account): number {
    return (this.#paidAtMs.get(lane + client) ?? 0) - userBurstMs / this.#userShare;
  }

  #bill(key: string, usedMs: number, nowMs: number): void {
    const paidAtMs = Math.max(this.#paidAtMs.get(key) ?? 0, nowMs) + usedMs / this.#userShare;
    this.#paidAtMs.sweep((atMs) => atMs <= nowMs);
    this.#paidAtMs.set(key, Math.min(paidAtMs, nowMs + userBurstMs / this.#userShare + restMaxMs));
  }

  #mayRun(account: Account, nowMs: number): boolean {
    return hasCredit(account, nowMs) && (account.lane === "probes" || nowMs < (this.#roundEndMs ?? 0));
  }

  #wait(taker: TurnTaker, account: Account, estimateMs: number): Promise<void> {
    this.waitedCount++;
    this.#charged = this.#resumed;
    if (!this.#waiting.has(account) && !account.isExact) account.spentMs = Math.min(account.spentMs, account.creditMs);
    const queues: Waiters = this.#waiting.get(account) ?? [new Set(), new Set()];
    this.#waiting.set(account, queues);
    const waiters = queues[taker.isFinishing ? 0 : 1];
    return new Promise((resolve) => {
      let stop: (() => void) | undefined;
      const resume = () => {
        waiters.delete(waiter);
        stop?.();
        resolve();
      };
      const waiter = { estimateMs, sinceMs: this.#chargedUntilMs, resume };
      waiters.add(waiter);
      stop = taker.onEnd(resume);
    });
  }

  readonly #endRound = (): void => {
    const nowMs = this.#charge();
    this.#charged = undefined;
    this.#roundEndMs = undefined;
    this.#restTimer?.cancel();
    const { calls, bulk, probes } = this.#accounts;
    for (const accounts of [calls, bulk, probes]) {
      if (accounts.size === 0) continue;
      for (const { client, isUser, lane, spentMs, claimedMs } of accounts.values()) {
        if (isUser && claimedMs > 0)
          this.#bill(lane + client, Math.max(Math.min(spentMs, debtMaxMs), claimedMs), nowMs);
      }
      accounts.clear();
    }
    if (this.#waiting.size > 0) this.#planRound(nowMs);
  };

  #planRound(nowMs: number): void {
    let dueMs = Number.POSITIVE_INFINITY;
    for (const account of this.#waiting.keys()) {
      this.#open(account, nowMs);
      dueMs = Math.min(dueMs, account.restsUntilMs);
    }
    if (dueMs > nowMs) {
      this.#restTimer = this.#clock.after(dueMs - nowMs, () => this.#roundEndMs ?? this.#endRound());
      return;
    }
    this.#roundEndMs = nowMs + roundMaxMs;
    // The output of the last round is written first.
    this.#clock.nextIteration(() => void this.#resumeWaiting());
  }

  async #resumeWaiting(): Promise<void> {
    // New arrivals may have used up the round, and must not starve the waiters.
    const endMs = this.#charge() + roundMaxMs;
    this.#roundEndMs = endMs;
    // Behind hundreds of users, a backend would get a turn only in every fiftieth round.
    for (const [account, queues] of [...this.#waiting].sort(([a], [b]) => Number(a.isUser) - Number(b.isUser))) {
      if (this.#chargedUntilMs >= endMs) break;
      this.#resumed = account;
      for (const waiters of queues) {
        for (const { estimateMs, resume } of waiters) {
          if (!this.#mayRun(account, this.#chargedUntilMs)) break;
          this.#charged = account;
          account.claimedMs += estimateMs;
          resume();
          await this.#chargeUntilStepEnd();
        }
      }
      this.#waiting.delete(account);
      if (queues.some(({ size }) => size > 0)) this.#waiting.set(account, queues);
    }
    this.#resumed = undefined;
    this.#clock.nextIteration(this.#endRound);
  }
}

function hasCredit({ creditMs, spentMs, claimedMs, restsUntilMs }: Account, nowMs: number): boolean {
  return spentMs < creditMs && claimedMs < creditMs && restsUntilMs <= nowMs;
}
