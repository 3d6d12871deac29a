/** A profile changes the runs that request it, and no others. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { SimRandom } from "../../src/sim/common/random.ts";
import { planOf } from "../../src/sim/log/draw-plan.ts";
import { type Profile, profileNames } from "../../src/sim/log/profiles.ts";
import { runLog } from "../../src/sim/log/run.ts";
import { readScript, scriptOf, scriptText } from "../../src/sim/log/run-script.ts";
import { logSimulation } from "../../src/sim/log/simulation.ts";
import { profileNamed } from "../../src/sim/runner/simulation.ts";
import { runsOf } from "../support/long.ts";

const options = { timeout: 120_000 };

describe("a run without a profile", () => {
  // Seeds that once failed are kept by number, so their random draws must not change.
  const words = [
    "0c+:0-5/1c:0-5/2k43:0-6/3p21:0-4/4c:0-4/5c:0-6",
    "0k11s:0-3/1k2:0-2/2k109:0-13",
    "0k23s:0-1/1c:0-1/2k58s:0-6/3k9s:0-5/4p31+:0-8/5k10s:0-13",
  ];
  for (const [i, word] of words.entries()) {
    test(`has the processes that seed ${i + 1} always had`, () => assert.equal(wordOf(i + 1), word));
  }
});

describe("a profile", () => {
  for (const profile of profileNames) {
    test(
      `${profile}: the same seed gives the same run, which differs from the run without a profile`,
      options,
      async () => {
        for (let seed = 1; seed <= runsOf(5); seed++) {
          const [first, second] = [await traced(seed, profile), await traced(seed, profile)];
          assert.deepEqual(first, second);
          assert.notEqual(wordOf(seed, profile), wordOf(seed));
        }
      },
    );
  }

  test("is rejected by name if it does not exist", () => {
    assert.throws(() => profileNamed(logSimulation, "calm"), {
      name: "RangeError",
      message: /log simulator has no profile "calm".* cuts, ring/,
    });
  });
});

describe("a steered run that once failed because of a bug in the simulator", () => {
  const runs = [
    {
      name: "a log whose removal was rejected has only one reader, which knows of its truncations",
      seed: 606,
      word: "2p14:/3p:35-36,41,43-45,48-51,53,56,58,70",
    },
    {
      name: "if the last process fails for lack of space, its unfinished work may remain",
      seed: 519,
      word: "0p:13-14/1k:0-2",
    },
  ];
  for (const { name, seed, word } of runs) {
    test(name, options, async () => {
      const { failure } = await runLog(seed, { profile: "full", script: readScript(word) });
      assert.equal(failure, undefined);
    });
  }
});

function wordOf(seed: number, profile?: Profile): string {
  return scriptText(scriptOf(seed, planOf(SimRandom.of(seed), { profile })));
}

async function traced(seed: number, profile: Profile): Promise<{ lines: string[]; contents: string }> {
  const lines: string[] = [];
  const report = await runLog(seed, { profile, trace: (line) => lines.push(line) });
  return { lines, contents: report.contents() };
}
