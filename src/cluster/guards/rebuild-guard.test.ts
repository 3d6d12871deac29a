import assert from "node:assert/strict";
import { test } from "node:test";
import type { StreamCopy } from "../../peer/copies.ts";
import { RebuildGuard } from "./rebuild-guard.ts";

function copy(replica: string, other: Partial<StreamCopy> = {}): StreamCopy {
  return { group: 1, replica, voters: ["a", "b", "c"], term: 3, endIndex: 10, endOffset: 9, isLed: false, ...other };
}

const behind = { term: 2, endIndex: 5 };
const cases: [string, StreamCopy[], boolean][] = [
  ["a majority", [copy("a"), copy("b", behind)], true],
  ["a recovered copy that is shorter", [copy("a", { voters: ["a"], term: 1_000_003, endIndex: 5 })], true],
  ["no copy", [], false],
  ["one voter and an observer", [copy("a"), copy("o")], false],
  ["a majority with a corrupt copy", [copy("a"), copy("b", { isCorrupt: true })], false],
  ["a majority with a copy that is still loading", [copy("a"), copy("b", { isLoading: true })], false],
  ["a majority that lacks committed batches", [copy("a", behind), copy("b", behind)], false],
  ["a majority of former voters", [copy("a", behind), copy("b", { voters: ["c", "d", "e"] })], false],
  ["the copies of another stream", [copy("a", { group: 2 }), copy("b", { group: 2 })], false],
];

for (const [name, copies, isAllowed] of cases) {
  test(`a corrupt log is ${isAllowed ? "rebuilt" : "kept"} beside ${name}`, async () => {
    const guard = new RebuildGuard({
      folder: { log: () => ({ knownCommit: 10, vote: { term: 3 } }) },
      clock: { monotonicMs: () => 0 },
      askCopies: async () => copies,
      waits() {},
    });
    const atFirst = guard.allows(1);
    await new Promise((resolve) => setImmediate(resolve));
    // An answer counts once, because the next corruption may come much later.
    assert.deepEqual([atFirst, guard.allows(1), guard.allows(1)], [false, isAllowed, false]);
  });
}

test("only the copies that seem intact are woken, a few at a time, and count as they are then", async () => {
  const groups = Array.from({ length: 100 }, (_, at) => at + 1);
  const woken: (readonly number[])[] = [];
  let nowMs = 0;
  const guard = new RebuildGuard({
    folder: { log: () => ({ knownCommit: 10, vote: { term: 3 } }) },
    clock: { monotonicMs: () => nowMs },
    async askCopies(_, wake) {
      if (wake.length > 0) woken.push(wake);
      const isCorrupt = (group: number) => group === 1 || (group === 70 && wake.includes(group));
      return groups.flatMap((group) => [
        copy("a", { group }),
        copy("b", { group, ...(isCorrupt(group) && { isCorrupt: true }) }),
      ]);
    },
    waits() {},
  });
  for (const group of groups) guard.allows(group);
  await new Promise((resolve) => setImmediate(resolve));
  nowMs = 1_000;
  guard.allows(1);
  await new Promise((resolve) => setImmediate(resolve));
  assert.deepEqual(woken, [groups.slice(1, 65), groups.slice(65)]);
  assert.deepEqual(
    groups.filter((group) => !guard.allows(group)),
    [1, 70],
  );
});

test("distant logs are asked for separately", async () => {
  const asked: unknown[] = [];
  let nowMs = 0;
  const guard = new RebuildGuard({
    folder: { log: () => undefined },
    clock: { monotonicMs: () => nowMs },
    askCopies: async (range) => {
      asked.push(range);
      return [];
    },
    waits() {},
  });
  for (const group of [1, 900_000, 7, 40]) guard.allows(group);
  await new Promise((resolve) => setImmediate(resolve));
  nowMs = 1_000;
  guard.allows(7);
  await new Promise((resolve) => setImmediate(resolve));
  assert.deepEqual(asked, [
    { start: 1, end: 2 },
    { start: 7, end: 41 },
    { start: 900_000, end: 900_001 },
  ]);
});
