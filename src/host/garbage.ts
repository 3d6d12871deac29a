/**
 * Asks Bun's collector to run earlier than it would. V8 needs no such help.
 * @module
 */
import { memoryLimitBytes } from "./memory-limit.ts";

declare const Bun: { gc(isSynchronous: boolean): number } | undefined;

/**
 * Returns a function to call for each long-lived object that is created. Every `count` calls it requests a background
 * collection, so that later objects fill the gaps.
 *
 * The collector never moves objects, and lets garbage grow as large as the live heap. Long-lived objects that are
 * created between requests are then scattered over all the heap blocks that hold this garbage, so none of the blocks
 * can be returned to the system.
 */
export function collectAfterEach(count: number): () => void {
  let left = count;
  return () => {
    if (--left > 0) return;
    left = count;
    if (typeof Bun !== "undefined") Bun.gc(false);
  };
}

/**
 * Returns a function to call with the size of large buffers that will soon be garbage. It runs a full collection after
 * each `minBytes`.
 *
 * Buffers that wait for a socket survive into the old generation, where the collector lets hundreds of megabytes pile
 * up, and a background collection doesn't free them. A full collection takes time in proportion to the live heap, so a
 * larger heap is collected less often, unless the process is near its memory limit.
 */
export function collectAfterBytes(minBytes: number): (bytes: number) => void {
  let leftBytes = minBytes;
  let limitBytes: number | undefined;
  return (bytes) => {
    leftBytes -= bytes;
    if (leftBytes > 0 || typeof Bun === "undefined") return;
    const liveBytes = Bun.gc(true);
    limitBytes ??= memoryLimitBytes();
    // Each reported byte stands for several: sockets, TLS and decoders make copies of their own.
    const affordableBytes = Math.max((limitBytes - residentBytes()) / 24, limitBytes / 64);
    leftBytes = Math.min(Math.max(minBytes, liveBytes), affordableBytes);
  };
}

/**
 * Like `collectAfterBytes`, for work that can't tell how much garbage it leaves: it measures the growth of the process.
 * Call the returned function after each piece of such work.
 */
export function collectAfterGrowth(minBytes: number): () => void {
  let lowestBytes = Number.POSITIVE_INFINITY;
  let growthMaxBytes = minBytes;
  return () => {
    if (typeof Bun === "undefined") return;
    const bytes = residentBytes();
    lowestBytes = Math.min(lowestBytes, bytes);
    if (bytes - lowestBytes < growthMaxBytes) return;
    growthMaxBytes = Math.max(minBytes, Bun.gc(true) / 2);
    lowestBytes = residentBytes();
  };
}

function residentBytes(): number {
  try {
    return process.memoryUsage.rss();
  } catch {
    // It needs a free file descriptor.
    return 0;
  }
}
