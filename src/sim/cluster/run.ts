/**
 * One run of a simulated cluster. The seed determines the whole run.
 * @module
 */

import { systemHash } from "../../host/hash.ts";
import { rejectedForMs } from "../../log/disk/free-space-watch.ts";
import type { GroupLog } from "../../log/state/types.ts";
import { TailraceError } from "../../model/errors.ts";
import { nodeOf } from "../../raft/types.ts";
import { Broken, must } from "../common/must.ts";
import { SimRandom } from "../common/random.ts";
import { passTime, Timeline } from "../common/timeline.ts";
import { checkHistory } from "../history/check.ts";
import type { LogBatch } from "../history/history.ts";
import type { SimulationOptions, SimulationReport } from "../runner/simulation.ts";
import type { SimDisk, Tally } from "../storage/disk.ts";
import { Archive } from "./archive.ts";
import { audit } from "./audit.ts";
import { verifyCorrupted } from "./bit-flips.ts";
import { Changes } from "./changes.ts";
import { checkCheckpoints } from "./checkpoints.ts";
import { Histories, SimClient } from "./clients.ts";
import { planOf, withDormancy } from "./draw-plan.ts";
import { Faults } from "./faults.ts";
import { Invariants } from "./invariants.ts";
import { SimNetwork } from "./network.ts";
import { SimNode } from "./node.ts";
import { othersHaveMajority } from "./old-disks.ts";
import type { ClusterPlan } from "./plan.ts";
import type { ClusterProfile } from "./profiles.ts";
import { type RunScript, scripted, scriptOf } from "./run-script.ts";
import { count, sleep, type World } from "./world.ts";

/** Longest wait, after all faults have ended, until the cluster can spare a node. Virtual milliseconds. */
const spareMaxMs = 5000;

/** Maximum number of comparisons of a group's logs. A comparison is repeated if a replica is removed during it. */
const comparisonsMax = 10;

/** Access to the running cluster for `ClusterRunOptions.direct`. */
export interface Stage {
  readonly world: World;
  readonly nodes: readonly SimNode[];
  /** Records the operations of any clients that the `direct` function creates. */
  readonly histories: Histories;
}

/** Options of a run. */
export interface ClusterRunOptions extends SimulationOptions<RunScript, ClusterProfile> {
  /** Replaces the plan that the seed gives. */
  readonly plan?: ClusterPlan;
  /** Whether replicas sleep in the plan that the seed gives. Default: the seed decides. */
  readonly dormancy?: boolean;
  /**
   * Steers the cluster through an execution that is too rare in random runs. The run calls this function once the
   * groups exist, and waits for it.
   */
  readonly direct?: ((stage: Stage) => Promise<void>) | undefined;
  /** Makes a node's disk violate the guarantees of real disks. */
  readonly breakDisk?: (disk: SimDisk) => void;
}

/** The result of a run. */
export interface ClusterReport extends SimulationReport<RunScript> {
  /** A fingerprint of all disks at the end of the run. */
  readonly fingerprint: () => string;
}

/** Runs a seed. */
export async function runCluster(seed: number, options: ClusterRunOptions = {}): Promise<ClusterReport> {
  const whole = options.plan ?? drawPlan(seed, options);
  const script = options.script ?? scriptOf(whole);
  const plan = scripted(whole, script);
  const timeline = new Timeline();
  const tally: Tally = new Map();
  const { trace, breakDisk } = options;
  const timedTrace = trace && ((line: string) => trace(`${timeline.nowMs.toFixed(2).padStart(10)} ${line}`));
  let fail: (error: unknown) => void = () => {};
  const failed = new Promise<never>((_, reject) => {
    fail = reject;
  });
  failed.catch(() => {});
  const counted = (what: string) => count({ tally }, what);
  const links = { timeline, random: SimRandom.of(seed, 3), plan: plan.network, trace: timedTrace, count: counted };
  const world: World = {
    seed,
    plan,
    timeline,
    network: new SimNetwork(links),
    invariants: new Invariants(plan.raft, timeline),
    hash: systemHash,
    groups: new Map(),
    corrupted: new Map(),
    retains: true,
    tally,
    trace: timedTrace,
    fail,
    archive: new Archive(),
    breakDisk,
  };
  const cluster = new Cluster(world, options.direct);
  let failure: Error | undefined;
  // An unhandled error would end a real process. Here it ends the run.
  process.on("uncaughtException", fail);
  process.on("unhandledRejection", fail);
  try {
    await passTime(timeline, Promise.race([cluster.run(), failed]));
  } catch (error) {
    failure = error instanceof Error ? error : new Error(String(error));
    timedTrace?.(`failed: ${failure.message}`);
  } finally {
    process.off("uncaughtException", fail);
    process.off("unhandledRejection", fail);
  }
  cluster.end();
  return { seed, script, failure, tally, fingerprint: () => cluster.fingerprint() };
}

