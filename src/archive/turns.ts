/**
 * Spreads the work on large bodies over turns of the event loop, so that appends in the same process don't wait for it.
 * @module
 */
import { setImmediate as nextTurn } from "node:timers/promises";

/** How much a transfer hashes or receives in one turn. That takes under a millisecond. */
export const turnBytes = 256 << 10;

let lastTurn = Promise.resolve();

/** Resolves for one caller in each turn, in order of arrival, however many transfers run. */
export function takeTurn(): Promise<void> {
  lastTurn = lastTurn.then(() => nextTurn());
  return lastTurn;
}
