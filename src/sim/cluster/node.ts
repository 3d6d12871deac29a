/**
 * A simulated node: its disk, which survives its processes, and the current process.
 * @module
 */

import type { Disk } from "../../host/disk.ts";
import { openDataFolder } from "../../log/data-folder.ts";
import { defaultLimits } from "../../model/limits.ts";
import { LeaderHints } from "../../placement/leader-hints.ts";
import type { FirstVotes, Group } from "../../raft/group.ts";
import type { NodeId } from "../../raft/types.ts";
import { hexOf } from "../../replica/core-batch.ts";
import { RaftDriver } from "../../replica/raft-driver.ts";
import { sharedLimits } from "../../replica/replica.ts";
import { isCorruption } from "../../replica/replica-errors.ts";
import { RetentionSchedule } from "../../stream/retention-schedule.ts";
import { SimRandom } from "../common/random.ts";
import { SimDisk } from "../storage/disk.ts";
import type { FolderNode } from "../storage/folder-node.ts";
import type { Counted } from "./invariants.ts";
import { NodeGroups } from "./node-groups.ts";
import { pausedDisk } from "./paused-disk.ts";
import type { Process } from "./process.ts";
import { ProcessClock } from "./process-clock.ts";
import type { SimStream } from "./stream.ts";
import { sweepOf } from "./sweep.ts";
import { count, type GroupRecord, type World } from "./world.ts";

/** The data folder on each node's disk. */
export const folderPath = "/data";
/** Size of each node's disk. */
export const volumeBytes = 64 << 20;

/** Maximum number of attempts to remove a replica that was moved away. */
const leaveTriesMax = 30;
/** Maximum pause before each of these attempts. */
const leaveGapMs = 400;
/** Maximum time from the removal of a replica until the node opens the group again. */
const awayMaxMs = 3000;

/** The usual maximum delay until a node learns of a created or deleted group, in milliseconds. */
const learnMaxMs = 400;

/** How often a process scans for replicas that need a hint about their leader, in milliseconds. */
const hintIntervalMs = 500;

/** An old copy of a node's disk. */
export interface NodeImage {
  readonly disk: FolderNode;
  readonly made: ReadonlySet<number>;
}

export class SimNode {
  readonly id: NodeId;
  /** Undefined until a process has started on the current disk. */
  diskId: string | undefined;
  readonly #world: World;
  readonly #random: SimRandom;
  #disk: SimDisk;
  #process: Process | undefined;
  #disks = 0;
  #incarnation = 0;
  #kill: () => void = () => {};
  #clock: ProcessClock | undefined;
  /** `start` was called while the node was stopping, so a new process must start once it has stopped. */
  #isStartRequested = false;
  #groups: NodeGroups;

  constructor(id: NodeId, world: World) {
    this.id = id;
    this.#world = world;
    this.#random = SimRandom.of(world.seed, 2, Number(id.slice(1)));
    this.#disk = this.#newDisk();
    this.#groups = new NodeGroups(world, id);
  }

  /** The running process, if it accepts requests. */
  get process(): Process | undefined {
    return this.#process;
  }

  /** The clock of the current process, which may still be starting. */
  get clock(): ProcessClock | undefined {
    return this.#clock;
  }

  /** Whether a process runs or is starting. */
  get isUp(): boolean {
    return this.#clock !== undefined;
  }

  /** The state of a group in the running process. */
  group(group: number): Group | undefined {
    return this.#process?.driver.core.group(group);
  }

