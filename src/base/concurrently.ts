/** Each large log has up to 16 MiB of pieces in memory. */
const largeLogsAtOnce = 4;
/** Small logs spend their time waiting for requests and syncs. */
const smallLogsAtOnce = 16;
const smallLogMaxBytes = 1 << 20;

/** Like `concurrently`, with a limit that depends on the size of the logs. The results keep their order. */
export async function forEachLog<T, R>(
  logs: readonly T[],
  bytesOf: (log: T) => number,
  work: (log: T) => Promise<R>,
): Promise<R[]> {
  const results = new Array<R>(logs.length);
  for (const isSmall of [false, true]) {
    const chosen = [...logs.entries()].filter(([, log]) => bytesOf(log) <= smallLogMaxBytes === isSmall);
    await concurrently(chosen, isSmall ? smallLogsAtOnce : largeLogsAtOnce, async ([i, log]) => {
      results[i] = await work(log);
    });
  }
  return results;
}

/**
 * Like `Promise.all` over `map`, with at most `limit` calls at a time. After a failure it starts no more calls, and
 * waits for the running ones.
 */
export async function concurrently<T, R>(
  items: readonly T[],
  limit: number,
  work: (item: T) => Promise<R>,
): Promise<R[]> {
  const results: R[] = [];
  const waiting = items.entries();
  let failure: { readonly error: unknown } | undefined;
  const worker = async () => {
    for (const [i, item] of waiting) {
      if (failure !== undefined) return;
      try {
        results[i] = await work(item);
      } catch (error) {
        failure ??= { error };
      }
    }
  };
  await Promise.all(Array.from({ length: limit }, worker));
  if (failure !== undefined) throw failure.error;
  return results;
}
