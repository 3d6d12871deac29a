/**
 * Wakes the dormant groups that have work to do, a few at a time and in rotation. Replication and the reconciler then do
 * that work, as for any group that is awake.
 * See also: which groups have work (`sweep.ts`).
 * @module
 */
import type { Timer } from "../host/clock.ts";
import type { RaftDriver } from "../replica/raft-driver.ts";

export interface WakeQueueOptions {
  readonly driver: RaftDriver;
  readonly hasWork: (group: number) => boolean;
  /** Whether a wake can succeed now. */
  readonly canWake: (group: number) => boolean;
  /** Resolves when the group has a leader. Must settle in a bounded time. */
  readonly wake: (group: number) => Promise<unknown>;
}

/** Maximum number of concurrent wakes. */
const wakingMax = 64;
/** Maximum number of groups that are kept awake for their work. A change of voters takes a few rounds. */
const workingMax = 1024;
/** After this time a group gives up its place, and goes to the end of the queue. */
const workingMaxMs = 30_000;
/** Maximum number of groups that one tick passes over because they can't be woken. */
const skipsMax = 2_000;
const tickMs = 100;
/** Pause after a tick that had nothing to wake, or to wait for. */
const stuckMs = 1_000;

export class WakeQueue {
  /** When a group last completed its work. */
  progressAtMs = Number.NEGATIVE_INFINITY;
  readonly #options: WakeQueueOptions;
  readonly #waiting = new Set<number>();
  readonly #waking = new Set<number>();
  /** Groups that are awake, and when each gives up its place. */
  readonly #working = new Map<number, number>();
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: WakeQueueOptions) {
    this.#options = options;
  }

  get size(): number {
    return this.#waiting.size + this.#waking.size + this.#working.size;
  }

  /** The groups that have work. */
  *groups(): Iterable<number> {
    yield* this.#working.keys();
    yield* this.#waking;
    yield* this.#waiting;
  }

  has(group: number): boolean {
    return this.#waiting.has(group) || this.#waking.has(group) || this.#working.has(group);
  }

  add(group: number): void {
    if (this.has(group)) return;
    this.#waiting.add(group);
    this.#schedule(0);
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #schedule(delayMs: number): void {
    if (this.#timer || this.#isStopped) return;
    this.#timer = this.#options.driver.options.clock.after(delayMs, () => {
      this.#timer = undefined;
      for (const [group, untilMs] of this.#working) this.#checkWork(group, untilMs);
      this.#wakeNext(skipsMax);
      if (this.size > 0) this.#schedule(this.size > this.#waiting.size ? tickMs : stuckMs);
    });
  }

  #wakeNext(skipsMax: number): void {
    const { driver, hasWork, canWake } = this.#options;
    // A vote must be saved.
    if (this.#isStopped || driver.options.folder.noSpace) return;
    const skipped: number[] = [];
    for (const group of this.#waiting) {
      const isFull = this.#waking.size >= wakingMax || this.#waking.size + this.#working.size >= workingMax;
      if (isFull || skipped.length >= skipsMax) break;
      this.#waiting.delete(group);
      if (!hasWork(group)) continue;
      if (canWake(group)) void this.#wake(group);
      else skipped.push(group);
    }
    for (const group of skipped) this.#waiting.add(group);
  }

  async #wake(group: number): Promise<void> {
    const { driver, wake } = this.#options;
    this.#waking.add(group);
    driver.group(group)?.seekLeader();
    const isAwake = await wake(group).then(
      () => true,
      () => false,
    );
    this.#waking.delete(group);
    if (!isAwake) return this.add(group);
    this.#working.set(group, driver.options.clock.monotonicMs() + workingMaxMs);
    this.#wakeNext(1);
  }

  #checkWork(group: number, untilMs: number): void {
    const { driver, hasWork } = this.#options;
    const nowMs = driver.options.clock.monotonicMs();
    const replica = driver.group(group);
    if (!hasWork(group)) this.progressAtMs = nowMs;
    else if (!(replica?.state || replica?.isOpening) || nowMs >= untilMs) this.#waiting.add(group);
    else return;
    this.#working.delete(group);
  }
}
