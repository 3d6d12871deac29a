/**
 * Thousands of groups without a leader, as after a power failure of all nodes, on machines that need some time for each
 * message.
 */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { present } from "../base/assert.ts";
import { metaGroup } from "../model/stream-name.ts";
import { SimRandom } from "../sim/common/random.ts";
import { Timeline } from "../sim/common/timeline.ts";
import type { Effect } from "./effects.ts";
import type { Hello, Input } from "./inputs.ts";
import { RaftNode } from "./node.ts";
import { lanSettings, type NodeId, replicaId } from "./types.ts";

const groups = 1_000;
/** Each of these groups has one replica that is up, and two on nodes that are down. */
const groupsWithoutMajority = 2_400;
const nodeIds = ["a", "b", "c"];
/** Groups are opened within the time that recovery takes. */
const openMaxMs = 500;
const digest = new Uint8Array(32);

/** Three nodes. Each handles one message at a time. */
class World {
  readonly timeline = new Timeline();
  /** Each timer of a waiting group draws a random number. */
  draws = 0;
  /** The time that a node needs for one message. Requesting votes for all groups takes some seconds. */
  messageMs = 0.5;
  readonly #groups: number;
  readonly #random = new SimRandom(1);
  readonly #nodes = new Map<NodeId, RaftNode>();
  readonly #busyUntilMs = new Map<NodeId, number>();
  readonly #wakeAtMs = new Map<NodeId, number>();

