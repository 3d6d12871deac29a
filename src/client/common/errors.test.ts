import assert from "node:assert/strict";
import { test } from "node:test";
import { readRetryAfter, retryAfterMaxMs, toRequestError } from "./errors.ts";

test("readRetryAfter() takes seconds and dates, up to a limit", () => {
  const nowMs = Date.parse("2026-05-01T12:00:00Z");
  const cases: [string, number][] = [
    ["", 0],
    ["7", 7000],
    [" 7 ", 7000],
    ["-1", 0],
    ["soon", 0],
    ["Fri, 01 May 2026 12:00:30 GMT", 30_000],
    ["Fri, 01 May 2026 11:00:00 GMT", 0],
    ["86400", retryAfterMaxMs],
    ["Sat, 02 May 2026 12:00:00 GMT", retryAfterMaxMs],
  ];
  for (const [text, waitMs] of cases) assert.equal(readRetryAfter(text, nowMs), waitMs, text);
});

test("the error of a broken response says what failed, and what to do", () => {
  for (const word of ["aborted", "terminated"]) {
    const { kind, message, todo } = toRequestError(new Error(word));
    assert.deepEqual([kind, message], ["lost", `the connection broke (${word})`]);
    assert.match(todo, /Check the node/);
  }
});
