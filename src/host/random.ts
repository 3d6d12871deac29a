import { randomBytes, randomInt } from "node:crypto";

/** A source of random bytes. Tests and simulators use a seeded one. */
export interface Random {
  bytes(count: number): Uint8Array;
}

/** The system's cryptographic source. */
export const systemRandom: Random = { bytes: (count) => new Uint8Array(randomBytes(count)) };

/** A random number from 0 up to, but not including, 1. */
export function randomFraction(): number {
  return randomInt(2 ** 32) / 2 ** 32;
}
