/**
 * Reproducible random numbers.
 * @module
 */

/** The one seed of this run, which the runner chooses and prints. */
export const seedOfRun = Number(process.env["TAILRACE_TEST_SEED"] || 1);

/** A deterministic source of random values. */
export interface Seeded {
  /** An integer from `low` to `high`, inclusive. */
  between(low: number, high: number): number;
  /** Like `Math.random`. */
  fraction(): number;
  /** `length` bytes, out of a pool. */
  bytes(length: number): Uint8Array;
}

/** Returns `seedOfRun`, and prints it so that a failure can be reproduced. */
export function chooseSeed(test: string): number {
  console.log(`${test}: TAILRACE_TEST_SEED=${seedOfRun}`);
  return seedOfRun;
}

/** Replaces `Math.random` in tests. */
export const randomOfRun = seeded(seedOfRun, 0).fraction;

/** @param poolBytes Largest number of bytes that will be asked for at once. */
export function seeded(seed: number, poolBytes: number): Seeded {
  let state = seed >>> 0;
  /** Mixes the bits of a counter: short, and good enough for tests. */
  const next = () => {
    state = (state + 0x9e3779b9) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 16), 0x21f0aaad);
    mixed = Math.imul(mixed ^ (mixed >>> 15), 0x735a2d97);
    return (mixed ^ (mixed >>> 15)) >>> 0;
  };
  const between = (low: number, high: number) => low + (next() % (high - low + 1));
  const words = Uint32Array.from({ length: Math.ceil(poolBytes / 4) * 2 }, next);
  const pool = new Uint8Array(words.buffer);
  return {
    between,
    fraction: () => next() / 2 ** 32,
    bytes(length) {
      const start = between(0, pool.length - length);
      return pool.subarray(start, start + length);
    },
  };
}
