/**
 * Long synchronous work, written as a generator that yields wherever other work may run. Short work never yields, and
 * so needs no promise.
 * @module
 */

/** The end of a step. A number is the memory that the work has added, and holds until it ends. */
export type Pause = number | undefined;
export type Steps<T> = Generator<Pause, T, undefined>;
/** Steps that may have begun. */
export type Work<T> = Pick<Steps<T>, "next">;

/** The input of one step. The most expensive input of this size takes a few milliseconds. */
export const stepBytes = 8 << 10;
/** A record or a field costs as much as this many bytes, however small it is. */
const itemBytes = 8;

/** Tells a loop when to pause. */
export class StepMeter {
  #bytes = 0;

  /** Counts an item that is about to be processed. Returns whether it begins a new step. */
  isDue(bytes: number): boolean {
    const isDue = this.#bytes >= stepBytes;
    this.#bytes = (isDue ? 0 : this.#bytes) + itemBytes + bytes;
    return isDue;
  }
}

export function atOnce<T>(work: Work<T>): T {
  for (;;) {
    const step = work.next();
    if (step.done) return step.value;
  }
}

/** Calls `turn` between steps. Returns a promise only if `turn` does, and abandons the work if that rejects. */
export function runSteps<T>(work: Work<T>, turn: (pause: Pause) => Promise<void> | undefined): T | Promise<T> {
  for (;;) {
    const step = work.next();
    if (step.done) return step.value;
    const waiting = turn(step.value);
    if (waiting !== undefined) return waiting.then(() => runSteps(work, turn));
  }
}

/** Work that several callers advance. Each gets the result, and none depends on another's turns. */
export function sharedWork<T>(steps: Steps<T>): Work<T> {
  let last: IteratorResult<Pause, T> | undefined;
  return {
    next() {
      if (!last?.done) last = steps.next();
      return last;
    },
  };
}
