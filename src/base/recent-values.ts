/**
 * A bounded cache that approximates LRU eviction with two generations.
 * @module
 */

/** The average number of values that a call of `sweep` checks. */
const checksPerSweep = 8;

/**
 * Keeps at least the `max / 2` most recently used values, and at most `max`. Values that are in use are never evicted,
 * and may exceed `max`. With `weightOf`, `max` is their total weight. The weight of a value must not change.
 */
export class RecentValues<Value> {
  readonly #max: number;
  readonly #isInUse: (value: Value) => boolean;
  readonly #weightOf: (value: Value) => number;
  #latest = new Map<string, Value>();
  #earlier = new Map<string, Value>();
  /** The weight that `#latest` has gained since the last eviction. At `max / 2`, `#earlier` is evicted. */
  #addedWeight = 0;
  #checksDue = 0;

  constructor(
    max: number,
    isInUse: (value: Value) => boolean = () => false,
    weightOf: (value: Value) => number = () => 1,
  ) {
    this.#max = max;
    this.#isInUse = isInUse;
    this.#weightOf = weightOf;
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
    const replaced = this.#latest.get(key);
    const weight = this.#weightOf(value);
    const gain = replaced === undefined ? weight : weight - this.#weightOf(replaced);
    if (gain > 0 && this.#addedWeight >= this.#max / 2) {
      this.#latest.delete(key);
      this.#evict();
      this.#addedWeight = weight;
    } else this.#addedWeight += gain;
    this.#latest.set(key, value);
  }

  /** Deletes expired values, but only on some calls, so that it is cheap enough to precede each `set`. */
  sweep(isExpired: (value: Value) => boolean): void {
    this.#checksDue += checksPerSweep;
    if (this.#checksDue < this.size) return;
    this.#checksDue = 0;
    for (const generation of [this.#earlier, this.#latest]) {
      for (const [key, value] of generation) if (isExpired(value)) generation.delete(key);
    }
  }

  #evict(): void {
    const kept = [...this.#earlier].filter(([, value]) => this.#isInUse(value));
    this.#earlier = this.#latest;
    this.#latest = new Map(kept);
  }
}
