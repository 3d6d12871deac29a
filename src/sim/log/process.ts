/**
 * One process that uses the data folder: it starts, works, and ends with a clean shutdown, a kill or a power cut.
 * @module
 */

import { openDataFolder } from "../../log/data-folder.ts";
import { tableFile } from "../../log/format/format.ts";
import { stateless } from "../../log/state/log-state.ts";
import type { DataFolder } from "../../log/state/types.ts";
import { DataFolderError, DiskError, NoSpaceError } from "../../model/disk-errors.ts";
import { must } from "../common/must.ts";
import { SimRandom } from "../common/random.ts";
import { SimClock } from "../common/timeline.ts";
import type { SimDisk } from "../storage/disk.ts";
import { resolveChange } from "./group-changes.ts";
import { LogLoad } from "./load.ts";
import type { GroupModel } from "./model.ts";
import type { Counted } from "./plan.ts";
import type { ProcessScript } from "./run-script.ts";
import { type LogWorld, outcomeOf, type ProcessContext } from "./world.ts";

const folderPath = "/data";

/** How the process ended. */
export type ProcessEnd = "closed" | "dead" | "failed" | "corruption rejected";

export class LogProcess {
  readonly #world: LogWorld;
  readonly #script: ProcessScript;
  readonly #process: ReturnType<SimDisk["attach"]>;
  readonly #clock: SimClock;
  readonly #random: SimRandom;
  readonly #outstanding = new Set<Promise<void>>();
  #folder: DataFolder | undefined;
  #hasFailed = false;
  #reject: (error: unknown) => void = () => {};
  readonly #over: Promise<ProcessEnd>;
  #end: (end: ProcessEnd) => void = () => {};

  constructor(world: LogWorld, script: ProcessScript) {
    const { seed, disk } = world;
    this.#world = world;
    this.#script = script;
    this.#process = disk.attach();
    this.#random = SimRandom.of(seed, script.number, 2);
    disk.random = SimRandom.of(seed, script.number, 1);
    this.#clock = new SimClock(disk.timeline, () => this.#process.isAlive);
    if (this.#random.chance(0.1)) this.#clock.wallOffsetMicros += this.#random.between(-10, 10) * 60_000_000;
    this.#over = new Promise((resolve, reject) => {
      this.#end = resolve;
      this.#reject = reject;
    });
    world.coverage.began();
    const counts = counterOf(script.counts);
    let calls = 0;
    this.#process.onCall = (what, path) => {
      if (counts(what, path)) calls += 1;
      world.coverage.called(what, path, this.#folder ? "work" : "start");
      if (calls === script.atCall) disk.timeline.after(0, () => this.#die(script.kind === "power cut"));
    };
  }

  /** Runs the process to its end. */
  run(): Promise<ProcessEnd> {
    this.#run().then(this.#end, (error: unknown) => this.#fail(error));
    return this.#over;
  }

  /** Fails the run, unless the process was killed: errors after that don't count. */
  #fail(error: unknown): void {
    if (this.#process.isAlive) this.#reject(error);
  }

