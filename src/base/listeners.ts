type Listener = () => void;

/**
 * The listeners of an event. Most events of a stream have at most one listener. A single listener is stored directly,
 * which saves the 500 bytes of a `Set`.
 */
export class Listeners {
  #all: Listener | Set<Listener> | undefined;

  get isEmpty(): boolean {
    return this.#all === undefined;
  }

  /** Adds a listener. Returns a function that removes it. */
  add(listener: Listener): () => void {
    const all = this.#all;
    if (all instanceof Set) all.add(listener);
    else this.#all = all === undefined ? listener : new Set([all, listener]);
    return () => this.#remove(listener);
  }

  /** Calls the current listeners in the order in which they were added. Skips those that are removed meanwhile. */
  call(): void {
    const all = this.#all;
    if (all instanceof Set) {
      for (const listener of [...all]) if (this.#has(listener)) listener();
    } else all?.();
  }

  #has(listener: Listener): boolean {
    return this.#all instanceof Set ? this.#all.has(listener) : this.#all === listener;
  }

  #remove(listener: Listener): void {
    const all = this.#all;
    if (all === listener) this.#all = undefined;
    else if (all instanceof Set && all.delete(listener) && all.size <= 1) [this.#all] = all;
  }
}
