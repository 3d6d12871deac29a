import { sleep, type Timers } from "./sleep.ts";

/**
 * Visits all items, and lets other tasks run every few milliseconds. The first slice runs before this returns.
 * @param visit Returns false to end the pass.
 * @param sliceItems The default suits visits of about a microsecond.
 */
export async function inSlices<T>(
  clock: Timers,
  items: Iterable<T>,
  visit: (item: T) => unknown,
  sliceItems = 4_000,
): Promise<void> {
  let visited = 0;
  for (const item of items) {
    if (visit(item) === false) return;
    if (++visited % sliceItems === 0) await sleep(clock, 0);
  }
}
