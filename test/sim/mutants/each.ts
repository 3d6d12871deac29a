/**
 * Checks that a test detects each mutant of a list.
 * @module
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Semaphore } from "../../../src/base/semaphore.ts";
import { isLong } from "../../support/long.ts";
import { seedOfRun } from "../../support/seeded.ts";
import { type Mutant, type Mutants, type Outcome, tryMutant } from "./runner.ts";

/** Number of mutants that run concurrently. */
const atOnce = 2;
/** `npm run test:system` runs one in this many mutants. */
const sampleStep = 16;
const timeoutMs = 600_000;

/**
 * Defines one test for each mutant. The first test starts all mutants, and each test awaits its own result. Mutants
 * check the tests, not the product, so only `npm run test:long` runs all of them.
 */
export function testEach(all: Mutants): void {
  const list = isLong ? all : { ...all, mutants: sampleOf(all.mutants) };
  let outcomes: Map<Mutant, Promise<Outcome>> | undefined;
  describe("a test notices that", () => {
    for (const mutant of list.mutants) {
      test(`${mutant.broken} (${mutant.rule})`, { timeout: timeoutMs }, async () => {
        outcomes ??= runAll(list);
        const outcome = await outcomes.get(mutant);
        assert.deepEqual(outcome?.passed, [], `this must fail:\n${outcome?.output}`);
      });
    }
  });
}

function sampleOf(mutants: readonly Mutant[]): Mutant[] {
  const step = Math.min(sampleStep, mutants.length);
  return mutants.filter((_, at) => at % step === (seedOfRun - 1) % step);
}

function runAll(list: Mutants): Map<Mutant, Promise<Outcome>> {
  const slots = new Semaphore(atOnce);
  const run = async (mutant: Mutant) => {
    await slots.acquire();
    try {
      return await tryMutant(list, mutant, { withRuns: isLong });
    } finally {
      slots.release();
    }
  };
  return new Map(
    list.mutants.map((mutant) => {
      const outcome = run(mutant);
      // The mutant's own test reports the error later.
      outcome.catch(() => {});
      return [mutant, outcome];
    }),
  );
}
