/**
 * Heap bytes in use after a garbage collection. It first yields to the event loop, because queued work retains objects.
 */
export async function usedBytes(): Promise<number> {
  for (let round = 0; round < 4; round++) {
    Bun.gc(true);
    await new Promise((resolve) => setImmediate(resolve));
  }
  return process.memoryUsage().heapUsed;
}
declare const Bun: { gc(force: boolean): void };