  #die(withPower: boolean, end: ProcessEnd = "dead"): void {
    if (!this.#process.isAlive) return;
    const { disk, trace } = this.#world;
    trace?.(withPower ? "--- power cut" : "--- kill");
    disk.count(this.#folder ? "process ended during its workload" : "process ended in recovery");
    if (withPower) disk.powerCut();
    else this.#process.kill();
    this.#end(end);
  }

  async #run(): Promise<ProcessEnd> {
    const { disk, trace, coverage } = this.#world;
    const folder = await this.#open();
    if (typeof folder === "string") {
      this.#die(this.#random.chance(0.5), folder);
      return folder;
    }
    const { report } = folder;
    const { kind, groups, unflushedBatches, keptBytes, truncatedBytes, droppedBatches } = report;
    trace?.(
      `opened: ${kind}, ${groups} groups, unflushed ${unflushedBatches}, kept ${keptBytes}, truncated ${truncatedBytes}`,
    );
    coverage.started(report);
    const mayDrop = [...this.#world.groups.values()].some(({ isCorrupted }) => isCorrupted);
    must(droppedBatches === 0 || mayDrop, `recovery dropped ${droppedBatches} journaled batches`);
    void folder.failed.then((error) => this.#failed(error));
    const context = this.#contextOf(folder);
    await this.#checkGroups(context);
    this.#folder = folder;
    if (this.#world.plan.releases !== undefined) folder.allowPacking(() => false);
    const load = new LogLoad(context);
    await load.run(this.#script.number, this.#script.steps);
    await load.drain();
    if (!this.#process.isAlive) return "dead";
    const { kind: ending, atCall } = this.#script;
    if (ending !== "close" && !Number.isFinite(atCall)) {
      this.#die(ending === "power cut");
      return "dead";
    }
    trace?.("--- close");
    try {
      await folder.close();
    } catch (error) {
      if (!(error instanceof DiskError) || !this.#mayFail) throw error;
      this.#die(this.#random.chance(0.5), "failed");
      return "failed";
    }
    const { openFiles } = this.#process;
    must(this.#hasFailed || openFiles.length === 0, `files are still open after close: ${openFiles.join(" ")}`);
    this.#process.kill();
    // After a disk failure, this is not a clean shutdown: the operations that were in progress never complete.
    if (this.#hasFailed) return "failed";
    disk.count("closed");
    return "closed";
  }

  #contextOf(folder: DataFolder): ProcessContext {
    return {
      world: this.#world,
      folder,
      clock: this.#clock,
      random: this.#random,
      hasFailed: () => this.#hasFailed,
      spawn: (work) => this.#spawn(work),
      quiet: async () => {
        while (this.#outstanding.size > 0) await Promise.all(this.#outstanding);
      },
      sleep: (ms) =>
        new Promise((resolve) => {
          this.#clock.after(ms, resolve);
        }),
    };
  }

  /** Tracks background work until it ends. If it fails, the run fails. */
  #spawn(work: Promise<void>): void {
    const watched = work.catch((error: unknown) => this.#fail(error)).finally(() => this.#outstanding.delete(watched));
    this.#outstanding.add(watched);
  }

  async #open(): Promise<DataFolder | "failed" | "corruption rejected"> {
    const { disk, seed, plan, hash } = this.#world;
    try {
      const folder = await openDataFolder({
        path: folderPath,
        disk: this.#process,
        clock: this.#clock,
        hash,
        settings: plan.settings,
        random: SimRandom.of(seed, this.#script.number, 3),
      });
      this.#world.isMade = true;
      return folder;
    } catch (error) {
      if (error instanceof DataFolderError && this.#world.planted?.failsStart) {
        this.#world.trace?.(`start rejected: ${error.message}`);
        return "corruption rejected";
      }
      if (error instanceof DiskError && this.#mayFail) return "failed";
      // An existing folder must open on a full disk, too, unless overwriting needs space.
      const mayReject = !this.#world.isMade || plan.copyOnWrite;
      if (!(error instanceof NoSpaceError) || !mayReject) throw error;
      disk.totalBytes = plan.volumeBytes * 4;
      disk.totalInodes = undefined;
      disk.count("start rejected: no space");
      return "failed";
    }
  }

  /**
   * Whether the disk may fail permanently. A copy-on-write disk may: overwriting needs space there, so a journal write
   * that was rejected for lack of space can't always be rolled back.
   */
  get #mayFail(): boolean {
    const { syncFails, writeBackFails, copyOnWrite } = this.#world.disk.faults;
    return syncFails + writeBackFails > 0 || copyOnWrite;
  }

  /** A sync failed: the process ends soon. */
  #failed(error: Error): void {
    const { trace } = this.#world;
    if (!this.#process.isAlive) return;
    trace?.(`fatal disk failure: ${error.message}`);
    this.#hasFailed = true;
    if (!(error instanceof DiskError) || !this.#mayFail) {
      this.#fail(error);
      return;
    }
    this.#clock.after(this.#random.skewed(0, 20), () => this.#die(this.#random.chance(0.3)));
  }

  async #checkGroups(context: ProcessContext): Promise<void> {
    const { groups, planted } = this.#world;
    const { folder } = context;
    must(!planted?.failsStart, `the start succeeded although ${planted?.path} is corrupt`);
    for (const model of groups.values()) {
      const log = folder.log(model.group);
      const { group, stage } = model;
      must(stage !== "made" || log !== undefined, `group ${group} is gone`);
      must(
        (stage !== "gone" && stage !== "rejected") || log === undefined,
        `group ${group} reappeared after it was ${stage}`,
      );
      if (stage === "making" || stage === "removing") model.stage = log ? "made" : "gone";
      if (log) await this.#checkLog(model, log, context);
    }
    for (const group of folder.groups()) must(groups.has(group), `group ${group} exists, but was never created`);
  }

  async #checkLog(
    model: GroupModel,
    log: NonNullable<ReturnType<DataFolder["log"]>>,
    context: ProcessContext,
  ): Promise<void> {
    const { group } = model;
    model.promises.found(log);
    // Keeps the objects of a packed log.
    log.attach({ ...stateless });
    // A start doesn't look at the files of a packed log.
    if (model.isCorrupted && this.#world.plan.releases !== undefined) await log.termAt(log.base.index).catch(() => {});
    if (log.corruption !== undefined) {
      must(model.isCorrupted, `group ${group} is reported as corrupt: ${log.corruption}`);
      this.#world.disk.count("corruption: reported at startup");
      return;
    }
    try {
      await resolveChange(model, log);
    } catch (error) {
      outcomeOf(error, `checking group ${group}`, context, model);
      return;
    }
    model.endSeen(log.durableEnd);
  }
}

/** The process crashes after a planned number of disk calls. Returns a function that says whether a call counts. */
function counterOf(counted: Counted): (what: string, path: string) => boolean {
  switch (counted) {
    case "all":
      return () => true;
    case "segments":
      return (_, path) => path.startsWith(`${folderPath}/groups/`);
    case "tables":
      return (_, path) => path.startsWith(`${folderPath}/journal/${tableFile.prefix}`);
    case "rotations": {
      let last: string | undefined;
      return (what, path) => {
        if (what !== "write" || !/\/journal\/\d+$/.test(path)) return false;
        const isRotation = last !== undefined && path !== last;
        last = path;
        return isRotation;
      };
    }
  }
}
