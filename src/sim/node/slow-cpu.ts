/**
 * The event loop of a process that lacks CPU. Work takes virtual time, and other events wait meanwhile.
 * @module
 */
import type { Timeline } from "../common/timeline.ts";

const phases = ["timers", "input", "immediates"] as const;
export type Phase = (typeof phases)[number];

export class SlowCpu {
  /** The time that the running event has taken so far. The process's clock includes it. */
  spentMs = 0;
  readonly #timeline: Timeline;
  readonly #eventMs: number;
  readonly #waiting: Record<Phase, (() => void)[]> = { timers: [], input: [], immediates: [] };
  #isBusy = false;

  /** @param eventMs The time that any event takes. */
  constructor(timeline: Timeline, eventMs: number) {
    this.#timeline = timeline;
    this.#eventMs = eventMs;
  }

  /** Adds to the duration of the running event. */
  spend(ms: number): void {
    this.spentMs += ms;
  }

  enqueue(phase: Phase, event: () => void): void {
    this.#waiting[phase].push(event);
    if (this.#isBusy) return;
    this.#isBusy = true;
    const loop = this.#loop();
    const runNext = () => {
      const { done, value: tookMs } = loop.next();
      if (done) this.#isBusy = false;
      else this.#timeline.after(tookMs, runNext);
    };
    this.#timeline.after(0, runNext);
  }

  /** Yields the duration of each event. As in Node.js, a phase runs the events that were waiting when it began. */
  *#loop(): Generator<number, void> {
    while (phases.some((phase) => this.#waiting[phase].length > 0)) {
      for (const phase of phases) {
        for (const event of this.#waiting[phase].splice(0)) {
          event();
          const tookMs = this.#eventMs + this.spentMs;
          this.spentMs = 0;
          yield tookMs;
        }
      }
    }
  }
}
