/**
 * Notices that the process was frozen, as AWS Lambda freezes it between calls. Its connections may then have been
 * dropped silently, which pings would take many seconds to show.
 * @module
 */
import type { Transport } from "@connectrpc/connect";
import { RecentValues } from "../../base/recent-values.ts";
import { unref } from "../common/retry.ts";
import { isWorkerd } from "../common/sharing.ts";
import { isPage } from "./resolver.ts";

const tickMs = 500;
/** A longer gap between ticks counts as a freeze. The wall clock measures it: a monotonic one may have stopped, too. */
const gapMaxMs = 2_000;
const addressesMax = 100;

/**
 * By address, the count of freezes at its last response to `fetch`, or -1 after a silent call. All clients of a process
 * share it, as they share the connections.
 */
const pools = new RecentValues<number>(addressesMax);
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

/** Whether the connections of `fetch` to an address may well be dead. */
export function isSuspect(address: string): boolean {
  // Browsers and workerd look after their connections while a script is idle.
  const count = isPage() || isWorkerd ? 0 : countFreezes();
  return (pools.get(address) ?? count) < count;
}

export function noteConnection(address: string, isAlive: boolean): void {
  pools.set(address, isAlive ? freezes : -1);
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
