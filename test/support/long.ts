/**
 * Some files test more in `npm run test:long` than in their own tier. Outside src/ and test/sim/, their names have
 * the tag `scaled`.
 * @module
 */

/** Whether this is `npm run test:long`. */
export const isLong = process.env["TAILRACE_TEST_LONG"] === "1";

/** The first of a range of seeds that earlier runs are unlikely to have used. A test prints the seeds that it uses. */
export function freshSeed(): number {
  return Date.now() % 2 ** 31;
}

/** The number of random runs of a slow property: all of them in `npm run test:long`, otherwise a third. */
export function runsOf(longRuns: number): number {
  return isLong ? longRuns : Math.ceil(longRuns / 3);
}
