/**
 * The guarantees for producers, in random runs with several producers, retries, reorderings, epochs, conditions,
 * fences, trims, checkpoints and a full disk. The node is stopped, killed or loses power at any disk call. Every
 * response is compared with a naive model of the log.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { runsOf } from "../support/long.ts";
import { seedOfRun } from "../support/seeded.ts";
import { runProducers } from "./support/producer-run.ts";

const seeds = runsOf(300);

/** Events that must occur, or the runs prove nothing. */
const mustHappen = [
  ...["taken", "duplicate", "old duplicate", "sequence_gap", "stale_epoch", "unknown_producer", "forgotten"],
  ...["fenced", "offset_taken", "fence", "trim", "disk_full", "caught up"],
  ...["process ended by close", "process ended by kill", "process ended by power cut", "power cut that lost sectors"],
];

describe("producers' appends", () => {
  test(`are stored once, in order, and get correct responses, in ${seeds} runs on the simulated disk`, {
    timeout: 300_000,
  }, async () => {
    const from = seedOfRun;
    const counts = new Map<string, number>();
    const failed: string[] = [];
    const sinceMs = performance.now();
    for (let seed = from; seed < from + seeds; seed++) {
      const { failure, tally } = await runProducers(seed);
      for (const [what, count] of tally) counts.set(what, (counts.get(what) ?? 0) + count);
      if (failure === undefined) continue;
      if (failed.length === 0) await runProducers(seed, console.log);
      const replay = `TAILRACE_TEST_SEED=${seed} npm test -- test/durability/producers.scaled.test.ts`;
      failed.push(`seed ${seed}: ${failure.message}; replay it: ${replay}`);
    }
    console.log(`runs from seed ${from} on, in ${((performance.now() - sinceMs) / 1000).toFixed(1)} s`);
    for (const what of mustHappen) console.log(`${String(counts.get(what) ?? 0).padStart(9)}  ${what}`);
    assert.deepEqual(failed, []);
    assert.deepEqual(
      mustHappen.filter((what) => !counts.has(what)),
      [],
      "these events never occurred",
    );
  });
});
