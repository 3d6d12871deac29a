/**
 * The command line, which also prints its live heap every minute, and on SIGWINCH. `tailrace debug heap` would distort
 * the figures: it stops the node for seconds, and on Deno it doubles the resident memory.
 * @module
 */
import { createRequire } from "node:module";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

declare const Bun: { gc(isSynchronous: boolean): number } | undefined;

/** The types in which Bun's engine keeps compiled code and the shapes of objects. */
const codeTypes = /CodeBlock|Executable|Structure|SymbolTable|RareData|PropertyTable/;

const print = () => console.log(`live heap: ${liveBytes()}\nlive objects: ${liveObjects()}`);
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

/** Counts the objects that the last collection has left, without compiled code. 0 on Node and Deno. */
function liveObjects(): number {
  if (typeof Bun === "undefined") return 0;
  const counts: Record<string, number> = createRequire(import.meta.url)("bun:jsc").heapStats().objectTypeCounts;
  return Object.entries(counts).reduce((sum, [type, count]) => (codeTypes.test(type) ? sum : sum + count), 0);
}
