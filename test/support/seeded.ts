/**
 * Reproducible random numbers. Each test that uses them prints its seed. `npm test` always uses the same seed, so that
 * a push never fails because of an unrelated seed; `npm run test:long` uses a new one.
 * @module
 */
import { freshSeed, isLong } from "./long.ts";

/** The seed that TAILRACE_TEST_SEED asks for, or that of this run. */
export const seedOfRun = Number(process.env["TAILRACE_TEST_SEED"] ?? (isLong ? freshSeed() : 1));

/** A deterministic source of random values. */
export interface Seeded {
  /** An integer from `low` to `high`, inclusive. */
  between(low: number, high: number): number;
  /** `length` bytes, out of a pool. */
  bytes(length: number): Uint8Array;
}

/** Returns `seedOfRun`, and prints it so that a failure can be reproduced. */
export function chooseSeed(test: string): number {
  console.log(`${test}: TAILRACE_TEST_SEED=${seedOfRun}`);
  return seedOfRun;
}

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
    bytes(length) {
      const start = between(0, pool.length - length);
      return pool.subarray(start, start + length);
    },
  };
}
