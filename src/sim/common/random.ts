import type { Random } from "../../host/random.ts";

/** A seeded random number generator. Simulated runs use no other source of randomness. */
export class SimRandom implements Random {
  #state: number;

  constructor(seed: number) {
    // Adjacent seeds must not give similar runs.
    this.#state = Math.imul(seed, 0x9e3779b1) >>> 0;
    for (let i = 0; i < 4; i++) this.word();
  }

  /** Returns an independent generator for one purpose, identified by a seed and further numbers. */
  static of(...name: readonly number[]): SimRandom {
    let seed = 0;
    for (const part of name) seed = new SimRandom(seed ^ Math.imul(part + 1, 0x85ebca6b)).word();
    return new SimRandom(seed);
  }

  /** A random unsigned 32-bit integer. */
  word(): number {
    this.#state = (this.#state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(this.#state ^ (this.#state >>> 15), this.#state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return (mixed ^ (mixed >>> 14)) >>> 0;
  }

  /** A number from 0 (inclusive) to 1 (exclusive). */
  fraction(): number {
    return this.word() / 2 ** 32;
  }

  /** A whole number from `low` to `high`, both included. */
  between(low: number, high: number): number {
    return low + Math.floor(this.fraction() * (high - low + 1));
  }

  /** A whole number with a log-uniform distribution: mostly small, occasionally large. */
  skewed(low: number, high: number): number {
    return Math.min(
      high,
      Math.floor((low + 1) * ((high + 1) / (low + 1)) ** this.fraction()) - 1 + (low === 0 ? 0 : 1),
    );
  }

  /** Returns true with this probability. */
  chance(likelihood: number): boolean {
    return this.fraction() < likelihood;
  }

  pick<T>(options: readonly [T, ...T[]]): T {
    return options[this.between(0, options.length - 1)] ?? options[0];
  }

  shuffled<T>(items: Iterable<T>): T[] {
    const result: T[] = [];
    for (const item of items) result.splice(this.between(0, result.length), 0, item);
    return result;
  }

  bytes(count: number): Uint8Array {
    const words = new Uint32Array(Math.ceil(count / 4));
    for (let i = 0; i < words.length; i++) words[i] = this.word();
    return new Uint8Array(words.buffer, 0, count);
  }

  /** Returns a new generator whose draws don't affect this one. */
  fork(): SimRandom {
    return new SimRandom(this.word());
  }
}
