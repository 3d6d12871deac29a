/**
 * Preloaded into a node that runs as one bundle. At each SIGWINCH it prints, for each source file, how often its busiest
 * function was called since the last signal.
 */
import { readFileSync, realpathSync } from "node:fs";
import { Session } from "node:inspector/promises";

const bundle = realpathSync(process.argv[1]);
// The bundler begins the code of each file with a comment that names it.
const sources = [...readFileSync(bundle, "utf8").matchAll(/^\/\/ \S*?src\/(\S+\.ts)$/gm)];
const session = new Session();
session.connect();
await session.post("Profiler.enable");
await session.post("Profiler.startPreciseCoverage", { callCount: true });

process.on("SIGWINCH", async () => {
  const { result } = await session.post("Profiler.takePreciseCoverage");
  const calls = {};
  for (const { ranges } of result.find(({ url }) => url.endsWith(bundle)).functions) {
    const [{ startOffset, count }] = ranges;
    const file = sources.findLast(({ index }) => index < startOffset)?.[1];
    calls[file] = Math.max(calls[file] ?? 0, count);
  }
  console.log(`calls: ${JSON.stringify(calls)}`);
});
