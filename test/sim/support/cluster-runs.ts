import assert from "node:assert/strict";
import { test } from "node:test";
import { rare } from "../../../src/sim/cluster/coverage.ts";
import type { ClusterProfile } from "../../../src/sim/cluster/profiles.ts";
import { clusterSimulation } from "../../../src/sim/cluster/simulation.ts";
import { isLong } from "../../support/long.ts";
import { randomRuns } from "./random-runs.ts";

/** The runs of `npm run test:system`. `mustCover` lists the events that they must cover together. */
export interface ClusterRuns {
  readonly parts: readonly { readonly from: number; readonly seeds: number; readonly profile?: ClusterProfile }[];
  readonly mustCover: readonly string[];
}

/** Defines tests of random cluster runs, which must all pass and cover the expected events. */
export function clusterRuns({ parts, ...must }: ClusterRuns): void {
  const mustCover = isLong ? must.mustCover : must.mustCover.filter((what) => !rare.includes(what));
  const counts = new Map<string, number>();
  for (const part of parts) randomRuns(clusterSimulation, { ...part, mustCover: [], longFactor: 12 }, counts);
  test("cover each role change, message, rule, fault, response and kind of start", () => {
    for (const what of mustCover) console.log(`${String(counts.get(what) ?? 0).padStart(9)}  ${what}`);
    assert.deepEqual(
      mustCover.filter((what) => !counts.has(what)),
      [],
      "these events never occurred",
    );
  });
}
