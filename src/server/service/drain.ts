/**
 * Counts open calls, so that a stopping node can wait for them.
 * @module
 */
export class Drain {
  #openCalls = 0;
  #isDraining = false;
  readonly #listeners = new Set<() => void>();
  #wakeWhenIdle: (() => void) | undefined;

  /** True once the node is stopping. New calls are then rejected. */
  get isDraining(): boolean {
    return this.#isDraining;
  }

  get openCalls(): number {
    return this.#openCalls;
  }

  /** Counts a new call, which must call `leave` exactly once. */
  enter(): void {
    this.#openCalls++;
  }

  leave(): void {
    this.#openCalls--;
    if (this.#openCalls === 0) this.#wakeWhenIdle?.();
  }

  /** Calls `listener` when draining begins, at once if it has begun. Returns a function that unsubscribes. */
  onDrain(listener: () => void): () => void {
    if (this.#isDraining) listener();
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Rejects new calls from now on; resolves when the last open call has ended. */
  begin(): Promise<void> {
    this.#isDraining = true;
    for (const listener of this.#listeners) listener();
    if (this.#openCalls === 0) return Promise.resolve();
    return new Promise((resolve) => {
      this.#wakeWhenIdle = resolve;
    });
  }
}
