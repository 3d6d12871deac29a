import type { Clock } from "../../../host/clock.ts";

/** Limit on the slow streams that are tracked in each time window. */
const slowStreamsMax = 20;
const windowMs = 10_000;

/**
 * Tracks append latency: the total, and the slowest streams of the current and the previous window. Memory doesn't grow
 * with the number of streams, and most appends cost two additions and two comparisons.
 */
export class AppendTimes {
  count = 0;
  sumMs = 0;
  readonly #clock: Pick<Clock, "monotonicMs">;
  #current = new Map<string, number>();
  #previous = new Map<string, number>();
  #windowEndMs = 0;
  /** The lowest latency in `#current` once that map is full, and -1 before. Faster appends are not added to the map. */
  #floorMs = -1;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** Records an append that began at `startMs` and has just completed. */
  ended(stream: string, startMs: number): void {
    const nowMs = this.#clock.monotonicMs();
    const tookMs = nowMs - startMs;
    this.count++;
    this.sumMs += tookMs;
    if (nowMs >= this.#windowEndMs) this.#beginWindow(nowMs);
    if (tookMs > this.#floorMs && tookMs > (this.#current.get(stream) ?? -1)) this.#keep(stream, tookMs);
  }

  /** The slowest streams of both windows, slowest first. */
  slowest(): { stream: string; longestMs: number }[] {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs >= this.#windowEndMs) this.#beginWindow(nowMs);
    const longest = new Map(this.#previous);
    for (const [stream, ms] of this.#current) longest.set(stream, Math.max(ms, longest.get(stream) ?? 0));
    const sorted = [...longest].sort(([, a], [, b]) => b - a).slice(0, slowStreamsMax);
    return sorted.map(([stream, longestMs]) => ({ stream, longestMs }));
  }

  #beginWindow(nowMs: number): void {
    this.#previous = nowMs < this.#windowEndMs + windowMs ? this.#current : new Map();
    this.#current = new Map();
    this.#floorMs = -1;
    this.#windowEndMs = (Math.floor(nowMs / windowMs) + 1) * windowMs;
  }

  #keep(stream: string, tookMs: number): void {
    const current = this.#current.set(stream, tookMs);
    for (const [other, ms] of current) {
      if (current.size > slowStreamsMax && ms === this.#floorMs) current.delete(other);
    }
    if (current.size === slowStreamsMax) this.#floorMs = Math.min(...current.values());
  }
}
