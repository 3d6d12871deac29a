/**
 * The calls of a stopping node, in three phases:
 * - `draining`: calls that could last forever are ended. Clients are still served, but other nodes are turned away,
 *   because they retry.
 * - `finishing`: new calls are rejected, and open ones go on.
 * - `closed`: open calls can't use the streams any more.
 * @module
 */
export class Drain {
  #openCalls = 0;
  #phase: "serving" | "draining" | "finishing" | "closed" = "serving";
  readonly #listeners = new Set<() => void>();
  #wakeWhenIdle: (() => void) | undefined;

  /** True in all three phases. */
  get isDraining(): boolean {
    return this.#phase !== "serving";
  }

  get isClosed(): boolean {
    return this.#phase === "closed";
  }

  admits({ isForwarded }: { readonly isForwarded: boolean }): boolean {
    return this.#phase === "serving" || (this.#phase === "draining" && !isForwarded);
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
    if (this.isDraining) listener();
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  begin(): void {
    this.#phase = "draining";
    for (const listener of this.#listeners) listener();
  }

  /** Resolves when the last open call has ended. */
  finish(): Promise<void> {
    if (!this.isClosed) this.#phase = "finishing";
    if (this.#openCalls === 0) return Promise.resolve();
    return new Promise((resolve) => {
      this.#wakeWhenIdle = resolve;
    });
  }

  close(): void {
    this.#phase = "closed";
  }
}
