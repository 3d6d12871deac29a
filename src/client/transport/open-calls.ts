import { holdProcess, systemClock, type Timer } from "../../host/clock.ts";

/** Connections without a call are closed after this time, before a node or proxy would close them. */
const idleMaxMs = 30_000;

/**
 * Counts the open calls to one address. They keep the process alive, so its connections don't have to.
 * @param onIdle Called when no call has been open for `idleMaxMs`.
 * @returns A function that begins a call. Call its result once, when the call has ended.
 */
export function trackCalls(onIdle: () => void): () => () => void {
  let openCalls = 0;
  let releaseProcess = () => {};
  let idle: Timer | undefined;
  const end = () => {
    if (--openCalls > 0) return;
    releaseProcess();
    idle = systemClock.after(idleMaxMs, onIdle);
  };
  return () => {
    if (openCalls++ === 0) {
      idle?.cancel();
      releaseProcess = holdProcess();
    }
    return end;
  };
}
