import assert from "node:assert/strict";
import { test } from "node:test";
import { runCampaign } from "../../../src/sim/runner/campaign.ts";
import type { Simulation } from "../../../src/sim/runner/simulation.ts";
import type { Tally } from "../../../src/sim/storage/disk.ts";
import { isLong, runsOf } from "../../support/long.ts";
import { seedOfRun } from "../../support/seeded.ts";

export interface RandomRuns<Profile extends string> {
  /** The first seed, which the run's seed shifts. */
  readonly from: number;
  /** The shorter tiers run a third of these (`runsOf`), and more only until `mustCover` is covered. */
  readonly seeds: number;
  readonly profile?: Profile;
  /** Events that must occur, or else the runs don't test what they should. */
  readonly mustCover: readonly string[];
  /** `npm run test:long` multiplies the number of seeds by this factor. */
  readonly longFactor: number;
}

/** Defines a test of random runs, which must all pass. Their events are added to `counts`. */
export function randomRuns<Script, Profile extends string>(
  simulation: Simulation<Script, Profile>,
  { profile, mustCover, longFactor, ...short }: RandomRuns<Profile>,
  counts: Tally = new Map(),
): void {
  const factor = isLong ? longFactor : 1;
  const [from, seeds] = [seedOfRun + factor * (short.from - 1), factor * short.seeds];
  const steered = profile === undefined ? "" : ` of the profile ${profile}`;
  test(`keeps its invariants from seed ${from} on${steered}`, {
    timeout: 1_800_000,
  }, async () => {
    const seen: Tally = new Map();
    const missing = () => mustCover.filter((what) => !seen.has(what));
    let runs = 0;
    for (; runs < runsOf(seeds) || (runs < seeds && missing().length > 0); runs++) {
      const report = await runCampaign(simulation, { from: from + runs, seeds: 1, profile });
      assert.deepEqual(report.failed, []);
      for (const tally of [seen, counts])
        for (const [event, count] of report.counts) tally.set(event, (tally.get(event) ?? 0) + count);
    }
    console.log(`${runs} runs${steered} from seed ${from} on`);
    assert.deepEqual(missing(), [], "these events never occurred");
  });
}
