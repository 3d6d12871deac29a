/** A run of a cluster is determined by its seed, whatever ran before in the same process. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { profileNames } from "../../src/sim/cluster/profiles.ts";
import { runCluster } from "../../src/sim/cluster/run.ts";
import { isLong } from "../support/long.ts";

describe("a run of a cluster", () => {
  for (const profile of isLong ? [undefined, ...profileNames] : [undefined, "disks" as const]) {
    test(`gives the same trace and identical disks for the same seed: ${profile ?? "no profile"}`, {
      timeout: 120_000,
    }, async () => {
      const seeds = profile === undefined && isLong ? [1, 2, 3, 4, 5, 6] : [1, 2];
      const first = await Promise.all(seeds.map((seed) => run(seed)));
      for (const [i, seed] of seeds.entries()) {
        const again = await run(seed);
        // The first differing line is more useful than two whole traces.
        const at = again.lines.findIndex((line, n) => line !== first[i]?.lines[n]);
        assert.equal(again.lines[at], first[i]?.lines[at], `seed ${seed}, line ${at + 1}`);
        assert.deepEqual(again, first[i], `seed ${seed}`);
      }
      assert.equal(new Set(first.map(({ disks }) => disks)).size, seeds.length, "different seeds give different disks");

      async function run(seed: number) {
        const lines: string[] = [];
        const options = profile === undefined ? {} : { profile };
        const report = await runCluster(seed, { ...options, trace: (line) => lines.push(line) });
        return { lines, disks: report.fingerprint(), failure: report.failure?.message };
      }
    });
  }
});
