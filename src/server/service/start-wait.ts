/**
 * Lets data requests wait for a node that is starting. A proxy that doesn't check `/readyz` sends them as soon as the
 * port is open, and passes a 503 on to its client.
 * @module
 */
import { sleep } from "../../base/sleep.ts";
import type { ApiContext } from "./context.ts";

/** Counted from the opening of the port, so that a node that is stuck or recovers for long answers at once. */
const startWaitMaxMs = 3_000;
const pollIntervalMs = 20;

/** Resolves when a request should wait no longer. Undefined once the wait is over. */
export type StartWait = () => Promise<void> | undefined;

/** Sets no timer until a request waits. */
export function startWait({ state, permissions, drain, clock }: ApiContext): StartWait {
  const endMs = clock.monotonicMs() + startWaitMaxMs;
  const isOver = () => {
    const { kind } = state();
    const hasStarted = kind === "serving" && permissions.knowledge === "current";
    return hasStarted || kind === "failed" || drain.isDraining || clock.monotonicMs() >= endMs;
  };
  let polling: Promise<void> | undefined;
  const poll = async () => {
    do await sleep(clock, pollIntervalMs);
    while (!isOver());
    polling = undefined;
  };
  return () => {
    if (!isOver()) polling ??= poll();
    return polling;
  };
}
