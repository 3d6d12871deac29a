/**
 * Faults that pass by themselves, and damage no stored data. Each resolves when it has ended.
 * @module
 */
import type { SimRandom } from "../common/random.ts";
import { noStoreFaults } from "../storage/store.ts";
import { appAddress, type Cluster } from "./cluster.ts";
import { lateMaxMs } from "./late-requests.ts";
import type { Machine } from "./machine.ts";
import type { LinkFault } from "./network.ts";

interface Target {
  readonly cluster: Cluster;
  readonly random: SimRandom;
  readonly victim: Machine;
  /** The victim, and some or all of the others. */
  readonly group: readonly Machine[];
  /** Tells the story, waits for the fault's duration, then calls `end`. */
  lasts(what: string, end: () => void): Promise<void>;
}

const hourMs = 3_600_000;

export const faults = {
  kill: (target) => outage(target, "is killed", (machine) => machine.kill()),
  killAtWrite: (target) => outage(target, "is killed at its next write", (machine) => machine.killAtWrite()),
  async powerCut(target) {
    // An acknowledgement that precedes its sync does harm for only a moment.
    if (target.random.chance(0.5)) await target.victim.nextWrite();
    await outage(target, "loses power", (machine) => machine.cutPower());
  },
  stop: (target) => outage(target, "is stopped", (machine) => void machine.stop()),

  /** Hours or days without a majority. They cost no CPU, because the nodes that are left are frozen meanwhile. */
  async longOutage(target) {
    const { cluster, random } = target;
    const { world } = cluster;
    const voters = random.shuffled(cluster.running).filter(({ role }) => role === "voter");
    const group = random.chance(0.7) ? cluster.running : voters.slice(0, Math.floor(voters.length / 2) + 1);
    const lasts = async (what: string) => {
      const hours = random.between(2, 72);
      world.tell(`${what} for ${hours} hours`);
      await world.sleep(random.between(1_000, 5_000));
      world.isSkipping = true;
      await world.sleep(1_000);
      world.skippedMs += hours * hourMs;
      world.isSkipping = false;
    };
    const [what, end] = random.pick<[string, (machine: Machine) => void]>([
      ["is stopped", (machine) => void machine.stop()],
      ["loses power", (machine) => machine.cutPower()],
    ]);
    await outage({ ...target, group, lasts }, what, end);
  },

  async pause({ victim, lasts }) {
    const process = victim.server?.process;
    process?.pause();
    await lasts(`${victim.name} is frozen`, () => process?.resume());
  },

  async clock({ cluster, victim, random, lasts }) {
    // Only a minority of wrong clocks is harmless.
    if (cluster.voters < 3 || cluster.machines.some(({ skewMs }) => skewMs !== 0)) return;
    victim.skewMs = random.pick([-1, 1]) * random.skewed(2_000, 3_600_000);
    await lasts(`the clock of ${victim.name} is off by ${victim.skewMs} ms`, () => {
      victim.skewMs = 0;
    });
  },

  async isolate({ cluster, victim: { name, address }, lasts }) {
    const heal = cluster.network.add({ affects: (from, to) => (from === address) !== (to === address) });
    cluster.clientsCutUntilMs = Number.POSITIVE_INFINITY;
    await lasts(`${name} is cut off from all nodes and clients`, () => {
      heal();
      cluster.clientsCutUntilMs = cluster.world.nowMs + 2_000;
    });
  },

  async cutClients({ cluster, victim: { name, address }, lasts }) {
    const heal = cluster.network.add({ affects: (from, to) => from === appAddress && to === address });
    cluster.clientsCutUntilMs = Number.POSITIVE_INFINITY;
    await lasts(`the link from the clients to ${name} is cut`, () => {
      heal();
      cluster.clientsCutUntilMs = cluster.world.nowMs + 2_000;
    });
  },

  async lateRequests({ cluster: { lateRequests, world }, lasts }) {
    lateRequests.faults++;
    await lasts("some requests arrive late", () => lateRequests.faults--);
    await world.sleep(lateMaxMs);
  },

  async partition({ cluster, group, lasts }) {
    cluster.partitions++;
    await lasts(`${namesOf(group)} can't reach the other nodes`, cluster.network.add({ affects: between(group) }));
  },

  async cutLink({ cluster, victim, random, lasts }) {
    const [other] = random.shuffled(cluster.running.filter((machine) => machine !== victim));
    if (other === undefined) return;
    const isMutual = random.chance(0.5);
    const oneWay = (from: string, to: string) => from === victim.address && to === other.address;
    const heal = cluster.network.add({ affects: (from, to) => oneWay(from, to) || (isMutual && oneWay(to, from)) });
    await lasts(`the link from ${victim.name} to ${other.name} is cut${isMutual ? " both ways" : ""}`, heal);
  },

  /** A partial partition: the victim falls behind, but one node can still read from it. */
  async bridge({ cluster, victim, random, lasts }) {
    const [bridge] = random.shuffled(cluster.running.filter((machine) => machine !== victim));
    if (bridge !== undefined)
      await lasts(`${victim.name} can reach only ${bridge.name}`, cutAllBut(cluster, victim, bridge));
  },

  /** The victim falls behind. Then all nodes that are ahead of it go down, except one. */
  async bridgeThenOutage(target) {
    const { cluster, victim, random } = target;
    const [bridge, ...group] = random.shuffled(cluster.running.filter((machine) => machine !== victim));
    if (bridge === undefined || group.length === 0) return;
    await target.lasts(`${victim.name} can reach only ${bridge.name}`, cutAllBut(cluster, victim, bridge));
    await outage({ ...target, group }, "is killed", (machine) => machine.kill());
  },

  async slowLinks({ cluster, victim, random, lasts }) {
    const slow = { delayMs: random.skewed(50, 700), bytesPerMs: random.skewed(50, 2_000) };
    const heal = cluster.network.add({ affects: between([victim]), slow });
    await lasts(`the links of ${victim.name} take ${slow.delayMs} ms, at ${slow.bytesPerMs} KB/s`, heal);
  },

  async reset({ cluster, victim, random }) {
    cluster.world.tell(`connections of ${victim.name} are reset`);
    cluster.network.reset(victim.address, random);
  },

  async fullDisk({ victim: { name, disk }, random, lasts }) {
    disk.foreignBytes += Math.max(disk.space.freeBytes - random.pick([0, 1 << 20]), 0);
    await lasts(`the disk of ${name} is full`, () => {
      disk.foreignBytes = 0;
    });
  },

  async slowDisk({ victim: { name, disk }, random, lasts }) {
    disk.slowness = random.skewed(20, 500);
    await lasts(`the disk of ${name} is ${disk.slowness} times slower`, () => {
      disk.slowness = 1;
    });
  },

  async failedSync({ victim: { name, disk }, lasts }) {
    const { faults: usual } = disk;
    disk.faults = { ...usual, syncFails: 0.1 };
    await lasts(`syncs on ${name} fail`, () => {
      disk.faults = { ...usual, syncFails: 0 };
    });
  },

  async storeErrors({ cluster: { archive }, lasts }) {
    archive.faults = { ...noStoreFaults, fails: 0.3, lands: 0.2, delayMaxMs: 2_000 };
    await lasts("the bucket fails and delays", () => {
      archive.faults = noStoreFaults;
    });
  },
} satisfies Record<string, (target: Target) => Promise<void>>;

