/**
 * Reports when a node begins to reject appends because its disk is full, and when it accepts them again. Otherwise only
 * the clients would know.
 * @module
 */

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
  #timer: Timer | undefined;

  constructor(options: FullDiskWatchOptions) {
    this.#options = options;
    this.#check();
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #check(): void {
    const { clock, noSpace, becameFull, hasSpaceAgain } = this.#options;
    const why = noSpace();
    const reported = this.#reported;
    this.#reported = why;
    if (why && why.code !== reported?.code) becameFull(why);
    if (!why && reported) hasSpaceAgain();
    this.#timer = clock.after(checkEveryMs, () => this.#check());
  }
}
