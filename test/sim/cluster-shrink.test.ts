/** A failing cluster run is found, shrunk and replayed. Disks that lie about syncs cause the failure. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { type ClusterReport, runCluster } from "../../src/sim/cluster/run.ts";
import { readScript, scriptText } from "../../src/sim/cluster/run-script.ts";
import { clusterSimulation } from "../../src/sim/cluster/simulation.ts";
import { commandOf, shortened } from "../../src/sim/runner/campaign.ts";
import { kindOf } from "../../src/sim/runner/shrink.ts";
import type { SimDisk } from "../../src/sim/storage/disk.ts";

/** Some syncs of the journal report success without any effect. */
function breakDisk(disk: SimDisk): void {
  disk.script = { syncLies: (path) => path.startsWith("/data/journal/") && disk.random.chance(0.3) };
}

const steered = { profile: "crashes", breakDisk } as const;
const corrupted: typeof clusterSimulation = {
  ...clusterSimulation,
  run: (seed, options) => runCluster(seed, { ...options, breakDisk }),
};
const seedsMax = 50;

async function firstFailure(): Promise<ClusterReport> {
  for (let seed = 1; seed <= seedsMax; seed++) {
    const report = await runCluster(seed, steered);
    if (report.failure) {
      console.log(`seed ${seed} detects the lying disks: ${report.failure.message}`);
      return report;
    }
  }
  throw new Error(`none of ${seedsMax} runs detected the lying disks`);
}

const options = { timeout: 120_000 };

describe("a run of a cluster that fails", () => {
  test("is found and shrunk, and fails in the same way when its script is replayed", options, async () => {
    const found = await firstFailure();
    const short = await shortened(corrupted, found, steered);
    const word = scriptText(short.script);
    console.log(`${scriptText(found.script)} becomes ${word}`);
    assert.equal(kindOf(short.failure), kindOf(found.failure));
    assert.ok(short.script.faults.length <= 3, `${word} has many faults`);
    assert.ok(short.script.busyMs < found.script.busyMs, `${word} takes long`);
    assert.equal(
      commandOf(corrupted, short, steered),
      `npm run -s sim -- cluster --profile crashes --from ${found.seed} --run ${word} --trace`,
    );

    const lines: string[] = [];
    const script = readScript(word);
    assert.deepEqual(script, short.script);
    const again = await runCluster(found.seed, { ...steered, script, trace: (line) => lines.push(line) });
    assert.equal(again.failure?.message, short.failure?.message);
    // The trace shows the messages, the power cut and the violation.
    assert.ok(lines.some((line) => /n\d -> n\d vote group=\d/.test(line)));
    assert.ok(lines.some((line) => /--- n\d (loses power|is killed)/.test(line)));
    assert.ok(lines.at(-1)?.includes("failed") || lines.some((line) => line.includes("failed: ")));
  });

  test("is found by the audit of the disks, even without other faults", options, async () => {
    const failures = await Promise.all(
      [1, 2, 3, 4].map(async (seed) => (await runCluster(seed, { profile: "calm", breakDisk })).failure?.message),
    );
    console.log(failures.join("\n"));
    assert.ok(failures.some((message) => /^invariant 13: |^The journal is corrupt/.test(message ?? "")));
  });

  test("passes on disks that honor syncs", options, async () => {
    const found = await firstFailure();
    const { failure } = await runCluster(found.seed, { profile: "crashes", script: found.script });
    assert.equal(failure, undefined);
  });
});

describe("the script of a cluster run", () => {
  for (const word of ["b1500c1g1f", "b2400c2g3f0-3,7", "b50c0g2f5"]) {
    test(`${word} is parsed, and survives a round trip`, () => {
      assert.equal(scriptText(readScript(word)), word);
    });
  }
  for (const word of ["", "b", "b1500c1g1", "b1500c1g1f0-", "b1500c1g1f,1", "b15x0c1g1f"]) {
    test(`"${word}" is rejected`, () => assert.throws(() => readScript(word), RangeError));
  }
});
