import assert from "node:assert/strict";
import { test } from "node:test";
import type { ClusterProfile } from "../../../src/sim/cluster/profiles.ts";
import { clusterSimulation } from "../../../src/sim/cluster/simulation.ts";
import { isLong } from "../../support/long.ts";
import { randomRuns } from "./random-runs.ts";

/** `mustCover` lists the events that the runs must cover together. In `npm run test:system`, its faults are enough. */
export interface ClusterRuns {
  readonly parts: readonly { readonly from: number; readonly seeds: number; readonly profile?: ClusterProfile }[];
  readonly mustCover: readonly string[];
}

/** Defines tests of random cluster runs, which must all pass and cover the expected events. */
export function clusterRuns({ parts, ...must }: ClusterRuns): void {
  const mustCover = isLong ? must.mustCover : must.mustCover.filter((what) => what.startsWith("fault: "));
  const counts = new Map<string, number>();
  for (const part of parts) randomRuns(clusterSimulation, { ...part, mustCover: [], longFactor: 12 }, counts);
  test("cover the expected events", () => {
    for (const what of mustCover) console.log(`${String(counts.get(what) ?? 0).padStart(9)}  ${what}`);
    assert.deepEqual(
      mustCover.filter((what) => !counts.has(what)),
      [],
      "these events never occurred",
    );
  });
}
