/**
 * Incidents: damage to disks, and planned changes of the cluster. The operator then cures the cluster.
 * Plans leave out what no design can survive: a voter's disk snapshot beside a lagging node or with an only copy, and an
 * old disk that reaches no current node. So the incidents with such disks happen while there are no faults.
 * @module
 */
import { consumersName, metaName } from "../../model/stream-name.ts";
import type { SimRandom } from "../common/random.ts";
import { App, type Scene } from "./app.ts";
import { beforeLaterWrites, damage, filesOf, type SeenFile } from "./damage.ts";
import { namesOf } from "./faults.ts";
import { copiesOn } from "./folders.ts";
import type { Machine } from "./machine.ts";
import type { Operator } from "./operator.ts";
import type { World } from "./world.ts";

interface Incident extends Scene {
  readonly operator: Operator;
  readonly random: SimRandom;
}

const firstScrubMs = 7_000;

export const incidents = {
  wipe,
  corrupt,
  corruptOnlyVoter,
  grow,
  shrink,
  migrate,
  swap,
  copy,
  snapshot,
  oldDisk,
  foundAgain,
  disaster,
};

export type IncidentKind = keyof typeof incidents;

/** Some disks are lost. Their nodes come back empty, or their hosts are gone. */
async function wipe(incident: Incident): Promise<void> {
  const { cluster, operator, random } = incident;
  const running = random.shuffled(cluster.running);
  const victims = running.slice(0, Math.min(random.pick([1, 1, 2, 2, 3]), running.length - 1));
  await lagSome(incident, running.slice(victims.length));
  for (const machine of victims) {
    machine.isOn = false;
    machine.cutPower();
    operator.wipe(machine);
    if (random.chance(0.25)) {
      incident.world.tell(`the host of ${machine.name} is gone`);
      operator.gone.add(machine);
    }
  }
  if (random.chance(0.3)) corruptChosenCopy(incident);
  const returning = victims.filter((machine) => !operator.gone.has(machine));
  await startInAnyOrder(
    incident,
    returning,
    victims.map(({ nodeId }) => nodeId),
  );
}

/** Damages one stream's copies, or the journals of its nodes: one of them, a majority, or all. */
async function corrupt(incident: Incident): Promise<void> {
  const { cluster, ledger, operator, random, world } = incident;
  // Most damage of a run hits the same stream.
  const chooser = random.chance(0.7) ? world.randomFor("target") : random;
  const [stream = metaName] = chooser.shuffled([...ledger.streams.keys()].slice(0, 6));
  const name = random.chance(0.15) ? random.pick([metaName, consumersName]) : stream;
  const ids = await Promise.all(cluster.running.map(async (machine) => (await copiesOn(machine)).get(name)?.id));
  const holders = random.shuffled(cluster.running.filter((_, at) => ids[at] !== undefined));
  const victims = holders.slice(0, random.pick([1, 2, 2, holders.length]));
  const id = ids.find((one) => one !== undefined) ?? 0;
  const isInJournal = random.chance(0.15);
  // A short log may be only in the journal.
  const earlier = victims.map((machine) => {
    const segments = isInJournal ? [] : filesOf(machine, id);
    return segments.length > 0 ? segments : filesOf(machine, "journal");
  });
  await world.sleep(2_000);
  await lagSome(incident, holders.slice(victims.length));
  const how = random.pick(["stopped", "stopped", "stopped", "killed", "killed", "running"]);
  if (how === "killed") for (const machine of victims) machine.kill();
  if (how !== "running") await Promise.all(victims.map((machine) => machine.switchOff()));
  for (const [at, machine] of victims.entries()) harm(incident, machine, earlier[at] ?? [], `${how} (for "${name}")`);
  if (random.chance(0.3)) corruptChosenCopy(incident);
  if (how !== "running") {
    for (const machine of random.chance(0.6) ? victims : []) {
      if (await operator.commands.repair(machine)) operator.lost.add(machine.nodeId);
    }
    await startInAnyOrder(incident, victims, []);
  }
  await awaitScrub(world, victims, how === "running" ? 35_000 : firstScrubMs);
}

/** The scrub finds damage in its first pass after a start, or else in its next one. */
async function awaitScrub(world: World, victims: readonly Machine[], minMs = firstScrubMs): Promise<void> {
  await world.sleep(minMs);
  const isEarly = ({ isOn, rejection, server }: Machine) =>
    isOn && !rejection && (server?.sinceMs ?? world.nowMs) + (server?.node ? 1 : 2) * firstScrubMs > world.nowMs;
  for (const endMs = world.nowMs + 60_000; victims.some(isEarly) && world.nowMs < endMs;) await world.sleep(1_000);
}

