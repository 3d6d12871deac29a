/**
 * One run of the whole node: a cluster forms, workloads run through faults and incidents, and everything is checked.
 * @module
 */
import type { NodeOptions } from "../../node/options.ts";
import { App, type Scene, type Workload } from "./app.ts";
import { Cluster } from "./cluster.ts";
import { injectFault } from "./faults.ts";
import { checkStream } from "./final-check.ts";
import { incidents } from "./incidents.ts";
import { Ledger } from "./ledger.ts";
import { Operator } from "./operator.ts";
import type { Plan } from "./plan.ts";
import { Salvage } from "./salvage.ts";
import type { World } from "./world.ts";

/** The part of a script that allows faults to coincide with the operator's steps. */
export const provocations = "provoked";

/** The workloads run for this long before the first step. */
const warmUpMs = 3_000;
const runMaxMs = 1_200_000;

export interface Stage {
  readonly scene: Scene;
  readonly operator: Operator;
  /** A client that belongs to no workload. */
  readonly app: App;
  /** Cures the cluster, ends the workloads' loops, and checks the ledger. */
  finish(): Promise<void>;
}

/** @param kept The numbers of the steps to take, and perhaps `provocations`. */
export async function runPlan(
  world: World,
  plan: Plan,
  workloads: ReadonlyMap<string, Workload>,
  kept: readonly (number | string)[],
): Promise<void> {
  const { shape, hasFewReplicas } = plan;
  const size = shape.isStandalone ? "a standalone node" : `voters: ${shape.voters}, observers: ${shape.observers}`;
  world.tell(
    `${size}${hasFewReplicas ? ", few replicas" : ""}; workloads: ${[...workloads.keys()].join(", ") || "none"}`,
  );
  const drawn = ({ options }: Workload) =>
    typeof options === "function" ? options(world.randomFor("options")) : options;
  const options = Object.assign({}, ...[...workloads.values()].map(drawn));
  const provoked = kept.includes(provocations) ? plan.provoked : [];
  const { scene, operator, finish } = await openStage(world, { ...plan, provoked }, options);
  const apps = [...workloads].map(([name, workload]) => ({ workload, app: new App(scene, name) }));
  for (const { workload, app } of apps) await workload.prepare?.(app);
  const checks = apps.map(({ workload, app }) => workload.start(app));
  await world.sleep(warmUpMs);
  await takeSteps(scene, operator, plan, kept);
  await finish();
  await Promise.all(checks.map((check) => check?.()));
  await operator.cure();
  await Promise.all(scene.cluster.machines.map((machine) => machine.tally()));
}

/** Resolves when a new cluster's status is clean. Directed tests begin here too. */
export async function openStage(
  world: World,
  { shape, hasFewReplicas, provoked }: Pick<Plan, "shape" | "hasFewReplicas" | "provoked">,
  options: Partial<NodeOptions> = {},
): Promise<Stage> {
  world.app.after(runMaxMs, () => world.fail("the run doesn't end"));
  const cluster = new Cluster(world, shape, options);
  await cluster.found();
  const random = world.randomFor(provocations);
  const provoke = () => {
    const [kind] = random.shuffled(provoked);
    if (kind === undefined || random.chance(0.7)) return;
    world.app.after(random.skewed(1, 500), () => injectFault(cluster, kind, random.fork()).catch(world.fail));
  };
  const quiet = new AbortController();
  const ledger = new Ledger(() => world.wallMs);
  const scene: Scene = {
    world,
    cluster,
    ledger,
    salvage: new Salvage(ledger),
    hasFewReplicas,
    quiet: quiet.signal,
    loops: [],
    provoke,
  };
  const app = new App(scene, "checker");
  const operator = new Operator(scene, app);
  await operator.cure();
  const finish = async () => {
    cluster.forbidsFaults = true;
    await operator.cure();
    world.tell("the status is clean");
    quiet.abort();
    await Promise.all(scene.loops);
    await Promise.all([...ledger.streams.values()].map((stream) => checkStream(app, stream)));
  };
  return { scene, operator, app, finish };
}

/** Faults overlap each other and the incidents. There is one operator, so an incident waits for the cure of the last. */
async function takeSteps(scene: Scene, operator: Operator, { steps }: Plan, kept: readonly (number | string)[]) {
  const { cluster, world } = scene;
  const running: Promise<void>[] = [];
  let incident = Promise.resolve();
  for (const [number, step] of steps.entries()) {
    await world.sleep(step.pauseMs);
    if (!kept.includes(number)) continue;
    const random = world.randomFor(`step ${number}`);
    if (step.kind === "fault") {
      running.push(injectFault(cluster, step.fault, random, step.minMs).catch(world.fail));
      continue;
    }
    await incident;
    world.count(`incident: ${step.incident}`);
    const handle = async () => {
      await incidents[step.incident]({ ...scene, operator, random });
      await operator.cure();
    };
    incident = handle();
    incident.catch(world.fail);
  }
  await Promise.all([...running, incident]);
}
