import assert from "node:assert/strict";
import { test } from "node:test";
import { runCampaign } from "../../../src/sim/campaign.ts";
import type { Tally } from "../../../src/sim/disk.ts";
import type { Simulation } from "../../../src/sim/simulation.ts";
import { isLong } from "../../support/long.ts";
import { seedOfRun } from "../../support/seeded.ts";

export interface RandomRuns<Profile extends string> {
  /** The first seed and the number of seeds in `npm run test:system`. The run's seed shifts the range. */
  readonly from: number;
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
  test(`keeps its invariants for seeds ${from} to ${from + seeds - 1}${steered}`, {
    timeout: 1_800_000,
  }, async () => {
    const report = await runCampaign(simulation, { from, seeds, profile, mustCover });
    for (const [event, count] of report.counts) counts.set(event, (counts.get(event) ?? 0) + count);
    console.log(`${seeds} runs${steered} from seed ${from} on in ${report.seconds.toFixed(1)} s`);
    for (const what of mustCover) console.log(`${String(report.counts.get(what) ?? 0).padStart(9)}  ${what}`);
    assert.deepEqual(report.failed, []);
    assert.deepEqual(report.missing, [], "these events never occurred");
  });
}
