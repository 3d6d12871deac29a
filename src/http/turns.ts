/**
 * Shares the thread among clients, by deficit round robin over measured time.
 * - Work for a client asks for a turn before each step. The time until the next request is charged to that client.
 * - A *round* is one pass of the event loop, in which each client has a quantum. A client that stays within its
 *   quantum doesn't wait. The further steps of any other client wait, in order, for the next rounds.
 * - Raft, gossip and the disk ask for no turns, so they run between any two rounds.
 * @module
 */
import { nextTick } from "node:process";
import type { Clock } from "../host/clock.ts";

/** An append needs about ten rounds, on two nodes, and each may contain the quantum of a greedy client. */
export const quantumMs = 1;
/** A longer quantum makes larger batches, and delays only the client itself. */
export const soleQuantumMs = 8;
/** A client has the node to itself if no other has had a turn for this long. */
const soleAfterMs = 1_000;
/** Limit on a round, however many clients there are. */
export const roundMaxMs = 25;
/** A longer step is probably a pause of the whole process, which the client didn't cause. */
const debtMaxMs = 50;
/**
 * Steps that one event wakes may all ask before the first has done its work. So a step also claims an estimate of its
 * time, in advance.
 */
export const stepEstimateMs = 0.01;
const estimateBytesPerMs = 128 << 10;

/** A client has a quantum in each lane, so that its bulk reads delay neither its other calls nor its probes. */
export type Lane = "calls" | "bulk" | "probes";

/** A call, or a request that is being rejected. */
export interface TurnTaker {
  readonly clientName: string;
  /** The wait for a turn ends when `listener` is called. Returns a function that unsubscribes. */
  onEnd(listener: () => void): () => void;
}

interface Waiter {
  readonly estimateMs: number;
  readonly sinceMs: number;
  readonly resume: () => void;
}

/** One client's use of one lane in this round. */
interface Account {
  readonly client: string;
  readonly lane: Lane;
  /** Includes the debt from earlier rounds. */
  spentMs: number;
  claimedMs: number;
}