  /** @param groups Number of groups with a replica on all three nodes. Groups with higher ids have no majority. */
  constructor(campaigningMaxGroups: number, groups: number, groupsWithoutMajority = 0) {
    this.#groups = groups;
    const settings = { ...lanSettings, campaigningMaxGroups };
    const random = () => {
      this.draws += 1;
      return this.#random.fraction();
    };
    for (const id of nodeIds) {
      this.#nodes.set(id, new RaftNode({ settings, random }));
      for (let group = 1; group <= groups; group++) {
        this.timeline.after(this.#random.fraction() * openMaxMs, () => this.#open(id, group, nodeIds));
      }
    }
    for (let at = 0; at < groupsWithoutMajority; at++) {
      const id = present(nodeIds[at % nodeIds.length], "there are three");
      this.timeline.after(this.#random.fraction() * openMaxMs, () => this.#open(id, groups + 1 + at, [id, "x", "y"]));
    }
  }

  /** Number of groups with a leader that has followers. */
  get led(): number {
    let led = 0;
    for (let group = 1; group <= this.#groups; group++) {
      const replicas = [...this.#nodes.values()].map((node) => present(node.group(group), "it is open"));
      if (replicas.some(({ role, pendingFetches }) => role.kind === "leader" && pendingFetches.size > 0)) led += 1;
    }
    return led;
  }

  isLed(group: number): boolean {
    return [...this.#nodes.values()].some((node) => node.group(group)?.role.kind === "leader");
  }

  /** Number of groups that a node leads with followers. */
  ledBy(id: NodeId): number {
    const all = [...present(this.#nodes.get(id), "it is one of the three").groups()];
    return all.filter(({ role, pendingFetches }) => role.kind === "leader" && pendingFetches.size > 0).length;
  }

  /** Blocks a node from now on. */
  stall(id: NodeId, ms: number): void {
    this.#busyUntilMs.set(id, this.timeline.nowMs + ms);
  }

  openCatalogue(): void {
    for (const id of nodeIds) this.#open(id, metaGroup, nodeIds);
  }

  requestLeader(group: number): void {
    this.#step("a", { kind: "group", group, input: { kind: "leaderNeeded" } });
  }

  runUntil(atMs: number): void {
    while (this.timeline.nowMs < atMs && this.timeline.step());
  }

  #open(id: NodeId, group: number, voters: readonly NodeId[]): void {
    const log = {
      base: { index: 0, before: { term: 0, digest } },
      terms: [{ term: 0, index: 0 }],
      end: 1,
      digests: [digest],
      commit: 1,
      voterSets: [{ index: 0, voters: voters.map((node) => replicaId(node, "d", 0)) }],
    };
    const hardState = { term: 0, votedFor: null };
    const self = replicaId(id, "d", 0);
    this.#step(id, { kind: "open", opened: { group, self, hardState, floor: { term: 0, index: 0 }, log } });
  }

  #step(id: NodeId, input: Input): void {
    const node = present(this.#nodes.get(id), "it is one of the three");
    for (const effect of node.step(input, this.timeline.nowMs)) this.#do(id, effect);
  }

  /** Delivers an input when the node has handled all earlier messages. */
  #deliver(to: NodeId, messages: number, input: Input): void {
    const { nowMs } = this.timeline;
    const atMs = Math.max(nowMs, this.#busyUntilMs.get(to) ?? 0) + messages * this.messageMs;
    this.#busyUntilMs.set(to, atMs);
    this.timeline.at(atMs, () => this.#step(to, input));
  }

  #do(id: NodeId, effect: Effect): void {
    const hello = (number: number): Hello => ({ from: id, disk: "d", incarnation: 1, number });
    switch (effect.kind) {
      case "save":
        this.#deliver(id, 0, { kind: "group", group: effect.group, input: { kind: "saved" } });
        return;
      case "call":
        if (!nodeIds.includes(effect.to)) return;
        this.#deliver(effect.to, effect.calls.length, { kind: "called", from: id, calls: effect.calls });
        return;
      case "openSession":
        this.#deliver(effect.to, 1, { kind: "accepted", hello: hello(effect.number) });
        this.#deliver(id, 1, { kind: "sessionOpened", to: effect.to, number: effect.number });
        return;
      case "toLeader":
        this.#deliver(effect.to, effect.messages.length, {
          kind: "fromFollower",
          hello: hello(effect.number),
          messages: effect.messages,
        });
        return;
      case "toFollower":
        this.#deliver(effect.hello.from, effect.messages.length, {
          kind: "fromLeader",
          node: id,
          number: effect.hello.number,
          messages: effect.messages,
        });
        return;
      case "wake":
        this.#wake(id, effect.atMs);
        return;
      default:
        // Nothing is appended, and a new session replaces the old one.
        assert.ok(["event", "closeSession", "endSession"].includes(effect.kind), effect.kind);
    }
  }

  #wake(id: NodeId, atMs: number): void {
    this.#wakeAtMs.set(id, atMs);
    if (atMs === Number.POSITIVE_INFINITY) return;
    const fire = () => {
      if (this.#wakeAtMs.get(id) !== atMs) return;
      // Timers also wait until the node has handled its messages.
      const busyUntilMs = this.#busyUntilMs.get(id) ?? 0;
      if (busyUntilMs > this.timeline.nowMs) this.timeline.at(busyUntilMs, fire);
      else this.#step(id, { kind: "tick" });
    };
    this.timeline.at(Math.max(atMs, this.timeline.nowMs), fire);
  }
}

test("all groups get a leader on slow machines, because few of them campaign at once", {
  timeout: 60_000,
}, () => {
  const world = new World(lanSettings.campaigningMaxGroups, groups);
  world.runUntil(15_000);
  assert.equal(world.led, groups);
});

test("fewer groups campaign at once if responses are late, and elected leaders stay", { timeout: 60_000 }, () => {
  const world = new World(lanSettings.campaigningMaxGroups, groups);
  world.messageMs = 1.5;
  world.runUntil(40_000);
  assert.equal(world.led, groups);
});

test("without the limit, campaigns time out before they are answered, and few groups get a leader", {
  timeout: 60_000,
}, () => {
  const world = new World(Number.POSITIVE_INFINITY, groups);
  world.runUntil(15_000);
  assert.ok(world.led < groups / 2, `${world.led} of ${groups} groups have a leader`);
});

test("groups without a majority don't delay the elections of others", { timeout: 60_000 }, () => {
  const world = new World(lanSettings.campaigningMaxGroups, 100, groupsWithoutMajority);
  world.runUntil(3_000);
  assert.equal(world.led, 100);
});

test("streams with a request get their leaders before thousands of idle ones", { timeout: 60_000 }, () => {
  const world = new World(lanSettings.campaigningMaxGroups, 6_000);
  const used = Array.from({ length: 30 }, (_, at) => at + 1);
  for (let atMs = 2_500; atMs <= 7_500; atMs += 1_000) {
    world.runUntil(atMs);
    for (const group of used) if (!world.isLed(group)) world.requestLeader(group);
  }
  assert.deepEqual(
    used.filter((group) => !world.isLed(group)),
    [],
  );
  assert.ok(world.led < 3_000);
});

test("the catalogue doesn't wait for the elections of streams", () => {
  const world = new World(1, 0, 300);
  world.runUntil(2_000);
  world.openCatalogue();
  world.runUntil(4_000);
  assert.ok(world.isLed(metaGroup));
});

describe("a node pauses for 0.8 s, and later for 1.8 s", () => {
  /** Returns how many groups the node leads before and after the second pause. */
  function pauseTwice(options: { groups: number; betweenMs: number; secondMs?: number }): [number, number] {
    const { groups, betweenMs, secondMs = 1_800 } = options;
    const world = new World(8, groups);
    world.runUntil(10_000);
    const before = world.ledBy("a");
    assert.ok(before > 0);
    world.stall("a", 800);
    world.runUntil(10_800 + betweenMs);
    world.stall("a", secondMs);
    world.runUntil(world.timeline.nowMs + secondMs + 3_000);
    assert.equal(world.led, groups);
    return [before, world.ledBy("a")];
  }

  test("it keeps its groups if their elections would take several rounds", () => {
    const [before, after] = pauseTwice({ groups: 90, betweenMs: 1_000 });
    assert.equal(after, before);
  });

  for (const [when, options] of Object.entries({
    "they can all campaign at once": { groups: 7, betweenMs: 1_000 },
    "the first pause is forgotten": { groups: 90, betweenMs: 48_000 },
    "the second pause is far longer": { groups: 90, betweenMs: 1_000, secondMs: 4_500 },
  })) {
    test(`it loses groups if ${when}`, () => {
      const [before, after] = pauseTwice(options);
      assert.ok(after < before, `it led ${before} groups, and leads ${after}`);
    });
  }
});

test("the work for waiting campaigns doesn't grow with their number", { timeout: 60_000 }, () => {
  const [few = 0, many = 0] = [3_000, 12_000].map((waiting) => {
    const world = new World(lanSettings.campaigningMaxGroups, 0, waiting);
    world.runUntil(3_000);
    world.draws = 0;
    world.runUntil(5_000);
    return world.draws;
  });
  assert.ok(many < 1.5 * few, `${few} and ${many} timers`);
});
