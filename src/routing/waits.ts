/**
 * Lets requests wait for a leader, or for a change in the list of streams. A wait ends with an event, a timeout or the
 * node's shutdown.
 * @module
 */
import { setMaxListeners } from "node:events";
import type { Clock } from "../host/clock.ts";

/** Subscribes a listener to an event. Returns a function that unsubscribes. */
export type Events = (listener: () => void) => () => void;

export function anyOf(...all: readonly Events[]): Events {
  return (listener) => {
    const stops = all.map((events) => events(listener));
    return () => {
      for (const stop of stops) stop();
    };
  };
}

export class Waits {
  readonly #clock: Clock;
  /** In no order. Each append adds an entry, and on Bun a `Set` would keep them all until the next full collection. */
  readonly #onEnd: { readonly listener: () => void; at: number }[] = [];
  readonly #ended = new AbortController();

  constructor(clock: Clock) {
    this.#clock = clock;
    // Remove the listener limit, because every forwarded request listens to this signal.
    setMaxListeners(0, this.#ended.signal);
  }

  /** Whether the node is stopping. */
  get isEnded(): boolean {
    return this.#ended.signal.aborted;
  }

  /** Aborted when the node stops. */
  get ended(): AbortSignal {
    return this.#ended.signal;
  }

  /** Waits until `holds` is true after an event, `maxMs` has passed, or the node stops. Returns the final `holds()`. */
  async until(holds: () => boolean, events: Events, maxMs: number): Promise<boolean> {
    if (!holds() && maxMs > 0 && !this.isEnded) {
      await new Promise<void>((resolve) => {
        const end = () => {
          for (const stop of stops) stop();
          timer.cancel();
          resolve();
        };
        const timer = this.#clock.after(maxMs, end);
        const check = () => {
          if (holds()) end();
        };
        const stops = [events(check), this.onEnd(end)];
      });
    }
    return holds();
  }

  /** Calls `listener` when the node stops. Returns a function that unsubscribes. */
  onEnd(listener: () => void): () => void {
    const entries = this.#onEnd;
    const entry = { listener, at: entries.length };
    if (this.isEnded) queueMicrotask(listener);
    entries.push(entry);
    return () => {
      const last = entries[entry.at] === entry ? entries.pop() : undefined;
      if (last === undefined || last === entry) return;
      last.at = entry.at;
      entries[entry.at] = last;
    };
  }

  /** Ends all current waits. Later waits end at once. */
  end(): void {
    this.#ended.abort();
    for (const { listener } of [...this.#onEnd]) listener();
  }
}
