/**
 * The workload of one process on the logs of its data folder: it creates, removes, appends to, truncates and reads
 * them.
 * @module
 */
import { present } from "../../base/assert.ts";
import type { LogFacts } from "../../log/state/types.ts";
import { NoSpaceError } from "../../model/disk-errors.ts";
import { must } from "../common/must.ts";
import { SimRandom } from "../common/random.ts";
import { checkPurged } from "./file-check.ts";
import { changeLog } from "./group-changes.ts";
import { GroupLoad } from "./group-load.ts";
import { repairLog } from "./group-repair.ts";
import { GroupModel } from "./model.ts";
import { checkpointState, noFold } from "./state-fold.ts";
import { groupsAt, outcomeOf, type ProcessContext } from "./world.ts";

export class LogLoad {
  readonly #context: ProcessContext;
  readonly #loads = new Map<number, GroupLoad>();

  constructor(context: ProcessContext) {
    this.#context = context;
    for (const model of groupsAt(context.world, "made")) this.#follow(model);
  }

  /** Runs the steps in order. */
  async run(process: number, steps: readonly number[]): Promise<void> {
    const { seed } = this.#context.world;
    const purges = SimRandom.of(seed, 0, 7).chance(0.25) ? 0.1 : 0;
    for (const step of steps) {
      if (SimRandom.of(seed, process, 7, step).chance(purges)) this.#context.spawn(this.#purge());
      await this.#step(SimRandom.of(seed, process, 4, step));
    }
  }