/** Damages a stream's only voter, in a segment or in the journal. An observer may have an intact copy. */
async function corruptOnlyVoter(incident: Incident): Promise<void> {
  const { cluster, ledger, operator, random, world } = incident;
  if (!incident.hasFewReplicas && cluster.voters > 1) return;
  const name = `only/${ledger.streams.size}`;
  const app = new App(incident, name);
  // Large records go to a segment.
  const stream = app.feed(name, { count: 8, replicationFactor: 1, paddingMin: 20_000, paddingMax: 20_000 });
  while (stream.entries.size < 8) await world.sleep(1_000);
  const [nodeId] = (await app.describe(name).catch((error) => void app.tolerate(error)))?.replicas?.voters ?? [];
  const machine = nodeId ? cluster.machineOf(nodeId) : cluster.running[0];
  if (!machine?.isOn) return;
  const isInJournal = random.chance(cluster.voters > 1 ? 0.7 : 0.3);
  const files = filesOf(machine, isInJournal ? "journal" : ((await copiesOn(machine)).get(name)?.id ?? 0));
  app.feed(`${name}/later`, { count: 3, replicationFactor: 1 });
  await world.sleep(2_000);
  // After a crash in that time, damage could hit the last writes, and would look like an incomplete write.
  if (!machine.server?.node) return;
  machine.kill();
  await machine.switchOff();
  harm(incident, machine, isInJournal ? beforeLaterWrites(files) : files, `killed (for "${name}")`);
  // A running node would repair a segment from its observer.
  const repairsAtOnce = random.chance(isInJournal ? 0.2 : 0.8);
  if (repairsAtOnce && (await operator.commands.repair(machine))) operator.lost.add(machine.nodeId);
  machine.switchOn();
  await awaitScrub(world, [machine]);
}

/** During the next recovery, the copy that it continues with is damaged too. */
function corruptChosenCopy(incident: Incident): void {
  const { cluster, operator, random, world } = incident;
  operator.duringRecovery = async (streams) => {
    operator.duringRecovery = undefined;
    const [chosen] = random.shuffled(streams.filter(({ nodeId }) => nodeId !== ""));
    if (chosen === undefined) return;
    const machine = cluster.machineOf(chosen.nodeId);
    const files = filesOf(machine, (await copiesOn(machine)).get(chosen.stream)?.id ?? 0);
    await world.sleep(random.skewed(10, 500));
    machine.kill();
    await machine.switchOff();
    harm(incident, machine, files, `killed (for "${chosen.stream}")`);
    if (random.chance(0.7)) await operator.commands.repair(machine);
    machine.switchOn();
    await world.sleep(firstScrubMs);
  };
}

function harm(
  { ledger, operator, random, salvage, world }: Incident,
  machine: Machine,
  files: readonly SeenFile[],
  state: string,
): void {
  const what = damage(machine, files, random);
  if (what === undefined) return;
  world.tell(`${machine.name} is ${state}, and ${what}`);
  ledger.hasDamage = true;
  salvage.forget();
  const isInJournal = what.includes("journal");
  world.count(`${isInJournal ? "a journal" : "a segment"} was damaged`);
  if (isInJournal) operator.mayReject.add(machine);
  operator.damaged.add(machine);
}

/** A spare machine joins. A standalone node first gets its peer port. */
async function grow(
  { cluster, operator, random, world }: Incident,
  role = random.pick(["voter", "voter", "observer"] as const),
) {
  const spares = cluster.machines.filter((machine) => !cluster.members.has(machine) && !machine.hasData);
  const added = spares.slice(0, cluster.voters === 1 ? random.pick([1, 2, 2]) : 1);
  if (added.length === 0) return;
  if (cluster.isStandalone) {
    const first = cluster.running;
    await Promise.all(first.map((machine) => machine.switchOff()));
    cluster.isStandalone = false;
    for (const machine of first) machine.switchOn();
  }
  world.tell(`${namesOf(added)} joins as ${role}`);
  for (const machine of added) {
    machine.role = role;
    cluster.members.add(machine);
    machine.switchOn();
  }
  await operator.cure();
}

/** Removes a voter. It is added again, or stopped when the status shows that it holds no stream. */
async function shrink(incident: Incident): Promise<void> {
  const { operator, random } = incident;
  const [nodeId] = random.shuffled((await operator.cure()).cluster.voters);
  if (nodeId === undefined || !(await drain(incident, nodeId))) return;
  await (random.chance(0.4) ? addVoter(incident, nodeId) : retire(incident, nodeId));
}

async function retire({ cluster, operator, world }: Incident, nodeId: string): Promise<void> {
  const machine = cluster.machineOf(nodeId);
  world.tell(`${machine.name} is switched off for good`);
  await machine.switchOff();
  cluster.members.delete(machine);
  operator.lost.add(nodeId);
}