  /** Starts a process, which opens its data folder and its groups. */
  start(): void {
    this.#isStartRequested = true;
    if (this.isUp) return;
    const { timeline, plan } = this.#world;
    const disk = this.#disk.attach();
    const [slow, fast] = plan.clockRates;
    const clock = new ProcessClock(timeline, {
      rate: slow + this.#random.fraction() * (fast - slow),
      wallOffsetMicros: 1_800_000_000_000_000 + this.#random.between(-2_000_000, 2_000_000),
      isAlive: () => disk.isAlive,
    });
    this.#clock = clock;
    this.#incarnation += 1;
    this.#world.trace?.(`${this.id} starts`);
    this.#world.invariants.started(this.id);
    let peer: Process | undefined;
    this.#kill = () => {
      disk.kill();
      this.#clock = undefined;
      this.#process = undefined;
      peer?.retention?.stop();
      peer?.sweep?.stop();
      peer?.driver.stop();
      if (peer) this.#world.network.ended(peer);
    };
    this.#open(pausedDisk(disk, clock), clock, () => disk.isAlive).then(
      (opened) => {
        peer = opened;
      },
      (error: unknown) => {
        if (disk.isAlive) this.#failed(error);
      },
    );
  }

  /** Kills the process. Its completed writes are kept. */
  kill(): void {
    if (!this.isUp) return;
    this.#world.trace?.(`--- ${this.id} is killed`);
    this.#kill();
  }

  /** Kills the process. Unsynced writes may be lost. */
  powerCut(): void {
    this.#world.trace?.(`--- ${this.id} loses power`);
    this.#kill();
    this.#disk.powerCut();
  }

  /** Stops the process cleanly. */
  async stop(): Promise<void> {
    const process = this.#process;
    if (!process) {
      this.kill();
      return;
    }
    this.#world.trace?.(`--- ${this.id} stops`);
    const kill = this.#kill;
    this.#isStartRequested = false;
    this.#process = undefined;
    process.retention?.stop();
    process.sweep?.stop();
    process.driver.stop();
    this.#world.network.ended(process);
    await process.folder.close().catch((error: unknown) => this.#world.trace?.(`${this.id} stops: ${error}`));
    if (this.#kill !== kill) return;
    kill();
    if (this.#isStartRequested) this.start();
  }

  /** A copy of the disk. */
  image(): NodeImage {
    return { disk: this.#disk.image(), made: this.#groups.made };
  }

  /**
   * Restores an old copy of the disk.
   * @param counted The positions that leaders had recorded as acknowledged by this node.
   */
  restoreCopy({ disk, made }: NodeImage, counted: readonly Counted[]): void {
    this.#world.trace?.(`--- an old copy of the disk of ${this.id} is restored`);
    this.#kill();
    this.#disk.restoreCopy(disk);
    this.#groups = new NodeGroups(this.#world, this.id, made);
    this.#world.invariants.restoreCopy(this.id, counted);
  }

  /** Replaces the disk by an empty one. */
  wipe(): void {
    this.#world.trace?.(`--- the disk of ${this.id} is lost`);
    this.#kill();
    this.diskId = undefined;
    this.#disk = this.#newDisk();
    this.#groups = new NodeGroups(this.#world, this.id);
  }

  /** Whether the node knows that a group was deleted, and has removed the group's log. */
  hasForgotten(group: number): boolean {
    const process = this.#process;
    return process?.known.has(group) === true && !process.driver.group(group) && !process.folder.log(group);
  }

  get disk(): SimDisk {
    return this.#disk;
  }

  /**
   * Moves a group away: removes its log here as soon as the leader agrees, and opens the group again some time later.
   */
  leave(record: GroupRecord, random: SimRandom, tries = leaveTriesMax): void {
    const process = this.#process;
    if (!process) return;
    if (tries === 0) {
      this.#groups.stay(process, record.group);
      return;
    }
    this.#after(process, random.skewed(1, leaveGapMs), async () => {
      const { driver } = process;
      const isLeft = await this.#groups.leave(process, record);
      if (!isLeft && driver.group(record.group)) this.leave(record, random, tries - 1);
      else this.#after(process, random.skewed(1, awayMaxMs), () => this.#groups.open(process, record));
    });
  }

  /** Learns of a created or deleted group after a delay. */
  learn(record: GroupRecord): void {
    const process = this.#process;
    if (!process) return;
    const { learnLateMs } = this.#world.plan;
    const soonMs = Math.min(learnMaxMs, learnLateMs);
    const isLate = this.#random.chance(0.2);
    const afterMs = isLate ? this.#random.between(soonMs, learnLateMs) : this.#random.skewed(1, soonMs);
    this.#after(process, afterMs, () =>
      record.isDeleted
        ? this.#groups.forget(process, record)
        : this.#groups.open(process, record, this.#firstVotes(record)),
    );
  }

  #firstVotes({ group }: GroupRecord): FirstVotes | undefined {
    const { seed, plan } = this.#world;
    if (plan.votesUnasked === undefined) return undefined;
    const random = SimRandom.of(seed, 17, group, Number(this.id.slice(1)));
    if (random.chance(plan.votesUnasked)) return "unasked";
    return random.chance(0.5) ? "asked" : undefined;
  }

  /** Runs work after a delay. Work on groups is serialized: each task waits until the previous task has finished. */
  #after(process: Process, ms: number, work: () => Promise<void>): void {
    this.#world.timeline.after(ms, () =>
      process.run(() => {
        process.learning = process.learning.then(work).catch((error: unknown) => {
          if (process.isAlive && this.#process === process) this.#world.fail(error);
        });
      }),
    );
  }

  #newDisk(): SimDisk {
    this.#disks += 1;
    const { timeline, tally, plan } = this.#world;
    const disk = new SimDisk({ timeline, random: this.#random.fork(), totalBytes: volumeBytes, tally });
    disk.faults = { syncFails: plan.syncFails, writeBackFails: 0, copyOnWrite: false };
    this.#world.breakDisk?.(disk);
    return disk;
  }

  async #open(disk: Disk, clock: ProcessClock, isAlive: () => boolean): Promise<Process> {
    const { hash, plan, invariants, network, groups } = this.#world;
    const random = this.#random.fork();
    const folder = await openDataFolder({ path: folderPath, disk, clock, hash, settings: plan.log, random });
    // rule new-disk-new-replica: with the old id, a node with an empty disk would count as the voter whose data it lost
    const diskId = hexOf(folder.diskId);
    const streams = new Map<number, SimStream>();
    const driver: RaftDriver = new RaftDriver({
      node: this.id,
      disk: diskId,
      incarnation: this.#incarnation,
      folder,
      clock,
      hash,
      settings: plan.raft,
      net: network.netOf(() => process),
      random: () => random.fraction(),
      broken: (error) => {
        if (isAlive()) this.#world.fail(error);
      },
      stepped: (input, effects) => {
        try {
          for (const effect of effects) {
            if (effect.kind !== "event") continue;
            count(this.#world, effect.event);
            if (effect.event === "repaired") this.#world.corrupted.delete(effect.group);
            this.#world.trace?.(`${this.id} group ${effect.group} term ${effect.term}: ${effect.event}`);
          }
          invariants.stepped(this.id, input, effects, (group) => driver.core.group(group));
        } catch (error) {
          this.#world.fail(error);
        }
      },
    });
    const process: Process = {
      node: this.id,
      driver,
      clock,
      folder,
      streams,
      diskId,
      known: new Set<number>(),
      retention:
        plan.retention &&
        new RetentionSchedule({
          clock,
          intervalMs: plan.retention.intervalMs,
          streams: () => streams.values(),
          broken: (error) => driver.broken(error),
        }),
      shared: sharedLimits(defaultLimits),
      learning: Promise.resolve(),
      get isAlive() {
        return isAlive();
      },
      run: (work) => clock.run(work),
    };
    if (plan.dormancy) driver.dormancy.allow();
    driver.wakeFailed = ({ group }, error) => {
      const record = groups.get(group);
      if (record && isCorruption(error)) this.#after(process, 0, () => this.#groups.rebuild(process, record));
      else driver.reportIfBug(error);
    };
    void folder.failed.then((error) => {
      if (isAlive()) this.#failed(error);
    });
    count(this.#world, `start: ${folder.report.kind}`);
    if (folder.report.truncatedBytes > 0) count(this.#world, "start: torn bytes truncated");
    if (folder.report.keptBytes > 0) count(this.#world, "start: bytes above a flushed position kept");
    if (folder.report.unflushedBatches > 0) count(this.#world, "start: unflushed batches in the journal");
    for (const record of groups.values()) {
      if (!record.isDeleted) await this.#groups.open(process, record);
    }
    // Some groups may have been deleted meanwhile.
    const forgotten = [...groups.values()].filter(({ isDeleted }) => isDeleted);
    for (const record of forgotten) await this.#groups.forget(process, record);
    if (!isAlive()) return process;
    this.#process = process;
    this.diskId = diskId;
    network.peers.set(this.id, process);
    for (const record of groups.values()) {
      if (record.isDeleted ? !forgotten.includes(record) : !process.known.has(record.group)) this.learn(record);
    }
    if (plan.dormancy) process.sweep = sweepOf(this.#world, process, plan.dormancy);
    this.#hint(process, new LeaderHints(this.id));
    return process;
  }

  /**
   * Periodically tells a replica which node to ask for its leader, if the replica is not a voter, or if the voters
   * listed in its log don't answer.
   */
  #hint(process: Process, hints: LeaderHints): void {
    const { driver, clock, known } = process;
    clock.after(hintIntervalMs, () => {
      if (this.#process !== process) return;
      for (const group of known) {
        const g = driver.core.group(group);
        const input = g && hints.next(g, this.#world.network.peers.keys(), clock.monotonicMs());
        if (input) driver.submit({ kind: "group", group, input });
      }
      this.#hint(process, hints);
    });
  }

  /** The disk failed: the process ends, and restarts after a delay. */
  #failed(error: unknown): void {
    this.#world.trace?.(`${this.id} ends: ${error instanceof Error ? error.message : error}`);
    count(this.#world, "a disk failed");
    if (!(error instanceof Error) || !(error.name === "DiskError" || error.name === "NoSpaceError"))
      this.#world.fail(error);
    this.#kill();
    this.#world.timeline.after(this.#random.between(50, 1000), () => this.start());
  }
}
