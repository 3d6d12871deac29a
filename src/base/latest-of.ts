import { Waker } from "./waker.ts";

/**
 * Reads `source` as fast as it yields, and gives a slow reader only the latest value. If the reader leaves, `source` ends
 * with its next value.
 */
export async function* latestOf<T>(source: AsyncIterable<T>): AsyncGenerator<T, void> {
  const waker = new Waker();
  let unread: T[] = [];
  let isOver = false;
  const read = async () => {
    for await (const value of source) {
      if (isOver) return;
      unread = [value];
      waker.wake();
    }
  };
  const reading = read().finally(() => {
    isOver = true;
    waker.wake();
  });
  // The error is thrown after the last value.
  reading.catch(() => {});
  try {
    while (unread.length > 0 || !isOver) {
      if (unread.length === 0) await waker.sleep();
      yield* unread.splice(0);
    }
    await reading;
  } finally {
    isOver = true;
  }
}
