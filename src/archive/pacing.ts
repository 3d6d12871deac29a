/**
 * Spreads the work on large bodies over iterations of the event loop, so that appends in the same process don't
 * wait for it.
 * @module
 */
import type { EventLoop } from "../host/clock.ts";

/** How much a transfer hashes or receives in one iteration. That takes under a millisecond. */
export const sliceBytes = 256 << 10;

const lastIterations = new WeakMap<EventLoop, Promise<void>>();

/** Resolves for one caller in each iteration, in order of arrival, however many transfers run. */
export function awaitOwnIteration(loop: EventLoop): Promise<void> {
  const last = lastIterations.get(loop) ?? Promise.resolve();
  const iteration = last.then(() => new Promise<void>((resolve) => loop.nextIteration(resolve)));
  lastIterations.set(loop, iteration);
  return iteration;
}
