/**
 * Spreads the work on large bodies over turns of the event loop, so that appends in the same process don't wait for it.
 * @module
 */
import type { EventLoop } from "../host/clock.ts";

/** How much a transfer hashes or receives in one turn. That takes under a millisecond. */
export const turnBytes = 256 << 10;

const lastTurns = new WeakMap<EventLoop, Promise<void>>();

/** Resolves for one caller in each turn, in order of arrival, however many transfers run. */
export function takeTurn(loop: EventLoop): Promise<void> {
  const last = lastTurns.get(loop) ?? Promise.resolve();
  const turn = last.then(() => new Promise<void>((resolve) => loop.nextTurn(resolve)));
  lastTurns.set(loop, turn);
  return turn;
}
