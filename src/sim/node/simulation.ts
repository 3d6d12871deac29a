/**
 * The simulator of the whole node. It replaces globals while a seed runs, so it needs a process of its own.
 * @module
 */

import { readdirSync } from "node:fs";
import { setImmediate as nextIteration } from "node:timers/promises";
import { forgetProducers } from "../../client/append/producer-pool.ts";
import { forgetStamps } from "../../client/transport/guards.ts";
import { countFreezes } from "../../client/transport/thaw.ts";
import { numbersTo } from "../common/number-ranges.ts";
import { withoutParts } from "../runner/shrink.ts";
import type { Simulation } from "../runner/simulation.ts";
import type { Workload } from "./app.ts";
import { faults } from "./faults.ts";
import { patchGlobals } from "./globals.ts";
import { incidents } from "./incidents.ts";
import { drawFaultPlan, drawIdlePlan, drawPlan } from "./plan.ts";
import { provocations, runPlan } from "./run.ts";
import { World } from "./world.ts";

/** The numbers of the steps that a run takes, the names of its workloads, and perhaps `provocations`. */
export type NodeScript = readonly (number | string)[];

const storyLinesMax = 40;

const workloads = new Map<string, Workload>();
for (const file of readdirSync(new URL("workloads", import.meta.url)).sort()) {
  workloads.set(file.replace(/\.ts$/, ""), (await import(`./workloads/${file}`)).default);
}
// A node loads it on demand, which a run can't wait for.
await import("../../node/archive.ts");

export const nodeSimulation: Simulation<NodeScript> = {
  name: "node",
  profiles: [...workloads.keys()],
  hasNodes: true,
  async run(seed, { nodes, profile, script: given, trace }) {
    const draw = profile === "idle" ? drawIdlePlan : drawPlan;
    const plan =
      profile && profile !== "idle" ? drawFaultPlan(seed, profile, nodes) : draw(seed, [...workloads.keys()], nodes);
    const script = given ?? [...plan.workloads, provocations, ...numbersTo(plan.steps.length)];
    const unknown = script.find((part) => typeof part === "number" && part >= plan.steps.length);
    if (unknown !== undefined) {
      const failure = new Error(`its plan has no step ${unknown}. Check --nodes and --profile, and the commit`);
      return { seed, script, failure, tally: new Map() };
    }
    const chosen = new Map([...workloads].filter(([name]) => script.includes(name)));
    const world = new World(seed, trace);
    await simulate(world, () => runPlan(world, plan, chosen, script));
    trace?.(`fingerprint ${world.fingerprint} after ${world.nowMs} ms`);
    const story = world.story.slice(0, storyLinesMax).map((line) => `\n${line.slice(0, 200)}`);
    const failure = world.failure && new Error(world.failure.message + story.join(""));
    return { seed, script, failure, tally: world.tally };
  },
  shorter: withoutParts,
  scriptText: (script) => script.join(",") || "none",
  readScript: (text) =>
    text.split(",").flatMap((part): NodeScript => {
      if (/^\d+$/.test(part)) return [Number(part)];
      if (workloads.has(part) || part === provocations || part === "none") return [part];
      throw new RangeError(`"${part}" is neither a step's number nor one of ${[...workloads.keys()].join(", ")}`);
    }),
  expectedEvents: [
    ...Object.keys(faults).map((kind) => `fault: ${kind}`),
    ...Object.keys(incidents).map((kind) => `incident: ${kind}`),
    ...["a stream was recovered", "a folder was repaired", "a folder continued alone", "a backup was restored"],
    ...["a stream was archived", "a former sole voter started on a snapshot"],
    ...["an excluded disk returned", "a snapshot returned after a recovery"],
    ...["an idle stream outlived an outage", "a backlog outlived its retention", "the advice on a folder was followed"],
    ...["a request arrived late", "a name was used again", "a close failed in a partition"],
    ...["appends were joined in an AppendMany", "a quota of bytes rejected an append"],
    ...["a worker died with a lease", "a record crashed its worker", "an acknowledgement came too late"],
    ...["a pattern's record became a dead letter", "a pattern's records were counted as deleted"],
    "a worker without read was rejected",
    ...["a valid token was checked", "a revoked token was checked"],
    "a reader that lacked a record was told that its node is stale",
  ],
};

/** Runs `work` in a world. The client's process-wide state is the same before each run. */
export async function simulate(world: World, work: () => Promise<void>): Promise<void> {
  process.on("unhandledRejection", world.fail).on("uncaughtException", world.fail);
  await new Promise<void>((resolve) => {
    setImmediate(() => {
      const restore = patchGlobals(world);
      forgetProducers();
      forgetStamps();
      // The client starts this timer only in the first run.
      setInterval(countFreezes, 500);
      world.run(work);
      restore();
      resolve();
    });
  });
  // The runtime reports unhandled rejections only now.
  await nextIteration();
  process.off("unhandledRejection", world.fail).off("uncaughtException", world.fail);
}
