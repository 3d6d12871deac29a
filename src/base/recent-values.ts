/**
 * A bounded cache that approximates LRU eviction with two generations.
 * @module
 */

/**
 * Keeps at least the `max / 2` most recently used values, and at most `max`. Values that are in use are never evicted,
 * and may exceed `max`.
 */
export class RecentValues<Value> {
  readonly #max: number;
  readonly #isInUse: (value: Value) => boolean;
  #latest = new Map<string, Value>();
  #earlier = new Map<string, Value>();
  /** When `#latest` reaches this size, `#earlier` is evicted. */
  #fullSize: number;

  constructor(max: number, isInUse: (value: Value) => boolean = () => false) {
    this.#max = max;
    this.#isInUse = isInUse;
    this.#fullSize = max / 2;
  }

  get size(): number {
    return this.#latest.size + this.#earlier.size;
  }

  values(): Value[] {
    return [...this.#earlier.values(), ...this.#latest.values()];
  }

  get(key: string): Value | undefined {
    const latest = this.#latest.get(key);
    if (latest !== undefined) return latest;
    const earlier = this.#earlier.get(key);
    if (earlier !== undefined) this.set(key, earlier);
    return earlier;
  }

  set(key: string, value: Value): void {
    this.#earlier.delete(key);
    if (!this.#latest.has(key) && this.#latest.size >= this.#fullSize) this.#evict();
    this.#latest.set(key, value);
  }

  #evict(): void {
    const kept = [...this.#earlier].filter(([, value]) => this.#isInUse(value));
    this.#earlier = this.#latest;
    this.#latest = new Map(kept);
    this.#fullSize = kept.length + this.#max / 2;
  }
}
