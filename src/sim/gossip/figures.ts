/**
 * Measures gossip in virtual time: convergence, traffic, failure detection and false positives.
 * @module
 */
import { type GossipSettings, gossipSettings, type presets } from "../../gossip/settings.ts";
import { must } from "../common/must.ts";
import { SimRandom } from "../common/random.ts";
import { Timeline } from "../common/timeline.ts";
import { GossipNet, type NetConditions, type Process } from "./net.ts";

/** Measurements of a cluster of one size. Times are milliseconds. */
export interface SizeFigures {
  readonly members: number;
  /** Time from the startup of the last member until every member knows all the others. */
  readonly formedMs: number;
  /** Messages that one member sends per second while nothing changes. */
  readonly messagesPerS: number;
  /** Bytes that one member sends per second while nothing changes. */
  readonly bytesPerS: number;
  /** The largest message that was sent. */
  readonly largestBytes: number;
  /**
   * For each killed member: time until the first suspicion, until the first declaration of death, and until all members
   * know.
   */
  readonly deaths: readonly { readonly suspectedMs: number; readonly declaredMs: number; readonly knownMs: number }[];
  /** For each started member: time until all others know it. */
  readonly joinsMs: readonly number[];
}

/** False positives of the failure detector. */
export interface FalsePositives {
  /** How often a healthy member was declared dead. Repeated declarations count as one until the member refutes them. */
  readonly deaths: number;
  /** For members that were killed afterwards: time until the first declaration of death. */
  readonly declaredMs: readonly number[];
}

/** The network conditions for each preset of the gossip settings. */
const networks = {
  lan: { loss: 0, doubled: 0, delayMinMs: 0.2, delayMaxMs: 2 },
  wan: { loss: 0, doubled: 0, delayMinMs: 10, delayMaxMs: 150 },
} as const satisfies Record<keyof typeof presets, NetConditions>;

const pollIntervalMs = 10;

/** Number of members that are killed after the false positives were counted. */
const killedAfter = 5;

/**
 * Forms a cluster on a network without losses, measures it while idle, then kills members one by one, and starts
 * others.
 */
export function figuresOfSize(of: {
  members: number;
  deaths: number;
  preset: keyof typeof presets;
  seed: number;
}): SizeFigures {
  const { members, deaths, preset, seed } = of;
  const net = new GossipNet({ ...newWorld(seed), settings: gossipSettings(preset), conditions: networks[preset] });
  const formedMs = formCluster(net, members);
  net.run(60_000);
  const before = sentBy(net.living);
  const restMs = 60_000;
  net.run(restMs);
  const after = sentBy(net.living);
  const perS = 1000 / restMs / members;
  const report = {
    members,
    formedMs,
    messagesPerS: (after.messages - before.messages) * perS,
    bytesPerS: (after.bytes - before.bytes) * perS,
  };
  const times: SizeFigures["deaths"][number][] = [];
  const joinsMs: number[] = [];
  for (let i = 0; i < deaths; i++) {
    times.push(killOne(net));
    joinsMs.push(startOne(net, `more-${i}`));
    net.run(10_000);
  }
  return { ...report, largestBytes: net.largestBytes, deaths: times, joinsMs };
}

/**
 * Pauses some members repeatedly for 1 to 16 s, as in Lifeguard's experiments, on a network that loses some messages.
 * Then kills some healthy members.
 */
export function falsePositives(of: {
  members: number;
  paused: number;
  loss: number;
  settings: GossipSettings;
  forMs: number;
  seed: number;
}): FalsePositives {
  const { members, paused, loss, settings, forMs, seed } = of;
  const random = SimRandom.of(seed, 1);
  const declared = new Set<string>();
  const sick = new Set<Process>();
  const net = new GossipNet({
    ...newWorld(seed),
    settings,
    conditions: networks.lan,
    onEvent: (_, { kind, member }) => {
      const subject = net.living.find(({ gossip }) => gossip.self.instance === member.instance);
      if (kind !== "fail" || !subject || sick.has(subject)) return;
      declared.add(`${member.id} ${subject.gossip.incarnation}`);
    },
  });
  formCluster(net, members);
  net.conditions = { ...networks.lan, loss };
  for (const process of net.living.slice(0, paused)) sick.add(process);
  for (const process of sick) pauseRepeatedly(net, process, random);
  declared.clear();
  net.run(forMs);
  const deaths = declared.size;
  return { deaths, declaredMs: Array.from({ length: killedAfter }, () => killOne(net).declaredMs) };
}

function newWorld(seed: number): { timeline: Timeline; random: SimRandom } {
  return { timeline: new Timeline(), random: SimRandom.of(seed) };
}

/** Starts the members. Returns the time from the last start until every member knows all the others. */
function formCluster(net: GossipNet, members: number): number {
  for (let i = 0; i < members; i++) {
    net.start(`n${i}`, `address-${i}:8401`, seedsOf(net));
    net.run(20);
  }
  return waitFor(net, () => net.living.every(({ gossip }) => gossip.view.size === members - 1), 200);
}

function seedsOf(net: GossipNet): string[] {
  return net.living.slice(0, 3).map(({ address }) => address);
}

function pauseRepeatedly(net: GossipNet, process: Process, random: SimRandom): void {
  const forMs = random.between(1_000, 16_000);
  net.pause(process, forMs);
  net.timeline.after(forMs + random.between(10, 1_000), () => pauseRepeatedly(net, process, random));
}

/** Kills the running member that started last. */
function killOne(net: GossipNet): SizeFigures["deaths"][number] {
  const victim = net.living.findLast(({ state }) => state === "runs");
  must(victim !== undefined, "no running member is left to kill");
  const { id } = victim;
  const sinceMs = net.timeline.nowMs;
  net.kill(victim);
  const others = net.living;
  const isSuspected = () => others.some(({ gossip }) => gossip.view.suspects.has(id) || gossip.view.tombstones.has(id));
  waitFor(net, isSuspected, pollIntervalMs);
  const suspectedMs = net.timeline.nowMs - sinceMs;
  waitFor(net, () => others.some(({ gossip }) => gossip.view.tombstones.has(id)), pollIntervalMs);
  const declaredMs = net.timeline.nowMs - sinceMs;
  const running = () => others.filter(({ state }) => state === "runs");
  waitFor(net, () => running().every(({ gossip }) => !gossip.view.members.has(id)), pollIntervalMs);
  return { suspectedMs, declaredMs, knownMs: net.timeline.nowMs - sinceMs };
}

function startOne(net: GossipNet, id: string): number {
  net.start(id, `address-${id}:8401`, seedsOf(net));
  return waitFor(
    net,
    () => net.living.every((other) => other.id === id || other.gossip.view.members.has(id)),
    pollIntervalMs,
  );
}

function sentBy(processes: readonly Process[]): { messages: number; bytes: number } {
  const sum = { messages: 0, bytes: 0 };
  for (const { sent } of processes) {
    sum.messages += sent.messages;
    sum.bytes += sent.bytes;
  }
  return sum;
}

/** Runs until a condition holds. Returns the elapsed time. */
function waitFor(net: GossipNet, holds: () => boolean, everyMs: number): number {
  const sinceMs = net.timeline.nowMs;
  while (!holds()) {
    must(net.timeline.nowMs - sinceMs < 600_000, "the awaited condition did not hold within ten minutes");
    net.run(everyMs);
  }
  return net.timeline.nowMs - sinceMs;
}