export class Turns {
  /** The number of steps that have had to wait. */
  waitedCount = 0;
  readonly #clock: Clock;
  readonly #accounts: Record<Lane, Map<string, Account>> = { calls: new Map(), bulk: new Map(), probes: new Map() };
  /** The first account is served next. */
  readonly #waiting = new Map<Account, Set<Waiter>>();
  /** Undefined between rounds. */
  #roundEndMs: number | undefined;
  #quantumMs = soleQuantumMs;
  #charged: Account | undefined;
  #chargedUntilMs = 0;
  /** The account whose waiters are being resumed. A resumed step may take further steps ahead of the others. */
  #resumed: Account | undefined;
  #lastClient: string | undefined;
  #sharedUntilMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Returns undefined if a step may run now. Otherwise resolves when it may, or when its taker has ended.
   * @param bytes The size of the data that the step will process.
   */
  take(taker: TurnTaker, bytes = 0, lane: Lane = "calls"): Promise<void> | undefined {
    const nowMs = this.#charge();
    if (this.#roundEndMs === undefined) {
      this.#beginRound(nowMs);
      setImmediate(this.#endRound);
    }
    const account = this.#accountOf(taker.clientName, lane, nowMs);
    const estimateMs = stepEstimateMs + bytes / estimateBytesPerMs;
    const isNext = account === this.#resumed || !this.#waiting.has(account);
    if (!isNext || !this.#hasTime(account, nowMs)) return this.#wait(taker, account, estimateMs);
    account.claimedMs += estimateMs;
    this.#charged = account;
    return undefined;
  }

  /** Whether a client has used up its quantum. Its next step may then wait for any number of rounds. */
  isBehind(client: string): boolean {
    const account = this.#accounts.calls.get(client);
    if (account === undefined) return false;
    return this.#waiting.has(account) || Math.max(account.spentMs, account.claimedMs) >= this.#quantumMs;
  }

  /** The longest time that a call of any of these clients has been waiting. */
  longestWaitMs(includes: (client: string) => boolean): number {
    const nowMs = this.#clock.monotonicMs();
    let sinceMs = nowMs;
    for (const [{ client, lane }, [first]] of this.#waiting) {
      if (first !== undefined && lane === "calls" && includes(client)) sinceMs = Math.min(sinceMs, first.sinceMs);
    }
    return nowMs - sinceMs;
  }

  /** Charges the running step, and returns the time. */
  #charge(): number {
    const nowMs = this.#clock.monotonicMs();
    if (this.#charged !== undefined) this.#charged.spentMs += nowMs - this.#chargedUntilMs;
    this.#chargedUntilMs = nowMs;
    return nowMs;
  }

  #beginRound(nowMs: number): void {
    this.#roundEndMs = nowMs + roundMaxMs;
    this.#quantumMs = nowMs < this.#sharedUntilMs ? quantumMs : soleQuantumMs;
  }

  #accountOf(client: string, lane: Lane, nowMs: number): Account {
    const charged = this.#charged;
    if (charged?.client === client && charged.lane === lane) return charged;
    if (lane !== "probes" && client !== this.#lastClient) {
      if (this.#lastClient !== undefined) this.#sharedUntilMs = nowMs + soleAfterMs;
      this.#lastClient = client;
    }
    const known = this.#accounts[lane].get(client);
    if (known !== undefined) return known;
    const account = { client, lane, spentMs: 0, claimedMs: 0 };
    this.#accounts[lane].set(client, account);
    return account;
  }

  #hasTime({ lane, spentMs, claimedMs }: Account, nowMs: number): boolean {
    const isInRound = lane === "probes" || nowMs < (this.#roundEndMs ?? 0);
    return isInRound && spentMs < this.#quantumMs && claimedMs < this.#quantumMs;
  }

  #wait(taker: TurnTaker, account: Account, estimateMs: number): Promise<void> {
    this.waitedCount++;
    this.#charged = this.#resumed;
    const waiters = this.#waiting.get(account) ?? new Set();
    // The end of a step is known only if it was resumed. Other charges may include unrelated events, and leave no debt.
    if (!this.#waiting.has(account)) account.spentMs = Math.min(account.spentMs, this.#quantumMs);
    this.#waiting.set(account, waiters);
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
    this.#charged = undefined;
    const { calls, bulk, probes } = this.#accounts;
    for (const accounts of [calls, bulk, probes]) if (accounts.size > 0) accounts.clear();
    this.#roundEndMs = undefined;
    if (this.#waiting.size === 0) return;
    for (const account of this.#waiting.keys()) {
      account.spentMs = Math.min(Math.max(account.spentMs - this.#quantumMs, 0), debtMaxMs);
      account.claimedMs = 0;
      this.#accounts[account.lane].set(account.client, account);
    }
    this.#beginRound(this.#clock.monotonicMs());
    // The output of this round is written first.
    setImmediate(() => void this.#resumeWaiting());
  };

  async #resumeWaiting(): Promise<void> {
    // New arrivals may have used up the round, and must not starve the waiters.
    const startMs = this.#charge();
    this.#beginRound(startMs);
    await undefined;
    for (const [account, waiters] of [...this.#waiting]) {
      if (this.#charge() >= startMs + roundMaxMs) break;
      this.#resumed = account;
      for (const { estimateMs, resume } of waiters) {
        if (!this.#hasTime(account, this.#charge())) break;
        this.#charged = account;
        account.claimedMs += estimateMs;
        resume();
        // From within a microtask, this waits until all microtasks have run: the step is then over.
        await new Promise(nextTick);
      }
      this.#waiting.delete(account);
      if (waiters.size > 0) this.#waiting.set(account, waiters);
    }
    this.#charge();
    this.#charged = undefined;
    this.#resumed = undefined;
    setImmediate(this.#endRound);
  }
}
