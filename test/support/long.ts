/**
 * Some files test more in `npm run test:long` than in their own tier. Outside src/ and test/sim/, their names have
 * the tag `scaled`.
 * @module
 */
import { type TestOptions, test } from "node:test";

/** Whether this is `npm run test:long`. */
export const isLong = process.env["TAILRACE_TEST_LONG"] === "1";

/** The number of random runs of a slow property: all of them in `npm run test:long`, otherwise a third. */
export function runsOf(longRuns: number): number {
  return isLong ? longRuns : Math.ceil(longRuns / 3);
}

/** Defines a test that only `npm run test:long` runs, because it varies another test of the file. */
export function longTest(name: string, options: TestOptions, body: () => void | Promise<void>): void {
  if (isLong) void test(name, options, body);
}
