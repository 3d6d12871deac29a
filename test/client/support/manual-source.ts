export interface ManualSource<Value> {
  readonly stream: ReadableStream<Value>;
  isCanceled: boolean;
  push(...values: Value[]): void;
  close(): void;
  fail(error: Error): void;
}

/** A web stream whose values the test supplies. */
export function manualSource<Value>(): ManualSource<Value> {
  let controller: ReadableStreamDefaultController<Value>;
  const source: ManualSource<Value> = {
    stream: new ReadableStream<Value>({
      start(given) {
        controller = given;
      },
      cancel() {
        source.isCanceled = true;
      },
    }),
    isCanceled: false,
    push(...values) {
      for (const value of values) controller.enqueue(value);
    },
    close: () => controller.close(),
    fail: (error) => controller.error(error),
  };
  return source;
}
