/**
 * The command line, which also prints its live heap every minute, and on SIGWINCH. `tailrace debug heap` would distort
 * the figures: it stops the node for seconds, and on Deno it doubles the resident memory.
 * @module
 */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

declare const Bun: { gc(isSynchronous: boolean): number } | undefined;

const print = () => console.log(`live heap: ${liveBytes()}`);
setInterval(print, 60_000);
process.on("SIGWINCH", print);
await import("../../src/cli/main.ts");

/** Includes buffers. */
function liveBytes(): number {
  if (typeof Bun !== "undefined") return Bun.gc(true);
  setFlagsFromString("--expose-gc");
  // The second collection waits until the first has freed its buffers.
  runInNewContext("gc(); gc()");
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}
