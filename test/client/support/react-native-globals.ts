/**
 * Importing this makes the globals behave like those of React Native 0.86 with the polyfills that the manual lists.
 * @module
 */

/** Has neither `reason` nor `throwIfAborted`. */
class Signal extends EventTarget {
  aborted = false;

  static any(signals: readonly Signal[]): Signal {
    const joined = new Controller();
    for (const signal of signals) {
      const follow = () => joined.abort(Reflect.get(signal, "reason"));
      if (signal.aborted) follow();
      else signal.addEventListener("abort", follow);
    }
    return joined.signal;
  }

  static timeout(delayMs: number): Signal {
    const timed = new Controller();
    setTimeout(() => timed.abort(Object.assign(new Error("late"), { name: "TimeoutError" })), delayMs).unref();
    return timed.signal;
  }
}

class Controller {
  readonly signal = new Signal();

  abort(_reason?: unknown): void {
    if (this.signal.aborted) return;
    this.signal.aborted = true;
    this.signal.dispatchEvent(new Event("abort"));
  }
}

const native = { fetch, crypto, AbortController };

/** Like the `fetch` of Expo. */
async function fetchOfApp(url: string, init: RequestInit): Promise<object> {
  const request = new native.AbortController();
  init.signal?.addEventListener("abort", () => request.abort());
  const response = await native.fetch(url, { ...init, signal: request.signal });
  return {
    status: response.status,
    get headers() {
      return new Headers(response.headers);
    },
    body: response.body,
    arrayBuffer: () => response.arrayBuffer(),
  };
}

function getRandomValues(array: Uint8Array<ArrayBuffer>): Uint8Array {
  if (array.BYTES_PER_ELEMENT > 4) throw new TypeError("Expected an integer array");
  return native.crypto.getRandomValues(array);
}

const globals = {
  AbortController: Controller,
  AbortSignal: Signal,
  fetch: fetchOfApp,
  crypto: { getRandomValues },
  navigator: { product: "ReactNative" },
};
for (const [name, value] of Object.entries(globals)) Object.defineProperty(globalThis, name, { value });
for (const name of ["DOMException", "BroadcastChannel", "structuredClone"]) Reflect.deleteProperty(globalThis, name);
Reflect.deleteProperty(Array.prototype, "toSorted");
Reflect.deleteProperty(ReadableStream.prototype, Symbol.asyncIterator);
