/** Makes `for await` work on a web stream in WebKit, which lacks the method. */
export function iterable<T>(stream: ReadableStream<T>): ReadableStream<T> & AsyncIterable<T> {
  (stream as Partial<AsyncIterable<T>>)[Symbol.asyncIterator] ??= async function* () {
    const reader = stream.getReader();
    try {
      for (let next = await reader.read(); !next.done; next = await reader.read()) yield next.value;
    } finally {
      reader.releaseLock();
      await stream.cancel();
    }
  };
  return stream as ReadableStream<T> & AsyncIterable<T>;
}
