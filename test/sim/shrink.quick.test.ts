/** A failing run is found, shrunk and replayed. A disk that lies about syncs causes the failure. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { type RunReport, runLog } from "../../src/sim/log/run.ts";
import { type RunScript, readScript, scriptText, shorterScripts } from "../../src/sim/log/run-script.ts";
import { shrink } from "../../src/sim/runner/shrink.ts";
import type { SimDisk } from "../../src/sim/storage/disk.ts";

/** Some syncs of the journal report success without any effect. */
function lies(disk: SimDisk): void {
  disk.script = { syncLies: (path) => path.startsWith("/data/journal/") && disk.random.chance(0.2) };
}

const seedsMax = 200;

async function firstFailure(): Promise<RunReport> {
  for (let seed = 1; seed <= seedsMax; seed++) {
    const report = await runLog(seed, { faultKind: "none", breakDisk: lies });
    if (report.failure) {
      console.log(`seed ${seed} detects the lying disk: ${report.failure.message}`);
      return report;
    }
  }
  throw new Error(`none of ${seedsMax} runs detected the lying disk`);
}

function stepsOf(script: RunScript): number {
  return script.reduce((sum, { steps }) => sum + steps.length, 0);
}

const options = { timeout: 120_000 };

describe("a run that fails", () => {
  test("is found and shrunk, and fails in the same way when its script is replayed", options, async () => {
    const found = await firstFailure();
    const run = (script: RunScript) => runLog(found.seed, { faultKind: "none", breakDisk: lies, script });
    const short = await shrink(found, run, shorterScripts);
    const word = scriptText(short.script);
    console.log(`${stepsOf(found.script)} steps in ${found.script.length} processes become ${word}`);
    assert.ok(stepsOf(short.script) <= 6, `${word} is long`);
    assert.ok(short.script.length <= 2, `${word} has many processes`);

    const lines: string[] = [];
    const script = readScript(word);
    assert.deepEqual(script, short.script);
    const trace = (line: string) => lines.push(line);
    const again = await runLog(found.seed, { faultKind: "none", breakDisk: lies, script, trace });
    assert.equal(again.failure?.message, short.failure?.message);
    // The trace shows the requests, their outcomes, the power cut and the violation.
    assert.ok(lines.some((line) => /append \d+, \d+ bytes, to group/.test(line)));
    assert.ok(lines.some((line) => line.includes("power cut: ")));
    assert.ok(lines.some((line) => line.includes("failed: ") && line.includes(again.failure?.message ?? "nothing")));
  });

  test("passes on a disk that honors syncs", options, async () => {
    const found = await firstFailure();
    const { failure } = await runLog(found.seed, { faultKind: "none", script: found.script });
    assert.equal(failure, undefined);
  });
});

describe("the script of a run", () => {
  const words = ["0c:", "2k35:0-4,7", "0p12s+:0/3c:1,3,5-6", "4c+:", "1k:0-3/2p:/3p2t:0-9"];
  for (const word of words) {
    test(`${word} is parsed, and survives a round trip`, () => {
      assert.equal(scriptText(readScript(word)), word);
    });
  }
  for (const word of ["", "x", "0k", "0q3:1", "0k3j:1", "0c:a"]) {
    test(`"${word}" is rejected`, () => assert.throws(() => readScript(word), RangeError));
  }
});
