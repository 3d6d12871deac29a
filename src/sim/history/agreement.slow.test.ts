/** Both checkers must agree on random histories, whether they are valid or were mutated. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { runsOf } from "../../../test/support/long.ts";
import fc from "../../../test/support/properties.ts";
import { chooseSeed } from "../../../test/support/seeded.ts";
import { checkHistory } from "./check.ts";
import { linearizable } from "./linearizable.ts";
import { lies } from "./testdata/lies.ts";
import { type Story, stories } from "./testdata/random-history.ts";

const timeout = 120_000;

function violations({ history, log }: Story): string[] {
  return checkHistory(history, new Map([["s", log]])).map(({ sentence }) => sentence);
}

const mutations = fc.array(fc.tuple(fc.constantFrom(...Object.values(lies)), fc.nat(11), fc.nat(23)), {
  minLength: 1,
  maxLength: 2,
});

const lied = (controls: boolean) =>
  fc
    .tuple(stories({ controls }), mutations)
    .map(([story, all]) => all.reduce((changed, [lie, which, how]) => lie(changed, which, how), story));

describe("the two checkers", () => {
  test("find no violation in a valid history", { timeout }, async () => {
    const seed = chooseSeed("right histories");
    await fc.assert(
      fc.property(stories({ controls: true }), (story) => {
        assert.deepEqual(violations(story), []);
        assert.equal(linearizable(story.history, story.log), true);
      }),
      { seed, numRuns: runsOf(1500) },
    );
  });

  test("agree on mutated histories", { timeout }, async () => {
    const seed = chooseSeed("histories with lies");
    const found = { right: 0, wrong: 0 };
    await fc.assert(
      fc.property(lied(true), (story) => {
        const sentences = violations(story);
        const isRight = linearizable(story.history, story.log);
        found[isRight ? "right" : "wrong"] += 1;
        assert.equal(sentences.length === 0, isRight, sentences.join("\n"));
      }),
      { seed, numRuns: runsOf(4000) },
    );
    assert.ok(found.right > 400 && found.wrong > 400, `${found.right} were valid, ${found.wrong} invalid`);
  });

  test("agree without the final log, except on violations that only the log shows", { timeout }, async () => {
    const seed = chooseSeed("histories without their log");
    const found = { right: 0, wrong: 0, wrongByLogOnly: 0 };
    await fc.assert(
      fc.property(lied(false), (story) => {
        const isRight = violations(story).length === 0;
        const isExplained = linearizable(story.history);
        found[isRight ? "right" : isExplained ? "wrongByLogOnly" : "wrong"] += 1;
        assert.ok(isExplained || !isRight, "the checker accepts a history that no order explains");
      }),
      { seed, numRuns: runsOf(2000) },
    );
    assert.ok(Math.min(...Object.values(found)) > 100, JSON.stringify(found));
  });
});