export type FaultKind = keyof typeof faults;

export async function injectFault(cluster: Cluster, kind: FaultKind, random: SimRandom, minMs = 0): Promise<void> {
  const { world } = cluster;
  const machines = random.shuffled(cluster.running);
  const [victim] = machines;
  if (victim === undefined || cluster.forbidsFaults) return;
  const group = machines.slice(0, random.pick([1, 1, 1, 2, machines.length]));
  const durationMs = minMs + (random.chance(0.1) ? random.between(15_000, 35_000) : random.skewed(200, 12_000));
  const lasts = async (what: string, end: () => void) => {
    world.tell(`${what} for ${(durationMs / 1000).toFixed(1)} s`);
    await world.sleep(durationMs);
    end();
  };
  world.count(`fault: ${kind}`);
  cluster.faults.begun++;
  await faults[kind]({ cluster, random, victim, group, lasts });
  cluster.faults.ended++;
  cluster.faults.lastEndMs = world.nowMs;
}

/** The machines come back one by one. */
async function outage({ cluster, group, random, lasts }: Target, what: string, end: (machine: Machine) => void) {
  const returns = group.map((machine) => machine.beginOutage());
  for (const machine of group) end(machine);
  await lasts(`${group.length > 1 ? "each of " : ""}${namesOf(group)} ${what}, and is down`, () => {});
  for (const comeBack of random.shuffled(returns)) {
    comeBack();
    await cluster.world.sleep(random.skewed(1, 2_000));
  }
}

/** The links between the group and the other nodes. */
export function between(group: readonly Machine[]): LinkFault["affects"] {
  const inside = new Set(group.map(({ address }) => address));
  return (from, to) => from !== appAddress && to !== appAddress && inside.has(from) !== inside.has(to);
}

/** Cuts the links between the victim and all nodes except the bridge. Returns a function that heals them. */
function cutAllBut({ network }: Cluster, victim: Machine, { address }: Machine): () => void {
  const isCut = between([victim]);
  return network.add({ affects: (from, to) => isCut(from, to) && from !== address && to !== address });
}

export function namesOf(machines: readonly Machine[]): string {
  return machines.map(({ name }) => name).join(", ");
}
