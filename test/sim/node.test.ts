/** Random runs of the whole node, and what its simulator promises. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { describe, test } from "node:test";
import { faults } from "../../src/sim/node/faults.ts";
import { drawPlan, type Plan } from "../../src/sim/node/plan.ts";
import { nodeSimulation } from "../../src/sim/node/simulation.ts";
import { shortened } from "../../src/sim/runner/campaign.ts";
import { root } from "../support/doc-pages.ts";
import { longTest } from "../support/long.ts";
import { randomRuns } from "./support/random-runs.ts";

const timeout = 600_000;

describe("no record is lost without notice, and the operator gets a clean status", () => {
  randomRuns(nodeSimulation, { from: 1, seeds: 6, mustCover: [], longFactor: 40 });
  const mustCover = ["a stream was archived"];
  randomRuns(nodeSimulation, { from: 1, seeds: 3, profile: "archive", mustCover, longFactor: 5 });
  const ofIdle = [
    "a stream's objects were dropped",
    "a table of logs was written",
    "a page of the catalogue was written",
  ];
  randomRuns(nodeSimulation, { from: 1, seeds: 6, profile: "idle", mustCover: ofIdle, longFactor: 20 });
  const ofPulls = ["a record crashed its worker", "a worker without read was rejected"];
  randomRuns(nodeSimulation, { from: 1, seeds: 3, profile: "pulls", mustCover: ofPulls, longFactor: 5 });
  const ofTokens = ["a valid token was checked", "a revoked token was checked"];
  randomRuns(nodeSimulation, { from: 1, seeds: 1, profile: "tokens", mustCover: ofTokens, longFactor: 10 });
});

/** Each event, with the workloads, faults and incidents without which a plan isn't worth running for it. */
const needs: Readonly<Record<string, readonly string[]>> = {
  "an idle stream outlived an outage": ["lifetimes", "longOutage"],
  "a backlog outlived its retention": ["backlogs", "longOutage"],
  "a request arrived late": ["names", "lateRequests"],
  "a name was used again": ["names", "lateRequests"],
  "appends were joined in an AppendMany": ["joined"],
  "a quota of bytes rejected an append": ["quotas"],
  "a close failed in a partition": ["closes", "partition"],
  "the advice on a folder was followed": ["corruptOnlyVoter"],
  "a folder was repaired": ["corruptOnlyVoter"],
  "a backup was restored": ["disaster"],
  "a stream was recovered": ["wipe"],
};

longTest(
  "random plans reach outages, late requests, reused names, quotas, repair, restore and recovery",
  {
    timeout,
  },
  async () => {
    const partsOf = ({ workloads, steps }: Plan) => [
      ...workloads,
      ...steps.map((step) => (step.kind === "fault" ? step.fault : step.incident)),
    ];
    const missing = new Map(Object.entries(needs));
    for (let seed = 1; seed <= 150 && missing.size > 0; seed++) {
      const parts = partsOf(drawPlan(seed, nodeSimulation.profiles));
      if (![...missing.values()].some((needed) => needed.every((part) => parts.includes(part)))) continue;
      const { failure, tally } = await nodeSimulation.run(seed, {});
      assert.equal(failure?.message, undefined, `seed ${seed} fails`);
      for (const event of tally.keys()) missing.delete(event);
    }
    assert.deepEqual([...missing.keys()], [], "these events never occurred");
  },
);

test("a seed gives the same trace alone and after others", { timeout }, async () => {
  const [seed, nodes, script] = [7, 3, "archive,groups,push,writers,0"];
  const args = ["node", "--from", `${seed}`, "--nodes", `${nodes}`, "--run", script, "--trace"];
  const command = ["--no-env-file", `${root}/src/sim/command/main.ts`, ...args];
  const alone = execFileSync(process.execPath, command, { encoding: "utf8", maxBuffer: 64 << 20 });
  const lines: string[] = [];
  await nodeSimulation.run(seed + 1, { nodes: 1, script: ["groups", "writers"] });
  await nodeSimulation.run(seed, {
    nodes,
    script: nodeSimulation.readScript(script),
    trace: (line) => lines.push(line),
  });
  assert.match(alone, /^fingerprint \d+ /m);
  assert.equal(`${lines.join("\n")}\nseed ${seed} passes\n`, alone);
});

test("a failure tells its story, and shrinks to the step that causes it", { timeout }, async (t) => {
  const stepsOf = (seed: number) =>
    drawPlan(seed, nodeSimulation.profiles, 1).steps.map((step) => step.kind === "fault" && step.fault);
  let seed = 1;
  while (stepsOf(seed).length !== 3 || stepsOf(seed).includes(false) || stepsOf(seed).indexOf("reset") !== 2) seed++;
  const { reset } = faults;
  t.after(() => Object.assign(faults, { reset }));
  faults.reset = (target) => reset(target).then(() => Promise.reject(new Error("a planted fault")));
  const failed = await nodeSimulation.run(seed, { nodes: 1, script: [0, 1, 2] });
  const { script, failure } = await shortened(nodeSimulation, failed, { nodes: 1 });
  assert.deepEqual(script, [2]);
  assert.match(`${(await nodeSimulation.run(seed, { nodes: 1, script: [3] })).failure?.message}`, /has no step 3/);
  assert.match(`${failure?.message}`, /^a planted fault\n.*workloads: none\n *[\d.]+ s {2}connections of a are reset$/);
});
