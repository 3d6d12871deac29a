/** Runs the exhaustive checker on the small histories of `testdata/cases.ts`, with and without the final log. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { linearizable } from "./linearizable.ts";
import { cases } from "./testdata/cases.ts";

describe("linearizable()", () => {
  for (const { name, log, history, finds, onlyDigest, isExplainedWithoutLog } of cases) {
    const expected = finds.length === 0 || onlyDigest === true;
    test(`${name}: ${expected ? "there is an order" : "no order leads to the log"}`, () => {
      assert.equal(linearizable(history, log), expected);
    });

    // Only the final log shows the position of control batches that no client requested.
    if (log.some(({ value, count }) => value === undefined && count === 0)) continue;
    const expectedWithoutLog = finds.length === 0 || isExplainedWithoutLog === true;
    test(`${name}, and the log is not known: ${expectedWithoutLog ? "there is an order" : "no order explains it"}`, () => {
      assert.equal(linearizable(history), expectedWithoutLog);
    });
  }
});
