import type { Clock } from "../host/clock.ts";

interface Holder {
  destroy(): void;
}

/**
 * Limits memory that belongs to connections, and to none of their calls. Above the limit, the connections that have
 * held theirs for the longest time are destroyed.
 */
export class ConnectionBuffers {
  readonly #clock: Clock;
  readonly #limits: { readonly maxBytes: number; readonly patienceMs: number };
  /** The oldest comes first. */
  readonly #held = new Map<Holder, { bytes: number; readonly sinceMs: number }>();
  #bytes = 0;

  /** @param limits.patienceMs A connection may hold its bytes for this long, even above the limit. */
  constructor(clock: Clock, limits: { readonly maxBytes: number; readonly patienceMs: number }) {
    this.#clock = clock;
    this.#limits = limits;
  }

  /** @param bytes What the connection holds now. */
  count(holder: Holder, bytes: number): void {
    const known = this.#held.get(holder);
    if (bytes === (known?.bytes ?? 0)) return;
    this.#bytes += bytes - (known?.bytes ?? 0);
    if (bytes === 0) {
      this.#held.delete(holder);
      return;
    }
    const nowMs = this.#clock.monotonicMs();
    this.#held.set(holder, { bytes, sinceMs: known?.sinceMs ?? nowMs });
    for (const [oldest, { sinceMs }] of this.#held) {
      if (this.#bytes <= this.#limits.maxBytes || nowMs - sinceMs < this.#limits.patienceMs) return;
      this.count(oldest, 0);
      oldest.destroy();
    }
  }
}
