/**
 * Some files test more in `npm run test:long` than in their own tier. Outside src/ and test/sim/, their names have
 * the tag `scaled`.
 * @module
 */
import { type TestContext, type TestOptions, test } from "node:test";

/** Whether this is `npm run test:long`. */
export const isLong = process.env["TAILRACE_TEST_LONG"] === "1";

/** The number of random runs of a slow property: all of them in `npm run test:long`, otherwise a third. */
export function runsOf(longRuns: number): number {
  return isLong ? longRuns : Math.ceil(longRuns / 3);
}

/** The variants of one behaviour: all of them in `npm run test:long`, otherwise the first. */
export function variantsOf<Variant>(all: readonly Variant[]): readonly Variant[] {
  return isLong ? all : all.slice(0, 1);
}

/** Defines a test that only `npm run test:long` runs, because it varies another test or needs a large input. */
export function longTest(
  name: string,
  options: TestOptions,
  body: (context: TestContext) => void | Promise<void>,
): void {
  if (isLong) void test(name, options, body);
}