/** The cluster moves from its first host to others, and back again. */
async function migrate(incident: Incident): Promise<void> {
  const { cluster, operator, world } = incident;
  const [{ nodeId } = { nodeId: "" }] = cluster.running;
  await grow(incident, "voter");
  if (!(await drain(incident, nodeId))) return;
  // The node deletes its copies meanwhile.
  await world.sleep(7_000);
  await addVoter(incident, nodeId);
  for (const other of (await operator.cure()).cluster.voters) {
    if (other !== nodeId && (await drain(incident, other))) await retire(incident, other);
  }
}

/** Takes a node's vote. Returns whether its streams have moved to other nodes. */
async function drain(incident: Incident, nodeId: string): Promise<boolean> {
  const { cluster, operator, world } = incident;
  const { voters } = (await operator.cure()).cluster;
  if (voters.length < 2 || !voters.includes(nodeId)) return false;
  cluster.voters = voters.length - 1;
  incident.provoke();
  await operator.commands.removeVoter(nodeId);
  for (const endMs = world.nowMs + 120_000; ; await world.sleep(1_000)) {
    const server = (await operator.cure()).servers.find(({ id }) => id === nodeId);
    if (server?.isVoter && !server.isRemoved) return false;
    if (server?.holds === 0n && !server.isVoter) return true;
    if (world.nowMs > endMs) throw new Error(`a removed node keeps its streams\n  ${nodeId} holds ${server?.holds}`);
  }
}

async function addVoter({ operator: { commands } }: Incident, nodeId: string): Promise<void> {
  await commands.call(`cluster add ${nodeId}`, (client, options) => client.cluster.addVoter({ nodeId }, options));
}

/** Two nodes move to each other's machines, with their folders. */
async function swap(incident: Incident): Promise<void> {
  const [one, other] = incident.random.shuffled(incident.cluster.running);
  if (one === undefined || other === undefined) return;
  await swapDisks(incident.world, one, other);
  await startInAnyOrder(incident, [one, other]);
}

export async function swapDisks(world: World, one: Machine, other: Machine): Promise<void> {
  await Promise.all([one.switchOff(), other.switchOff()]);
  world.tell(`${one.name} and ${other.name} swap their disks`);
  for (const machine of [one, other]) machine.cutPower();
  const [first, second] = [one.disk.image(), other.disk.image()];
  one.insertDisk(second);
  other.insertDisk(first);
  [one.nodeId, other.nodeId, one.role, other.role] = [other.nodeId, one.nodeId, other.role, one.role];
}

/** A node is started by mistake on the copy of a running node's disk. It must stay out. */
function copy(incident: Incident): Promise<void> {
  const { cluster, random, world } = incident;
  return withoutFaults(incident, async () => {
    const [original] = random.shuffled(cluster.running);
    const spare = cluster.machines.find((machine) => !cluster.members.has(machine) && !machine.hasData);
    if (original === undefined || spare === undefined || cluster.running.length < 2) return;
    world.tell(`${spare.name} starts on a copy of the disk of ${original.name}`);
    const { nodeId } = spare;
    spare.insertDisk(original.disk.image());
    Object.assign(spare, { nodeId: original.nodeId, role: original.role });
    spare.switchOn();
    await world.sleep(random.between(2_000, 8_000));
    // The manual's first remedy.
    await spare.switchOff();
    spare.insertDisk();
    spare.nodeId = nodeId;
    await grow(incident);
  });
}

/** A node starts on a snapshot of its own disk. If it was the only voter, the cluster has grown since. */
async function snapshot(incident: Incident): Promise<void> {
  const { cluster, operator, random, world } = incident;
  const { voters } = (await operator.cure()).cluster;
  const [nodeId] = random.shuffled(voters);
  const machine = nodeId === undefined ? cluster.running[0] : cluster.machineOf(nodeId);
  if (machine === undefined || (voters.length > 1 && incident.hasFewReplicas)) return;
  world.tell(`a snapshot is taken of the disk of ${machine.name}`);
  const image = machine.disk.image();
  for (let round = 0; round < 2 && cluster.voters < 3; round++) await grow(incident, "voter");
  await world.sleep(random.between(500, 6_000));
  await withoutFaults(incident, async () => {
    if (cluster.voters < 3) return;
    await replaceDisk(incident, machine, image, "its snapshot");
    world.count(voters.length > 1 ? "a voter started on a snapshot" : "a former sole voter started on a snapshot");
  });
}

/** A disk is given up and replaced. Later its node is started on it again. */
async function oldDisk(incident: Incident): Promise<void> {
  const { cluster, operator, random } = incident;
  await operator.cure();
  const [machine] = random.shuffled(cluster.running);
  if (machine === undefined || cluster.voters < 3) return;
  await machine.switchOff();
  const image = machine.disk.image();
  operator.wipe(machine);
  machine.switchOn();
  await withoutFaults(incident, () => replaceDisk(incident, machine, image, "its old disk"));
}

