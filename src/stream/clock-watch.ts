/**
 * Warns about streams whose newest append time is in the future, which means that a node with a wrong clock wrote to
 * them. Append times in a stream never decrease, so new records get the same time until the clock has caught up.
 * @module
 */

import { clockToleranceMicros } from "../base/clock-tolerance.ts";
import { every } from "../base/every.ts";
import type { Clock, Timer } from "../host/clock.ts";

/** The last append time of a stream. */
export interface LastTime {
  readonly name: string;
  readonly micros: number;
}

export interface ClockWatchOptions {
  readonly clock: Clock;
  /** May leave out the streams whose times are not after the given one. */
  readonly streams: (afterMicros: number) => Iterable<LastTime>;
  /** The latest of their times. If it isn't ahead, they are not visited. */
  readonly latestMicros: () => number;
  readonly warn: (text: string) => void;
}

const checkEveryMs = 60_000;
/** Maximum number of streams named in a warning. */
const namedMax = 5;
/** Maximum number of streams that a check counts and remembers. */
const countedMax = 10_000;

/** Checks at once, then every minute until stopped. Warns only once about a stream while its times stay ahead. */
export class ClockWatch {
  readonly #options: ClockWatchOptions;
  #ahead: ReadonlySet<string> = new Set();
  readonly #timer: Timer;

  constructor(options: ClockWatchOptions) {
    this.#options = options;
    this.#timer = every(options.clock, checkEveryMs, () => this.#check(), { startsNow: true });
  }

  stop(): void {
    this.#timer.cancel();
  }

  #check(): void {
    const { clock, streams, latestMicros, warn } = this.#options;
    const nowMicros = clock.nowMicros();
    const ahead: LastTime[] = [];
    const isAhead = (micros: number) => micros > nowMicros + clockToleranceMicros;
    for (const stream of isAhead(latestMicros()) ? streams(nowMicros + clockToleranceMicros) : []) {
      if (isAhead(stream.micros) && ahead.push(stream) === countedMax) break;
    }
    const found = ahead.filter(({ name }) => !this.#ahead.has(name));
    this.#ahead = new Set(ahead.map(({ name }) => name));
    if (found.length > 0) warn(warningOf(found, nowMicros));
  }
}

function warningOf(found: readonly LastTime[], nowMicros: number): string {
  const names = found.slice(0, namedMax).map(({ name }) => JSON.stringify(name));
  const more = found.length > namedMax ? ` and ${found.length - namedMax} more` : "";
  const newest = found.reduce((latest, { micros }) => Math.max(latest, micros), 0);
  const [streams, have] = found.length === 1 ? ["Stream", "has"] : ["Streams", "have"];
  return (
    `${streams} ${names.join(", ")}${more} ${have} records with times ahead of this node's clock: the newest has ` +
    `the time ${isoOf(newest)}, and the clock says ${isoOf(nowMicros)}. Check the clock. Append times never ` +
    "decrease, and retention measures the age of these records from when this node first saw them"
  );
}

function isoOf(micros: number): string {
  return new Date(micros / 1000).toISOString();
}
