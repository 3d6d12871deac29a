/**
 * Virtual time. Scheduled events run one after the other, and each advances the clock to its scheduled time.
 * @module
 */
import type { Clock, Timer } from "../../host/clock.ts";

interface ScheduledEvent {
  readonly atMs: number;
  /** Breaks ties between events that are scheduled for the same time. */
  readonly order: number;
  readonly happen: () => void;
}

/** The scheduled events in order. */
export class Timeline {
  #nowMs = 0;
  #order = 0;
  /** A heap with the next event first. */
  readonly #heap: ScheduledEvent[] = [];

  /** Virtual milliseconds since the run began. */
  get nowMs(): number {
    return this.#nowMs;
  }

  /** Number of scheduled events. */
  get length(): number {
    return this.#heap.length;
  }

  /** Schedules an event after a delay. */
  after(delayMs: number, happen: () => void): void {
    this.at(this.#nowMs + Math.max(delayMs, 0), happen);
  }

  /** Schedules an event at a future time. Events with the same time run in the order in which they were scheduled. */
  at(atMs: number, happen: () => void): void {
    const heap = this.#heap;
    this.#order += 1;
    heap.push({ atMs, order: this.#order, happen });
    for (let at = heap.length - 1; at > 0;) {
      const parent = (at - 1) >>> 1;
      if (!this.#isBefore(at, parent)) return;
      this.#swap(at, parent);
      at = parent;
    }
  }

  /** Runs the next event. Returns false if there is none. */
  step(): boolean {
    const next = this.#take();
    if (!next) return false;
    this.#nowMs = next.atMs;
    next.happen();
    return true;
  }

  #take(): ScheduledEvent | undefined {
    const heap = this.#heap;
    const next = heap[0];
    const last = heap.pop();
    if (!next || !last || heap.length === 0) return next;
    heap[0] = last;
    for (let at = 0; ;) {
      const [left, right] = [2 * at + 1, 2 * at + 2];
      let least = at;
      if (left < heap.length && this.#isBefore(left, least)) least = left;
      if (right < heap.length && this.#isBefore(right, least)) least = right;
      if (least === at) return next;
      this.#swap(at, least);
      at = least;
    }
  }

  #isBefore(a: number, b: number): boolean {
    const [x, y] = [this.#heap[a], this.#heap[b]];
    if (!x || !y) return false;
    return x.atMs < y.atMs || (x.atMs === y.atMs && x.order < y.order);
  }

  #swap(a: number, b: number): void {
    const [x, y] = [this.#heap[a], this.#heap[b]];
    if (!x || !y) return;
    this.#heap[a] = y;
    this.#heap[b] = x;
  }
}

/** Waits until no microtasks are left, so that all consequences of the last event are done. */
function quiet(): Promise<void> {
  return new Promise((resolve) => {
    setImmediate(resolve);
  });
}

/** Runs events until `work` is done. @throws {Error} if no event is left while `work` is still pending. */
export async function passTime<T>(timeline: Timeline, work: Promise<T>): Promise<T> {
  let isDone = false;
  const watched = work.finally(() => {
    isDone = true;
  });
  watched.catch(() => {});
  await quiet();
  while (!isDone) {
    if (!timeline.step()) throw new Error("no event is scheduled, but an operation is still pending");
    await quiet();
  }
  return await watched;
}

/** The clock of one process. It stops with the process. */
export class SimClock implements Clock {
  readonly #timeline: Timeline;
  readonly #isAlive: () => boolean;
  /** Offset of the wall clock, which may jump. */
  wallOffsetMicros = 1_800_000_000_000_000;

  constructor(timeline: Timeline, isAlive: () => boolean) {
    this.#timeline = timeline;
    this.#isAlive = isAlive;
  }

  nowMicros(): number {
    return this.wallOffsetMicros + Math.floor(this.#timeline.nowMs) * 1000;
  }

  monotonicMs(): number {
    return this.#timeline.nowMs;
  }

  after(delayMs: number, wake: () => void): Timer {
    let canceled = false;
    this.#timeline.after(delayMs, () => {
      if (!canceled && this.#isAlive()) wake();
    });
    return {
      cancel: () => {
        canceled = true;
      },
    };
  }
}
