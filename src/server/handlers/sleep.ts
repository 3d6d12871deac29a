import type { Waker } from "../../base/waker.ts";
import type { Clock } from "../../host/clock.ts";

/** Sleeps until `waker` is woken, but for at most `delayMs`. */
export async function sleepAtMost(clock: Clock, waker: Waker, delayMs: number): Promise<void> {
  const timer = clock.after(Math.max(delayMs, 0), waker.wake);
  await waker.sleep();
  timer.cancel();
}
