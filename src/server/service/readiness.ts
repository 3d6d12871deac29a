/**
 * Whether clients should use this node now. `/readyz` and the health service report it.
 * @module
 */
import { every } from "../../base/every.ts";
import type { Timer } from "../../host/clock.ts";
import type { ApiContext } from "./context.ts";

export interface Readiness {
  readonly ready: boolean;
  /** Why the node is not ready. */
  readonly reason?: string;
  /** Progress of the startup. */
  readonly progress?: string;
  /** Why the node rejects some requests although it is ready. */
  readonly degraded?: string;
}

/** @param options.excludesStopping A node whose stop is only announced counts as ready, because it still serves. */
export function readinessOf(
  { state, drain }: Pick<ApiContext, "state" | "drain">,
  options: { excludesStopping?: boolean } = {},
): Readiness {
  if (drain.isDraining) return { ready: false, reason: "the node is stopping" };
  const now = state();
  switch (now.kind) {
    case "serving": {
      const reason = now.notReadyFor?.(options);
      if (reason !== undefined) return { ready: false, reason };
      // A node with a full disk stays ready: it serves reads, and the deletions that free space.
      const degraded = now.degradedFor?.();
      return degraded === undefined ? { ready: true } : { ready: true, degraded };
    }
    case "recovering":
      return { ready: false, reason: "the node is starting", progress: now.progress };
    case "failed":
      return { ready: false, reason: now.why };
  }
}

/** Readiness is polled, because it can change without an event, such as when the leader stays silent for too long. */
const pollIntervalMs = 200;

/** Reports changes of readiness. All listeners share one timer, which runs only while there are listeners. */
export class ReadinessWatch {
  readonly #api: Pick<ApiContext, "state" | "drain" | "clock">;
  /** The last value reported to each listener. */
  readonly #listeners = new Map<(isReady: boolean) => void, boolean>();
  #timer: Timer | undefined;

  constructor(api: Pick<ApiContext, "state" | "drain" | "clock">) {
    this.#api = api;
  }

  /** Calls `listener` at once and after each change, until the returned function is called. */
  follow(listener: (isReady: boolean) => void): () => void {
    const { ready } = readinessOf(this.#api);
    this.#listeners.set(listener, ready);
    this.#timer ??= every(this.#api.clock, pollIntervalMs, () => this.#poll());
    listener(ready);
    return () => {
      this.#listeners.delete(listener);
      if (this.#listeners.size > 0) return;
      this.#timer?.cancel();
      this.#timer = undefined;
    };
  }

  #poll(): void {
    const { ready } = readinessOf(this.#api);
    for (const [listener, known] of this.#listeners) {
      if (known === ready) continue;
      this.#listeners.set(listener, ready);
      listener(ready);
    }
  }
}
