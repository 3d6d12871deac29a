/**
 * Puts the idle replicas of a node to sleep. A round visits only the replicas that are awake.
 * See also: when a replica is idle, and what it must not forget (`raft/dormancy.ts`).
 * @module
 */
import { every } from "../base/every.ts";
import type { Timer } from "../host/clock.ts";
import type { GroupDriver } from "./replica-group.ts";

/** Rounds in each `quietMs`. */
const roundsPerQuiet = 10;
/** A round ends after this many replicas have fallen asleep, and the next one follows soon. */
const sleepsMax = 200;
const continueMs = 10;

export class SleepRounds {
  readonly #driver: GroupDriver;
  readonly #timer: Timer;

  constructor(driver: GroupDriver) {
    this.#driver = driver;
    const { clock, settings } = driver.options;
    let hasMore = false;
    const pauseMs = () => (hasMore ? continueMs : settings.quietMs / roundsPerQuiet);
    this.#timer = every(clock, pauseMs, () => {
      hasMore = this.#round();
    });
  }

  stop(): void {
    this.#timer.cancel();
  }

  /** Returns whether more replicas may be idle. */
  #round(): boolean {
    const driver = this.#driver;
    const { core } = driver;
    const { clock, settings } = driver.options;
    const nowMs = clock.monotonicMs();
    let sleeps = 0;
    for (const g of core.groups()) {
      const replica = driver.group(g.group);
      const lingers = core.groupCount <= settings.lingeringMaxGroups && replica?.isClosed === false;
      if (core.isIdle(g, nowMs, lingers ? settings.lingerMs : 0) && replica?.sleep()) sleeps += 1;
      if (sleeps === sleepsMax) return true;
    }
    return false;
  }
}