/** Hosts vanish, and a recovery gives them up. Then their disks return, or an earlier snapshot of another node's. */
async function foundAgain(incident: Incident): Promise<void> {
  const { cluster, operator, random, world } = incident;
  const voters = random.shuffled((await operator.cure()).cluster.voters).map((id) => cluster.machineOf(id));
  const victims = voters.splice(0, Math.floor((voters.length - 1) / 2));
  const [survivor] = voters;
  if (victims.length === 0 || survivor === undefined) return;
  const earlier = survivor.disk.image();
  await lagSome(incident, voters);
  const disks = victims.map((machine) => {
    machine.isOn = false;
    machine.cutPower();
    const image = machine.disk.image();
    operator.wipe(machine);
    return image;
  });
  const { recoveries } = operator;
  for (let tries = 0; tries < 5 && operator.recoveries === recoveries; tries++) {
    await world.sleep(random.between(500, 4_000));
    await operator.recover(victims.map(({ nodeId }) => nodeId));
  }
  if (operator.recoveries > recoveries && random.chance(0.3)) {
    await startInAnyOrder(incident, victims);
    await operator.cure();
    await replaceDisk(incident, survivor, earlier, "a snapshot from before the recovery");
    return world.count("a snapshot returned after a recovery");
  }
  world.tell(`the disks of ${namesOf(victims)} are found again`);
  for (const [at, machine] of victims.entries()) machine.insertDisk(disks[at]);
  await startInAnyOrder(incident, victims);
  await world.sleep(3_000);
  if (operator.recoveries > recoveries) world.count("an excluded disk returned");
}

/** All disks are lost, and the newest backup is restored. */
async function disaster({ cluster, ledger, operator, world }: Incident): Promise<void> {
  if (ledger.backups.size === 0) return;
  world.tell("all disks are lost");
  for (const machine of cluster.running) {
    machine.isOn = false;
    machine.cutPower();
    machine.insertDisk();
  }
  await operator.continueAlone();
}

async function replaceDisk(
  incident: Incident,
  machine: Machine,
  image: ReturnType<Machine["disk"]["image"]>,
  what: string,
) {
  const { operator, world } = incident;
  await machine.switchOff();
  // The others catch up with each other meanwhile.
  await world.sleep(4_000);
  world.tell(`${machine.name} starts on ${what}`);
  machine.insertDisk(image);
  incident.salvage.forget();
  operator.damaged.add(machine);
  operator.lost.add(machine.nodeId);
  machine.switchOn();
  await world.sleep(3_000);
}

async function withoutFaults({ cluster, operator }: Incident, work: () => Promise<void>): Promise<void> {
  cluster.forbidsFaults = true;
  await operator.cure();
  await work();
  await operator.cure();
  cluster.forbidsFaults = false;
}

/** Damage matters most if a node that is left lacks the newest records. So one may be down until a little after it. */
async function lagSome({ random, world }: Incident, machines: readonly Machine[]): Promise<void> {
  const [machine] = machines;
  if (machine === undefined || random.chance(0.4)) return;
  const [beforeMs, afterMs] = [random.between(2_000, 5_000), random.skewed(100, 8_000)];
  world.tell(`${machine.name} is killed, and is down for ${((beforeMs + afterMs) / 1000).toFixed(1)} s`);
  const comeBack = machine.beginOutage();
  machine.kill();
  world.app.after(beforeMs + afterMs, comeBack);
  await world.sleep(beforeMs);
}

/** @param lostNodes If given, an impatient operator may run a recovery with these names while the nodes start. */
async function startInAnyOrder(incident: Incident, machines: readonly Machine[], lostNodes?: readonly string[]) {
  const { cluster, operator, random, world } = incident;
  const start = (machine: Machine, isSlow: boolean) => {
    if (isSlow) {
      machine.disk.slowness = random.skewed(100, 1_000);
      world.app.after(4_000, () => Object.assign(machine.disk, { slowness: 1 }));
    }
    machine.switchOn();
  };
  for (const machine of random.shuffled(machines)) {
    await world.sleep(random.skewed(1, 4_000));
    start(machine, random.chance(0.3));
  }
  incident.provoke();
  if (lostNodes === undefined || random.chance(0.5)) return;
  const [intact] = random.shuffled(cluster.running.filter((machine) => !machines.includes(machine)));
  if (intact && random.chance(0.5)) {
    world.tell(`${intact.name} is restarted`);
    await intact.switchOff();
    start(intact, true);
  }
  await world.sleep(random.skewed(50, 3_000));
  await operator.recover(lostNodes);
}
