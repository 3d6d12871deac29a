/**
 * One run of the log simulation, on the simulated disk: several processes use one data folder, one after the other. A
 * seed determines the run.
 * @module
 */
import { systemHash } from "../../host/hash.ts";
import { Broken } from "../common/must.ts";
import { numbersTo } from "../common/number-ranges.ts";
import { SimRandom } from "../common/random.ts";
import { passTime, Timeline } from "../common/timeline.ts";
import type { SimulationOptions, SimulationReport } from "../runner/simulation.ts";
import { SimDisk, type Tally } from "../storage/disk.ts";
import { Coverage } from "./coverage.ts";
import { type PlanChoice, planOf } from "./draw-plan.ts";
import { checkFiles } from "./file-check.ts";
import type { LogPlan } from "./plan.ts";
import { plantCorruption, takeJournalIndex } from "./planted-corruption.ts";
import { LogProcess, type ProcessEnd } from "./process.ts";
import { type ProcessScript, type RunScript, scriptOf, scriptText } from "./run-script.ts";
import type { LogWorld } from "./world.ts";

/** The result of a run. */
export interface RunReport extends SimulationReport<RunScript> {
  /** A fingerprint of the disk at the end of the run. */
  readonly contents: () => string;
}

/** Options of a run. */
export interface RunOptions extends PlanChoice, Pick<SimulationOptions<RunScript>, "script" | "trace"> {
  /** Changes the simulated disk before the run. */
  readonly breakDisk?: (disk: SimDisk) => void;
}

/** Runs one seed. The same seed gives the same run. */
export async function runLog(seed: number, options: RunOptions = {}): Promise<RunReport> {
  const timeline = new Timeline();
  const tally: Tally = new Map();
  const { trace } = options;
  const timedTrace = trace && ((line: string) => trace(`${timeline.nowMs.toFixed(3).padStart(10)} ms  ${line}`));
  const plan = planOf(SimRandom.of(seed), options);
  const disk = new SimDisk({ timeline, random: SimRandom.of(seed, 0), totalBytes: plan.volumeBytes, tally });
  const world = worldOn(disk, { seed, plan, trace: timedTrace });
  options.breakDisk?.(disk);
  const script = options.script ?? scriptOf(seed, plan);
  timedTrace?.(`seed ${seed}: ${JSON.stringify(plan)}`);
  timedTrace?.(`processes ${scriptText(script)}`);
  const report = { seed, script, tally, contents: () => disk.fingerprint(systemHash) };
  try {
    for (const process of script) await runProcess(world, process);
    await runLastProcess(world);
    return { ...report, failure: undefined };
  } catch (error) {
    timedTrace?.(`failed: ${error instanceof Error ? error.stack : error}`);
    if (timedTrace) for (const { path, node } of disk.files()) timedTrace(`left: ${path}, ${node.size} bytes`);
    return { ...report, failure: error instanceof Error ? error : new Broken(String(error)) };
  }
}

function worldOn(disk: SimDisk, of: { seed: number; plan: LogPlan; trace: LogWorld["trace"] }): LogWorld {
  const { seed, plan, trace } = of;
  const coverage = new Coverage(disk.tally);
  const { journalFileBytes, journalFiles } = plan.settings;
  disk.trace = trace;
  disk.onWrite = (path, parts, at) => {
    coverage.written(path, parts, at);
    const slot = /^\/data\/journal\/(\d+)$/.exec(path)?.[1];
    if (slot === undefined) return;
    const end = parts.reduce((sum, { length }) => sum + length, at);
    // If segments are corrupt, the journal may need one extra file at startup.
    const most = plan.faultKind === "corruption" ? journalFiles + 1 : journalFiles;
    const fits = Number(slot) < most && end <= journalFileBytes;
    if (!fits)
      throw new Broken(
        `${path} is written up to ${end}, but the journal has ${journalFiles} files of ${journalFileBytes} bytes`,
      );
  };
  return {
    seed,
    disk,
    plan,
    coverage,
    trace,
    hash: systemHash,
    groups: new Map(),
    lastGroup: 0,
    lastAppend: 0,
    planted: undefined,
    isMade: false,
  };
}

async function runProcess(world: LogWorld, process: ProcessScript): Promise<ProcessEnd> {
  const { disk, trace, seed, plan } = world;
  disk.faults = plan;
  trace?.(`=== process ${process.number}: ${process.kind} at call ${process.atCall}, ${process.steps.length} steps`);
  const ignoresIndex = SimRandom.of(seed, process.number, 6).chance(0.3);
  const leaveIndex = ignoresIndex ? takeJournalIndex(world) : undefined;
  const end = await passTime(disk.timeline, new LogProcess(world, process).run());
  trace?.(`=== process ${process.number} ended: ${end}`);
  if (end === "corruption rejected") disk.count("corruption: start rejected");
  // Undo the corruption that made the startup fail. The failed startup itself must have changed nothing.
  if (world.planted?.failsStart) {
    world.planted.undo();
    world.planted = undefined;
  }
  if (process.powerCutAfter) disk.powerCut();
  leaveIndex?.();
  const random = SimRandom.of(seed, process.number, 5);
  // Plant no corruption after the last process, because no process would be left to detect it.
  const isBetween = process.number < plan.processes;
  if (plan.faultKind === "corruption" && isBetween && world.isMade && random.chance(0.6)) {
    world.planted = await plantCorruption(world, random);
  }
  return end;
}

/** Runs a last process without faults, which reads all acknowledged batches again. */
async function runLastProcess(world: LogWorld): Promise<void> {
  const { disk, plan } = world;
  disk.totalBytes = plan.volumeBytes * 4;
  disk.totalInodes = undefined;
  const ending = { kind: "close", atCall: Number.POSITIVE_INFINITY } as const;
  const process = {
    ...ending,
    counts: "all" as const,
    powerCutAfter: false,
    number: plan.processes,
    steps: numbersTo(3),
  };
  let end: ProcessEnd;
  const calm = { ...world, plan: { ...plan, syncFails: 0, writeBackFails: 0, changeSyncFails: undefined } };
  do end = await runProcess(calm, process);
  while (end === "corruption rejected");
  if (end === "closed" && plan.faultKind !== "corruption") checkFiles(world);
}
