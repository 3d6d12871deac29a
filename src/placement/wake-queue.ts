/**
 * Wakes the dormant groups that have work to do, a few at a time and in rotation. Replication and the reconciler then do
 * that work, as for any group that is awake.
 * See also: which groups have work (`sweep.ts`).
 * @module
 */
import { IdRows } from "../base/id-rows.ts";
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
/**
 * A group stays awake for up to 20 s after its work, and takes up to 20 KB meanwhile. So while more than
 * `lingeringMaxGroups` are awake, a tick wakes only this many. Clients can't starve the queue.
 */
const crowdedWakesMax = 5;
/** Maximum number of groups that one tick passes over because they can't be woken, or have no work left. */
const skipsMax = 2_000;
const tickMs = 100;
/** Pause after a tick that had nothing to wake, or to wait for. */
const stuckMs = 1_000;

export class WakeQueue implements Iterable<number> {
  /** When a group last completed its work, or the queue still had groups to try. */
  progressAtMs = Number.NEGATIVE_INFINITY;
  readonly #options: WakeQueueOptions;
  readonly #waiting = new IdRows();
  /** Where the rotation continues. */
  #nextId = 0;
  /** The number of groups that were passed over since one completed its work. */
  #skipped = 0;
  #wakesInTick = 0;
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
  *[Symbol.iterator](): Iterator<number> {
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

  /** Called when groups may have become able to wake. */
  retry(): void {
    this.#skipped = 0;
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #schedule(delayMs: number): void {
    if (this.#timer || this.#isStopped) return;
    const { clock } = this.#options.driver.options;
    this.#timer = clock.after(delayMs, () => {
      this.#timer = undefined;
      for (const [group, untilMs] of this.#working) this.#checkWork(group, untilMs);
      this.#wakesInTick = 0;
      const isSearching = this.#wakeNext(skipsMax) && this.#skipped < this.#waiting.size;
      if (isSearching) this.progressAtMs = clock.monotonicMs();
      const isBusy = isSearching || this.size > this.#waiting.size;
      if (this.size > 0) this.#schedule(isBusy ? tickMs : stuckMs);
    });
  }

  /** Returns whether it has passed over `skipsMax` groups. */
  #wakeNext(skipsMax: number): boolean {
    const { driver, hasWork, canWake } = this.#options;
    // A vote must be saved.
    if (this.#isStopped || driver.options.folder.noSpace) return false;
    const isCrowded = driver.core.groupCount >= driver.options.settings.lingeringMaxGroups;
    let skips = 0;
    for (let left = this.#waiting.size; left > 0 && skips < skipsMax; left--) {
      const isFull = this.#waking.size >= wakingMax || this.#waking.size + this.#working.size >= workingMax;
      // rule queue-bounds-awake-groups: after a wipe, the groups that linger would fill the memory
      if (isCrowded && this.#wakesInTick >= crowdedWakesMax) break;
      const group = this.#waiting.next(this.#nextId) ?? this.#waiting.next(0);
      if (isFull || group === undefined) break;
      this.#nextId = group + 1;
      if (!hasWork(group)) {
        this.#waiting.delete(group);
        skips += 1;
      } else if (canWake(group)) void this.#wake(group);
      else {
        this.#skipped += 1;
        skips += 1;
      }
    }
    return skips === skipsMax;
  }

  async #wake(group: number): Promise<void> {
    const { driver, wake } = this.#options;
    this.#waiting.delete(group);
    this.#waking.add(group);
    this.#wakesInTick += 1;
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
    if (!hasWork(group)) {
      this.progressAtMs = nowMs;
      this.#skipped = 0;
    } else if (!(driver.core.group(group) || driver.peek(group)?.isOpening) || nowMs >= untilMs)
      this.#waiting.add(group);
    else return;
    this.#working.delete(group);
  }
}