/** The share of runs in which replicas sleep. */
const dormancyShare = 2 / 3;

function drawPlan(seed: number, options: ClusterRunOptions): ClusterPlan {
  const plan = planOf(seed, options);
  const random = SimRandom.of(seed, 12);
  return (options.dormancy ?? random.chance(dormancyShare)) ? withDormancy(plan, random) : plan;
}

class Cluster {
  readonly #histories: Histories;
  readonly #world: World;
  readonly #nodes: readonly SimNode[];
  readonly #direct: ClusterRunOptions["direct"];

  constructor(world: World, direct: ClusterRunOptions["direct"]) {
    this.#world = world;
    this.#direct = direct;
    this.#histories = new Histories(world);
    this.#nodes = Array.from({ length: world.plan.nodes }, (_, i) => new SimNode(`n${i + 1}`, world));
  }

  async run(): Promise<void> {
    const { plan, timeline, seed } = this.#world;
    for (const node of this.#nodes) node.start();
    await this.#until(() => this.#nodes.every(({ process }) => process !== undefined), 10_000, "a node does not start");
    const changes = new Changes(this.#world, this.#nodes);
    for (let i = 0; i < plan.groups; i++) changes.create();
    const faults = new Faults(this.#world, this.#nodes, changes);
    faults.plan(plan.faults);
    timeline.after(SimRandom.of(seed, 7).fraction() * plan.busyMs, () => {
      void audit(this.#world, this.#nodes).catch(this.#world.fail);
    });
    const endMs = timeline.nowMs + plan.busyMs;
    const isOver = () => timeline.nowMs >= endMs;
    const directed = this.#direct?.({ world: this.#world, nodes: this.#nodes, histories: this.#histories }).then(() => {
      // If `direct` finished after the fault phase, it may have caused new faults.
      if (isOver()) faults.healAll();
    });
    directed?.catch(this.#world.fail);
    const clients = Array.from(
      { length: plan.clients },
      (_, i) => new SimClient(this.#world, this.#nodes, this.#histories, i),
    );
    const running = clients.map((client) => client.run(isOver));
    for (const client of running) client.catch(this.#world.fail);
    await this.#until(isOver, plan.busyMs + 1000, "time does not pass");
    this.#world.trace?.("--- all faults end");
    faults.healAll();
    verifyCorrupted(this.#world, this.#nodes);
    // Dormant replicas must converge without a client's help, too.
    if (plan.dormancy && SimRandom.of(seed, 13).chance(0.5)) {
      await Promise.all([...running, directed]);
      for (const { group } of this.#world.groups.values()) await this.#converge(group);
      count(this.#world, "replicas converged without a client");
    }
    const stopped = await this.#stopSpareNode();
    await this.#checkProgress(clients.length);
    stopped?.start();
    await Promise.all([...running, directed]);
    await this.#endRetention();
    await this.#agree();
    this.#checkHistory();
  }

  /** Kills all processes. */
  end(): void {
    for (const node of this.#nodes) node.kill();
  }

  /** A fingerprint of all disks. */
  fingerprint(): string {
    return this.#nodes.map(({ disk }) => disk.fingerprint(this.#world.hash)).join();
  }

  /**
   * Sometimes stops one node, if every group has a majority without it. The other nodes must then make progress on
   * their own. Resolves with the stopped node.
   */
  async #stopSpareNode(): Promise<SimNode | undefined> {
    const { seed, plan, timeline, groups, invariants } = this.#world;
    const random = SimRandom.of(seed, 10);
    // If a node's disk was restored from an old copy, keep that node and the leaders running, so that a leader has to
    // depend on the restored replica.
    const { restored } = invariants;
    const others = this.#nodes.filter((node) => !restored.has(node.id) && !leadsAny(node));
    const nodes = restored.size > 0 && others.length > 0 ? others : this.#nodes;
    const node = nodes[random.between(0, nodes.length - 1)];
    if (!node || random.chance(0.5)) return undefined;
    // Progress is promised only while a majority is near.
    if (plan.network.slowLink && plan.network.slowLink.node !== node.id) return undefined;
    const isSpare = () =>
      [...groups.values()].every(
        ({ group, isDeleting }) => isDeleting || othersHaveMajority(this.#world, this.#nodes, node, group),
      );
    const untilMs = timeline.nowMs + spareMaxMs;
    while (!isSpare()) {
      if (timeline.nowMs >= untilMs) return undefined;
      await sleep(this.#world, 10);
    }
    count(this.#world, "a node stayed down at the end");
    node.kill();
    return node;
  }

  /** Each group must accept an append within `progressMs`. */
  async #checkProgress(clients: number): Promise<void> {
    const { timeline, plan, groups } = this.#world;
    const untilMs = timeline.nowMs + plan.progressMs;
    const client = new SimClient(this.#world, this.#nodes, this.#histories, clients);
    for (const group of groups.keys()) {
      const isDone = await client.appendUntil(group, () => timeline.nowMs >= untilMs);
      must(
        isDone,
        `invariant 12: group ${group} accepts no append within ${plan.progressMs} ms after all faults ended\n${this.#stateOf(group)}`,
      );
    }
  }

  /** Ends retention, so that no batches are dropped while replicas are compared. */
  async #endRetention(): Promise<void> {
    this.#world.retains = false;
    const isOver = () =>
      this.#nodes.every(({ process }) => [...(process?.streams.values() ?? [])].every((stream) => !stream.isRetaining));
    await this.#until(isOver, this.#world.plan.progressMs, "invariant 12: retention does not end");
  }

  /** All replicas of a group must converge to identical logs. */
  async #agree(): Promise<void> {
    const { groups, plan } = this.#world;
    for (const { group, isDeleting } of groups.values()) {
      if (isDeleting) {
        const isGone = () => this.#nodes.every((node) => node.hasForgotten(group));
        await this.#until(
          isGone,
          plan.progressMs,
          () => `group ${group} was deleted, but still exists on a node\n${this.#stateOf(group)}`,
        );
        continue;
      }
      let comparisons = 1;
      while (!(await this.#compare(group))) {
        count(this.#world, "a replica was removed during the final comparison");
        comparisons += 1;
        must(
          comparisons <= comparisonsMax,
          `invariant 12: replicas of group ${group} keep being removed\n${this.#stateOf(group)}`,
        );
      }
    }
  }

  /**
   * Waits until the replicas of a group end at the same index, and compares their logs.
   * @returns `false` if a node removed its replica meanwhile. That node will get a new replica, so the comparison must
   *   be repeated.
   */
  async #compare(group: number): Promise<boolean> {
    await this.#converge(group);
    const logs = this.#nodes.flatMap((node) => openLog(node, group) ?? []);
    if (logs.length < this.#nodes.length) return false;
    const isOpen = (log: GroupLog) => this.#nodes.some((node) => openLog(node, group) === log);
    const digests = new Set(logs.map((log) => log.durableEnd.digest.join()));
    must(digests.size === 1, `replicas of group ${group} end with different digests`);
    for (const [i, log] of logs.entries()) {
      try {
        const bad = await log.selfCheck();
        must(!bad, `batch ${bad?.index} of group ${group} is corrupt on ${this.#nodes[i]?.id}, and was never reported`);
        await this.#world.archive.readAll(log);
        // One log is enough, because all have the same bytes.
        if (i === 0 && (await checkCheckpoints(log)) > 0) count(this.#world, "a later checkpoint was verified");
      } catch (error) {
        // While the log is being read, its node may remove the replica because it was moved away.
        if (!isOpen(log) && error instanceof TailraceError && error.reason === "not_ready") return false;
        throw error;
      }
    }
    return logs.every(isOpen);
  }

  /** Waits until all replicas of a group have committed their whole logs, which end at the same index. */
  async #converge(group: number): Promise<void> {
    const { groups, plan } = this.#world;
    const agree = () => {
      const [first, ...rest] = this.#nodes.map((node) => committedEndOf(node, group));
      return groups.get(group)?.isDeleting || (first !== undefined && rest.every((end) => end === first));
    };
    const otherwise = () => `invariant 12: replicas of group ${group} do not converge\n${this.#stateOf(group)}`;
    // A node wakes no dormant group while its disk counts as full.
    await this.#until(() => agree() === true, plan.progressMs + rejectedForMs, otherwise);
  }

  #checkHistory(): void {
    const { groups, invariants, archive } = this.#world;
    const finalLogs = new Map<string, LogBatch[]>();
    for (const group of groups.keys()) {
      const batches: LogBatch[] = [];
      for (let index = 0; index < invariants.committedEnd(group); index++) {
        const digest = invariants.committedAt(group, index);
        const batch = digest === undefined ? undefined : archive.find(group, digest);
        must(batch !== undefined, `batch ${index} of group ${group} was committed, but never archived`);
        batches.push(batch);
      }
      finalLogs.set(String(group), batches);
    }
    const [first] = checkHistory(this.#histories.operations, finalLogs);
    if (first) throw new Broken(first.sentence);
  }

  #stateOf(group: number): string {
    return this.#nodes
      .map((node) => {
        const { id } = node;
        const g = node.group(group);
        const dormant = node.process?.driver.group(group);
        if (!g && dormant?.isDormant) {
          const { last, storedCommit, voters } = dormant;
          return `${id} dormant last term ${last.term} end ${last.end} commit ${storedCommit} voters ${voters.map(nodeOf).join()}`;
        }
        if (!g) return `${id} has no open replica`;
        const { end, durable, commit, base, voters } = g.log;
        return `${id} ${g.role.kind} term ${g.term} end ${end} durable ${durable} commit ${commit} base ${base.index} voters ${voters.map(nodeOf).join()}`;
      })
      .join("\n");
  }

  async #until(holds: () => boolean, withinMs: number, otherwise: string | (() => string)): Promise<void> {
    const { timeline } = this.#world;
    const untilMs = timeline.nowMs + withinMs;
    while (!holds()) {
      must(timeline.nowMs < untilMs, typeof otherwise === "string" ? otherwise : otherwise());
      await sleep(this.#world, 10);
    }
  }
}

/** The end of a replica's log, if all of it is committed and the replica is healthy. */
function committedEndOf({ process }: SimNode, group: number): number | undefined {
  const replica = process?.driver.group(group);
  const g = replica?.state;
  if (!g) return replica?.isDormant && !replica.isOpening && !replica.hasUncommitted ? replica.last.end : undefined;
  if (g.repairing || g.mismatch || g.role.kind === "stopped") return undefined;
  const { end, durable, commit } = g.log;
  return durable === end && commit === end ? end : undefined;
}

/** The log of a group on a node. Undefined while its replica is not open. */
function openLog({ process }: SimNode, group: number): GroupLog | undefined {
  return process?.driver.group(group)?.log;
}

function leadsAny(node: SimNode): boolean {
  return [...(node.process?.known ?? [])].some((group) => node.group(group)?.role.kind === "leader");
}
