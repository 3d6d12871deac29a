import { concurrently } from "../base/concurrently.ts";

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
  countDone: () => void = () => {},
): Promise<R[]> {
  const results = new Array<R>(logs.length);
  for (const isSmall of [false, true]) {
    const chosen = logs.flatMap((log, i) => (bytesOf(log) <= smallLogMaxBytes === isSmall ? i : []));
    await concurrently(chosen, isSmall ? smallLogsAtOnce : largeLogsAtOnce, async (i) => {
      results[i] = await work(logs[i] as T);
      countDone();
    });
  }
  return results;
}