  /** Purges the journal beside the other work. Afterwards it must have no batch of the groups that were gone before. */
  async #purge(): Promise<void> {
    const { world, folder, hasFailed } = this.#context;
    const models = [...groupsAt(world, "gone")];
    world.trace?.("purge the journal");
    try {
      await folder.purgeJournal();
    } catch (error) {
      const mayLackSpace = world.plan.faultKind === "space" || world.plan.faultKind === "corruption";
      if (error instanceof NoSpaceError ? mayLackSpace : hasFailed()) return;
      throw error;
    }
    if (hasFailed()) return;
    world.disk.count("journal purged");
    // A group may have been created again meanwhile.
    const gone = new Set(models.flatMap((model) => (world.groups.get(model.group) === model ? model.group : [])));
    if (gone.size > 0) checkPurged(world, gone);
  }

  async #step(random: SimRandom): Promise<void> {
    const { plan } = this.#context.world;
    if (random.chance(0.5)) await this.#context.sleep(random.skewed(0, plan.pauseMaxMs));
    if (random.chance(plan.fills)) this.#fillVolume(random);
    const loads = [...this.#loads.values()].filter(({ hasEnded }) => !hasEnded);
    const [first, ...rest] = loads;
    if (!first || (loads.length < plan.groupsMax && random.chance(plan.creations))) {
      this.#create(random);
      return;
    }
    const load = random.pick([first, ...rest]);
    if (plan.releases !== undefined && random.chance(plan.releases)) return await this.#release(load, random);
    const { model } = load;
    // Draw this step's action now, before the awaits below.
    const [what, change] = [random.fraction(), random.chance(plan.changes)];
    if (model.change) return;
    if (model.isCorrupted && model.stage === "made" && random.chance(0.15))
      this.#context.spawn(repairLog(load, this.#context));
    if (change) await changeLog(load, random, this.#context, (old) => this.#followNewHandle(old));
    else if (what < 0.02) this.#remove(load);
    else if (what < 0.05) load.save(random);
    else if (what < 0.15) this.#context.spawn(load.reads.anywhere(random));
    else if (what < 0.25 && model.isFollower) this.#commit(load, random);
    else if (what < 0.28) await this.#beginTerm(load);
    else await this.#append(load, random);
  }

  /** Gives up an idle log, and fetches it again. Its facts must be the same, with or without objects. */
  async #release(load: GroupLoad, random: SimRandom): Promise<void> {
    const { folder, world, hasFailed, sleep } = this.#context;
    const { model, log } = load;
    await this.#quiet();
    if (load.hasEnded || model.stage !== "made" || model.change || model.isCorrupted || hasFailed()) return;
    load.hasEnded = true;
    load.reads.end();
    if (random.chance(0.5)) log.setHints({ flags: random.between(0, 2 ** 14 - 1), dueS: random.word() });
    const before = factsOf(log);
    log.detach();
    await sleep(random.skewed(0, 100));
    const facts = factsOf(present(folder.peek(model.group), `group ${model.group} is gone`));
    const next = this.#follow(model).log;
    must(facts === before && factsOf(next) === before, `group ${model.group} changed from ${before} to ${facts}`);
    if (next !== log) world.disk.count("objects of a packed log dropped");
  }

  /**
   * A new leader must load the log's state before it begins its term, because its first batch may begin a new segment,
   * which needs a checkpoint.
   */
  async #beginTerm(load: GroupLoad): Promise<void> {
    if (await load.prepare()) await load.beginTerm();
  }

  async #append(load: GroupLoad, random: SimRandom): Promise<void> {
    const { replicatedAppends } = this.#context.world.plan;
    if (replicatedAppends > 0 && random.chance(replicatedAppends)) await this.#replicate(load, random);
    else if (await this.#isReady(load)) for (let burst = random.skewed(1, 8); burst > 0; burst--) load.append(random);
    else return;
    if (random.chance(0.2)) this.#context.spawn(load.reads.ahead(random));
  }

  /** Appends batches of another leader, usually after the log's own appends have ended. */
  async #replicate(load: GroupLoad, random: SimRandom): Promise<void> {
    const [count, waits] = [random.skewed(1, 8), random.chance(0.7)];
    if (waits) await load.ownAppendsDone();
    if (!(await load.prepare())) return;
    await load.immediateRejections();
    const { model } = load;
    if (!model.change && !load.hasEnded && model.stage === "made") load.replicate(random, count);
  }

  /**
   * Waits for all operations, then checks each log against its model. In runs that fill the disk, it sometimes frees
   * space first, and checks that every log accepts appends again.
   */
  async drain(): Promise<void> {
    const { world, random, folder } = this.#context;
    const { disk, plan } = world;
    await this.#quiet();
    if (disk.totalBytes < plan.volumeBytes * 4 && plan.fills > 0 && random.chance(0.5)) {
      disk.totalBytes = plan.volumeBytes * 4;
      disk.totalInodes = undefined;
      for (const load of this.#loads.values()) if (!load.hasEnded) await this.#appendAgain(load);
      await this.#quiet();
    }
    for (const load of this.#loads.values()) this.#checkDrained(load);
    const { ringBytesUsed, ringBytesMax } = folder.metrics;
    must(ringBytesUsed <= ringBytesMax, `the journal uses ${ringBytesUsed} bytes, above its limit of ${ringBytesMax}`);
  }

  /** Resolves when no operation is in flight. */
  async #quiet(): Promise<void> {
    for (const load of this.#loads.values()) await load.quiet();
    await this.#context.quiet();
  }

  #checkDrained({ model, log, reads, hasEnded }: GroupLoad): void {
    const { group } = model;
    if (hasEnded || this.#context.hasFailed() || model.isCorrupted) return;
    must(log.corruption === undefined, `group ${group} is reported as corrupt: ${log.corruption}`);
    must(reads.isCaughtUp, `group ${group}: it was read up to ${model.end} of ${log.durableEnd.index}`);
    model.promises.check(log);
    must(
      Math.max(log.commit.index, log.knownCommit) <= model.commit,
      `group ${group}: the commit index is ${log.commit.index} or ${log.knownCommit}, expected at most ${model.commit}`,
    );
    const at = model.batchAt(log.commit.index)?.baseOffset ?? log.durableEnd.offset;
    must(
      log.commit.offset === at,
      `group ${group}: commit index ${log.commit.index} has offset ${log.commit.offset}, not ${at}`,
    );
  }

  async #isReady(load: GroupLoad): Promise<boolean> {
    const { model } = load;
    if (!(await load.prepare())) return false;
    if (model.mustBeginTerm) await load.beginTerm();
    return !model.mustBeginTerm && !model.change && !load.hasEnded;
  }

  #commit({ reads, log, model }: GroupLoad, random: SimRandom): void {
    reads.commit(random.between(Math.min(model.commit, log.durableEnd.index), log.durableEnd.index));
    if (model.commit % 2 === 0) log.saveCommit();
  }

  #follow(model: GroupModel): GroupLoad {
    const log = present(this.#context.folder.log(model.group), `group ${model.group} is gone`);
    const load = new GroupLoad(model, log, this.#context);
    this.#loads.set(model.group, load);
    load.reads.follow();
    return load;
  }

  /** Continues with a new log handle, because the log was replaced or its removal was rejected. */
  #followNewHandle(old: GroupLoad): void {
    old.hasEnded = true;
    old.reads.end();
    this.#follow(old.model);
  }

  #create(random: SimRandom): void {
    const { world, clock, folder } = this.#context;
    const { groups, hash, trace, plan } = world;
    // A replica may move away and back, while the table still has its former row.
    const former = [...groups.values()].findLast(({ stage }) => stage === "gone");
    const group = former && plan.releases !== undefined && random.chance(0.5) ? former.group : ++world.lastGroup;
    const firstState = checkpointState(noFold, group, random.between(0, 1500));
    const startOffset = random.pick([0, 0, 5, 2 ** 40]);
    const note = random.bytes(random.between(0, 40));
    const isFollower = plan.changes > 0 && random.chance(plan.followers);
    const model = new GroupModel(group, { startOffset, checkpointState: firstState, hash, isFollower, note });
    groups.set(group, model);
    trace?.(`create group ${group}${isFollower ? ", whose commit index lags" : ""}`);
    const appendTimeMicros = clock.nowMicros();
    const { log, made } = folder.create({
      group,
      checkpointState: firstState,
      startOffset,
      appendTimeMicros,
      note,
    });
    const load = new GroupLoad(model, log, this.#context);
    this.#loads.set(group, load);
    load.begin();
    const done = made.then(
      () => {
        if (model.stage === "making") model.stage = "made";
        load.reads.follow();
      },
      (error: unknown) => {
        load.hasEnded = true;
        trace?.(`creating group ${group}: ${error}`);
        if (outcomeOf(error, `creating group ${group}`, this.#context, model) === "unknown") return;
        world.disk.count("creation rejected");
        model.stage = "rejected";
      },
    );
    this.#context.spawn(done);
    for (let appends = random.between(0, 3); appends > 0; appends--) load.append(random);
  }

  #remove(load: GroupLoad): void {
    const { world, folder } = this.#context;
    const { trace, disk } = world;
    const { model } = load;
    if (model.stage !== "made") return;
    const { group } = model;
    trace?.(`remove group ${group}`);
    model.stage = "removing";
    model.wasRemoved = true;
    load.hasEnded = true;
    const done = folder.remove(group).then(
      () => {
        trace?.(`group ${group} is gone`);
        model.stage = "gone";
        disk.count("group removed");
      },
      (error: unknown) => {
        if (outcomeOf(error, `removing group ${group}`, this.#context, model) === "unknown") return;
        disk.count("removal rejected");
        model.stage = "made";
        this.#followNewHandle(load);
      },
    );
    this.#context.spawn(done);
  }

  #fillVolume(random: SimRandom): void {
    const { disk, trace, plan } = this.#context.world;
    if (plan.releases !== undefined && random.chance(0.5)) {
      disk.totalInodes = random.chance(0.5) ? undefined : disk.usedInodes + random.skewed(0, 8);
      trace?.(`the volume has ${disk.space.freeInodes} inodes free`);
      return;
    }
    const used = disk.space.totalBytes - disk.space.freeBytes;
    disk.totalBytes = random.chance(0.5) ? plan.volumeBytes : used + random.skewed(0, 8 * plan.largeMaxBytes);
    trace?.(`the volume has ${disk.space.freeBytes} bytes free`);
    disk.count("volume full");
  }

  async #appendAgain(load: GroupLoad): Promise<void> {
    const { world, random, sleep } = this.#context;
    const { model, log } = load;
    for (let attempt = 0; attempt < 5; attempt++) {
      const end = log.durableEnd.index;
      if (await this.#isReady(load)) load.append(random);
      await load.quiet();
      if (log.durableEnd.index > end) {
        world.disk.count("append after space was freed");
        return;
      }
      await sleep(600);
    }
    must(false, `group ${model.group} accepts no appends although space was freed`);
  }
}

function factsOf(log: LogFacts): string {
  const { base, knownCommit, generation, note, storedBytes, hints, durableEnd } = log;
  const { index, offset, term, appendTimeMicros, digest } = durableEnd;
  const end = [index, offset, term, appendTimeMicros, ...digest];
  return JSON.stringify([base, knownCommit, generation, [...note], storedBytes, hints, end, log.segmentSizes()]);
}
