/**
 * Injects the planned faults of processes, links and disks, and ends each fault after a while. See `changes.ts` for
 * changes of voters and groups, and `old-disks.ts` for restored disks.
 * @module
 */
import { SimRandom } from "../common/random.ts";
import { flipBit } from "./bit-flips.ts";
import type { Changes } from "./changes.ts";
import { type SimNode, volumeBytes } from "./node.ts";
import { mayWipe, restoreCopyLater } from "./old-disks.ts";
import type { Fault } from "./plan.ts";
import { count, type World } from "./world.ts";

/** Longest duration of a fault, in milliseconds. Most faults are much shorter. */
const lastsMaxMs = 4000;

export class Faults {
  readonly #world: World;
  readonly #nodes: readonly SimNode[];
  readonly #changes: Changes;
  /** Functions that end the current faults. */
  readonly #heals = new Set<() => void>();
  #isHealed = false;

  constructor(world: World, nodes: readonly SimNode[], changes: Changes) {
    this.#world = world;
    this.#nodes = nodes;
    this.#changes = changes;
  }

  /** Schedules the faults. */
  plan(faults: readonly Fault[]): void {
    const { timeline } = this.#world;
    for (const fault of faults) timeline.after(fault.atMs, () => this.#happen(fault));
    const { dormancy } = this.#world.plan;
    if (dormancy && Number.isFinite(dormancy.forcedGapMs)) {
      this.#forceSleep(SimRandom.of(this.#world.seed, 14), dormancy.forcedGapMs);
    }
  }

  /** Puts replicas to sleep in whatever role they have. Only the replica's own checks may prevent it. */
  #forceSleep(random: SimRandom, gapMaxMs: number): void {
    this.#after(random.fraction() * gapMaxMs, () => {
      const { process } = this.#pick(random);
      const replica = process?.driver.group(random.between(1, this.#world.groups.size));
      process?.run(() => {
        const role = replica?.state?.role.kind;
        if (replica?.isOpen && replica.sleep()) count(this.#world, `forced to sleep: ${role}`);
      });
      this.#forceSleep(random, gapMaxMs);
    });
  }

  /** Ends all faults, and starts no more. */
  healAll(): void {
    this.#isHealed = true;
    for (const heal of [...this.#heals]) heal();
    this.#world.network.healAll();
    for (const node of this.#nodes) {
      node.disk.faults = { ...node.disk.faults, syncFails: 0 };
      node.start();
    }
  }

  #happen(fault: Fault): void {
    const random = SimRandom.of(this.#world.seed, 5, fault.number);
    const leader = random.chance(0.4) ? this.#anyLeader(random) : undefined;
    const node = leader ?? this.#pick(random);
    const other = this.#pick(random, node);
    count(this.#world, `fault: ${fault.kind}`);
    if (leader) count(this.#world, "fault injected into a leader");
    this.#world.trace?.(`--- fault ${fault.number}, ${fault.kind}: ${node.id}`);
    const forMs = random.skewed(20, lastsMaxMs);
    switch (fault.kind) {
      case "kill":
        node.kill();
        this.#later(forMs, () => node.start());
        return;
      case "crash loop":
        this.#crash(node, random, random.between(1, 5));
        return;
      case "clean stop":
        void node.stop();
        this.#later(forMs, () => node.start());
        return;
      case "power cut":
        node.powerCut();
        this.#later(forMs, () => node.start());
        return;
      case "power cut of all":
        for (const one of this.#nodes) one.powerCut();
        for (const one of this.#nodes) this.#later(random.skewed(20, 2000), () => one.start());
        return;
      case "pause": {
        const { clock } = node;
        clock?.pause();
        this.#later(forMs, () => clock?.resume());
        return;
      }
      case "clock jump":
        node.clock?.jump(random.between(-3_600_000, 3_600_000));
        return;
      case "cut off":
        for (const one of this.#nodes) if (one !== node) this.#cut(node, one, "both", forMs);
        return;
      case "cut one way": {
        // All outgoing links, all incoming ones, or some of both.
        const way = random.pick(["from", "to", "some"]);
        for (const one of this.#nodes) {
          if (one === node) continue;
          const isFrom = way === "some" ? random.chance(0.5) : way === "from";
          if (isFrom) this.#cut(node, one, "one", forMs);
          else this.#cut(one, node, "one", forMs);
        }
        return;
      }
      case "cut a link":
        this.#cut(node, other, random.chance(0.5) ? "both" : "one", forMs);
        return;
      case "flapping link":
        this.#flap(node, other, random, random.between(3, 10));
        return;
      case "break sessions":
        for (let i = random.between(1, 4); i > 0; i--) this.#world.network.breakSession();
        return;
      case "wipe":
        // Skip the fault if the other nodes lack a majority: losing a majority of disks would inevitably lose data.
        if (!mayWipe(this.#world, this.#nodes, node)) return;
        count(this.#world, "a disk was lost");
        node.wipe();
        this.#later(forMs, () => node.start());
        return;
      case "restore old disk":
        restoreCopyLater(this.#world, this.#nodes, node, {
          after: (ms, work) => this.#after(random.skewed(1, ms), work),
          heal: (ms, work) => this.#later(ms, work),
        });
        return;
      case "slow disk": {
        const { disk } = node;
        disk.slowness = random.pick([10, 100]);
        this.#later(forMs, () => {
          disk.slowness = 1;
        });
        return;
      }
      case "full disk": {
        const { disk } = node;
        disk.totalBytes -= disk.space.freeBytes;
        this.#later(forMs, () => {
          disk.totalBytes = volumeBytes;
        });
        return;
      }
      case "bit flip":
        flipBit(this.#world, this.#nodes, random);
        return;
      case "change voters":
        void this.#changes.changeVoters(random);
        return;
      case "transfer":
        void this.#changes.transfer(random);
        return;
      case "create":
        this.#changes.create();
        return;
      case "delete":
        void this.#changes.remove(random);
        return;
    }
  }

  /** Kills a node repeatedly, including while it is starting up again. */
  #crash(node: SimNode, random: SimRandom, times: number): void {
    if (node.isUp && !node.process) count(this.#world, "process ended during startup");
    if (random.chance(0.5)) node.kill();
    else node.powerCut();
    this.#later(random.skewed(5, 300), () => {
      node.start();
      if (times > 1) this.#after(random.skewed(1, 150), () => this.#crash(node, random, times - 1));
    });
  }

  #flap(node: SimNode, other: SimNode, random: SimRandom, times: number): void {
    const forMs = random.skewed(5, 400);
    this.#cut(node, other, random.chance(0.5) ? "both" : "one", forMs);
    if (times > 1) this.#after(forMs + random.skewed(5, 400), () => this.#flap(node, other, random, times - 1));
  }

  #cut(from: SimNode, to: SimNode, ways: "one" | "both", forMs: number): void {
    const { network } = this.#world;
    network.cut(from.id, to.id);
    if (ways === "both") network.cut(to.id, from.id);
    this.#later(forMs, () => {
      network.heal(from.id, to.id);
      if (ways === "both") network.heal(to.id, from.id);
    });
  }

  /** Ends a fault after a delay, or when all faults end. */
  #later(ms: number, heal: () => void): void {
    const once = () => {
      if (this.#heals.delete(once)) heal();
    };
    this.#heals.add(once);
    this.#world.timeline.after(ms, once);
  }

  /** Continues a fault after a delay, unless all faults have ended. */
  #after(ms: number, work: () => void): void {
    this.#world.timeline.after(ms, () => {
      if (!this.#isHealed) work();
    });
  }

  #anyLeader(random: SimRandom): SimNode | undefined {
    const leaders = [...this.#world.groups.keys()].flatMap((group) => this.#changes.leaderOf(group) ?? []);
    return leaders[random.between(0, Math.max(leaders.length - 1, 0))];
  }

  #pick(random: SimRandom, but?: SimNode): SimNode {
    const [first, ...rest] = this.#nodes.filter((node) => node !== but);
    if (!first) throw new Error("the cluster has no nodes");
    return random.pick([first, ...rest]);
  }
}
