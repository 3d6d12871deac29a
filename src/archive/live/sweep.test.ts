import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { ObjectSweep } from "./sweep.ts";

test("a sweep completes without a stream that it can't survey, and reports that stream", async () => {
  const clock = new ManualClock();
  const reports: unknown[] = [];
  const context = {
    clock,
    store: { get: async () => undefined, put: async () => {}, list: async () => [], async *scan() {} },
    ownership: { check: async () => {}, self: { clusterId: "c" } },
    time: { now: () => ({ earliestMicros: 1e9, latestMicros: 1e9 }) },
    report: (_: string, problem: string | undefined) => reports.push(problem),
    broken: (error: unknown) => reports.push(error),
  };
  async function* streams() {
    yield { streamId: 7, keptIndex: undefined, stranded: [], discarded: [], failure: { name: "s", why: "No leader" } };
  }
  const survey = { streams, strandedCount: 0, readCount: async () => {} };
  const cluster = { isSweeper: () => true, shortenedIndex: () => 0, survey, releases: { retry: async () => {} } };
  const sweep = new ObjectSweep(context as never, cluster, 1_000);
  await clock.pass(100);
  const problem = "Cannot delete old objects. No leader. The objects of that stream stay until a later sweep.";
  assert.deepEqual([sweep.lastAtMicros, reports], [1e9, [problem]]);
});
