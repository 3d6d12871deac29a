import { RecentValues } from "../base/recent-values.ts";
import type { Clock } from "../host/clock.ts";

/** Size of the cache. There is one decision for each subject, operation and stream in use. */
export const decisionsMax = 20_000;
/** Decisions with a longer key, in characters, are not cached. */
export const decisionKeyMaxLength = 1000;
/** Older decisions are still right, but are dropped, because their users and streams may be gone. */
export const decisionMaxAgeMs = 60_000;

/** A cache of access decisions. */
export class RecentDecisions {
  readonly #decisions = new RecentValues<{ readonly allowed: boolean; readonly atMs: number }>(decisionsMax);
  readonly #clock: Pick<Clock, "monotonicMs"> | undefined;

  constructor(clock?: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  get size(): number {
    return this.#decisions.size;
  }

  get(key: string): boolean | undefined {
    return this.#decisions.get(key)?.allowed;
  }

  add(key: string, allowed: boolean): void {
    if (key.length > decisionKeyMaxLength) return;
    const nowMs = this.#clock?.monotonicMs() ?? 0;
    this.#decisions.sweep(({ atMs }) => nowMs - atMs > decisionMaxAgeMs);
    this.#decisions.set(key, { allowed, atMs: nowMs });
  }
}
