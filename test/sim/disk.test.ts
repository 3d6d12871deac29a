/** Runs of the log on the simulated disk: determinism, and processes that die at each of their disk calls in turn. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { numbersTo } from "../../src/sim/common/number-ranges.ts";
import { runLog } from "../../src/sim/log/run.ts";
import type { ProcessScript } from "../../src/sim/log/run-script.ts";
import { runsOf, variantsOf } from "../support/long.ts";

describe("a run of the log on the simulated disk", () => {
  test("the same seed gives the same run, call by call and byte by byte", { timeout: 120_000 }, async () => {
    for (let seed = 3; seed < runsOf(40); seed++) {
      const [first, second] = [await traced(seed), await traced(seed)];
      assert.ok(first.lines.length > 10, `seed ${seed} does nothing`);
      assert.deepEqual(first, second);
    }
  });
});

const closed: ProcessScript = {
  ...{ number: 1, kind: "close", atCall: Number.POSITIVE_INFINITY },
  ...{ counts: "all", powerCutAfter: true, steps: numbersTo(4) },
};

describe("a process dies at each of its disk calls", () => {
  const deaths = [
    { name: "a kill, then a power cut", script: (atCall: number) => [died(0, "kill", atCall, true)] },
    { name: "a power cut", script: (atCall: number) => [died(0, "power cut", atCall)] },
    {
      name: "a kill, a start and a clean stop, then a power cut",
      script: (atCall: number) => [died(0, "kill", atCall), closed],
    },
    {
      name: "a kill during recovery from a power cut, then another power cut",
      script: (atCall: number) => [died(0, "power cut", 170), died(1, "kill", atCall, true)],
    },
  ];
  for (const { name, script } of deaths) {
    test(name, { timeout: 120_000 }, async () => {
      // Each seed gives a different workload. The calls include those of the first start.
      for (const seed of variantsOf([11, 12])) {
        for (let atCall = 1; atCall <= 120; atCall++) {
          const { failure } = await runLog(seed, { script: script(atCall), faultKind: "none" });
          assert.equal(failure, undefined, `seed ${seed}, call ${atCall}: ${failure?.message}`);
        }
      }
    });
  }
});

async function traced(seed: number): Promise<{ lines: string[]; contents: string }> {
  const lines: string[] = [];
  const report = await runLog(seed, { trace: (line) => lines.push(line) });
  return { lines, contents: report.contents() };
}

function died(number: number, kind: "kill" | "power cut", atCall: number, powerCutAfter = false): ProcessScript {
  return { number, kind, atCall, counts: "all", powerCutAfter, steps: numbersTo(12) };
}
