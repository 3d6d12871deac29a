import assert from "node:assert/strict";
import { test } from "node:test";
import { judge } from "./outcomes.ts";

const exceptions = [{ names: ["a", "b"], reason: "a reason" }];

test("a run passes if every failure is a known exception", () => {
  const failures = new Map([
    ["a", "timeout"],
    ["b", "timeout"],
  ]);
  assert.deepEqual(judge({ cases: 3, failures }, exceptions), {
    summary: "1 passed, 0 failed, known exceptions: 2",
    faults: [],
  });
});

test("a failure that is not a known exception fails the run", () => {
  assert.deepEqual(judge({ cases: 3, failures: new Map([["a", "timeout"]]) }, []), {
    summary: "2 passed, 1 failed, known exceptions: 0",
    faults: ["a\n    timeout"],
  });
});

test("a known exception that passes fails the run", () => {
  assert.deepEqual(judge({ cases: 3, failures: new Map([["a", "timeout"]]) }, exceptions).faults, [
    'Remove "b" from exceptions.ts: it passes, or there is no such case',
  ]);
});

test("at least one case of a timing-dependent exception must fail", () => {
  const races = exceptions.map((exception) => ({ ...exception, isRace: true as const }));
  assert.deepEqual(judge({ cases: 3, failures: new Map([["a", "timeout"]]) }, races).faults, []);
  assert.equal(judge({ cases: 3, failures: new Map() }, races).faults.length, 2);
});

test("a run without cases fails", () => {
  assert.deepEqual(judge({ cases: 0, failures: new Map() }, []).faults, ["No case ran"]);
});
