/**
 * Notices that the process was frozen, as AWS Lambda freezes it between calls. Its connections may then have been
 * dropped silently, which pings would take many seconds to show.
 * @module
 */
import type { Transport } from "@connectrpc/connect";
import { unref } from "../common/retry.ts";

const tickMs = 500;
/** A longer gap between ticks counts as a freeze. The wall clock measures it: a monotonic one may have stopped, too. */
const gapMaxMs = 2_000;

let freezes = 0;
let tickAtMs: number | undefined;

/** Returns a transport that makes its calls through a new one after each freeze. Open calls stay on the old one. */
export function renewedAfterFreeze(create: () => Transport): Transport {
  let transport = create();
  let seen: number | undefined;
  const current = () => {
    const count = countFreezes();
    if (seen !== undefined && seen !== count) transport = create();
    seen = count;
    return transport;
  };
  return { unary: (...call) => current().unary(...call), stream: (...call) => current().stream(...call) };
}

/** The number of freezes since the first call. */
export function countFreezes(): number {
  if (tickAtMs === undefined) unref(setInterval(tick, tickMs));
  // A call may come before the overdue tick.
  tick();
  return freezes;
}

function tick(): void {
  const nowMs = Date.now();
  if (nowMs - (tickAtMs ?? nowMs) > gapMaxMs) freezes += 1;
  tickAtMs = nowMs;
}
