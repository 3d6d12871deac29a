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

/** Resolves when requests should wait no longer. Undefined if the node has started already. */
export function startWait({ state, permissions, drain, clock }: ApiContext): Promise<void> | undefined {
  const endMs = clock.monotonicMs() + startWaitMaxMs;
  const isOver = () => {
    const { kind } = state();
    const hasStarted = kind === "serving" && permissions.knowledge === "current";
    return hasStarted || kind === "failed" || drain.isDraining || clock.monotonicMs() >= endMs;
  };
  const poll = async () => {
    while (!isOver()) await sleep(clock, pollIntervalMs);
  };
  return isOver() ? undefined : poll();
}
