/**
 * Reports when a node begins to reject appends because its disk is full, and when it accepts them again. Otherwise only
 * the clients would know.
 * @module
 */

import { every } from "../../base/every.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { NoSpaceError } from "../../model/disk-errors.ts";

export interface FullDiskWatchOptions {
  readonly clock: Clock;
  /** The error if appends are rejected for lack of space, otherwise undefined. */
  readonly noSpace: () => NoSpaceError | undefined;
  readonly becameFull: (why: NoSpaceError) => void;
  readonly hasSpaceAgain: () => void;
}

const checkEveryMs = 5_000;

/**
 * Checks every 5 seconds until stopped. Polling limits the log output if the disk keeps alternating between full and
 * not full.
 */
export class FullDiskWatch {
  readonly #options: FullDiskWatchOptions;
  #reported: NoSpaceError | undefined;
  readonly #timer: Timer;

  constructor(options: FullDiskWatchOptions) {
    this.#options = options;
    this.#timer = every(options.clock, checkEveryMs, () => this.#check(), { startsNow: true });
  }

  stop(): void {
    this.#timer.cancel();
  }

  #check(): void {
    const { noSpace, becameFull, hasSpaceAgain } = this.#options;
    const why = noSpace();
    const reported = this.#reported;
    this.#reported = why;
    if (why && why.code !== reported?.code) becameFull(why);
    if (!why && reported) hasSpaceAgain();
  }
}
