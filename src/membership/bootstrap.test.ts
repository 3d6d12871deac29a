/** Scripted scenarios, and random ones with lost messages, restarts and nodes that see different members. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { nodeOf, type ReplicaId } from "../raft/types.ts";
import { SimRandom } from "../sim/common/random.ts";
import {
  Bootstrap,
  type BootstrapEffect,
  type BootstrapInput,
  type BootstrapMessage,
  type BootstrapState,
  type Proposal,
} from "./bootstrap.ts";

const nothing: BootstrapState = { accepted: undefined, refused: [] };

/** Nodes whose messages a test delivers. */
class World {
  readonly random: SimRandom;
  nowMs = 0;
  readonly nodes = new Map<string, Node>();
  readonly messages: { readonly to: string; readonly message: BootstrapMessage }[] = [];
  readonly existing = new Map<string, Proposal>();
  /** Nodes that don't run. */
  readonly dead = new Set<string>();
  ids = 0;

  constructor(seed: number) {
    this.random = new SimRandom(seed);
  }

  add(name: string, options: { ineligible?: string; expect?: number } = {}): Node {
    const node = new Node(this, name, options);
    this.nodes.set(name, node);
    return node;
  }

  /** Delivers one message of the queue. */
  deliver(at = 0): void {
    const [sent] = this.messages.splice(at, 1);
    if (sent && !this.dead.has(sent.to)) this.nodes.get(sent.to)?.take({ kind: "message", message: sent.message });
  }

  /** Delivers all messages in order, including those that result from them. */
  settle(): void {
    while (this.messages.length > 0) this.deliver();
  }

  pass(ms: number): void {
    this.nowMs += ms;
    for (const node of this.nodes.values()) if (!this.dead.has(node.name)) node.take({ kind: "tick" });
  }

  /** Checks that all replicas of each cluster have durably accepted it, and that no replica is in two clusters. */
  check(): void {
    const members = new Map<ReplicaId, string>();
    for (const { clusterId, replicas } of this.existing.values()) {
      for (const replica of replicas) {
        const node = this.nodes.get(nodeOf(replica));
        assert.equal(node?.state.accepted?.clusterId, clusterId, `${replica} is a voter of ${clusterId}`);
        assert.equal(members.get(replica) ?? clusterId, clusterId, `${replica} is in two clusters`);
        members.set(replica, clusterId);
      }
    }
  }
}

class Node {
  readonly #world: World;
  readonly name: string;
  readonly self: ReplicaId;
  readonly #options: { ineligible?: string; expect?: number };
  state = nothing;
  #bootstrap: Bootstrap;
  #seen: readonly ReplicaId[] = [];
  readonly saves: BootstrapState[] = [];
  /** Saves wait until the test completes them. */
  holdsSaves = false;
  ended: string[] = [];

  constructor(world: World, name: string, options: { ineligible?: string; expect?: number }) {
    this.#world = world;
    this.name = name;
    this.self = `${name}/disk/0`;
    this.#options = options;
    this.#bootstrap = this.#start();
  }

  see(...names: string[]): void {
    this.#seen = names.map((name) => `${name}/disk/0`);
    this.take({ kind: "seen", replicas: this.#seen });
  }

  /** Restarts the process. It loses what wasn't saved. */
  restart(): void {
    this.saves.length = 0;
    this.#bootstrap = this.#start();
    this.take({ kind: "seen", replicas: this.#seen });
  }

  save(): void {
    const saved = this.saves.shift();
    if (!saved) return;
    this.state = saved;
    this.take({ kind: "saved" });
  }

  take(input: BootstrapInput): void {
    for (const effect of this.#bootstrap.step(input, this.#world.nowMs)) this.#do(effect);
    while (!this.holdsSaves && this.saves.length > 0) this.save();
    this.#world.check();
  }

  get waitsFor(): readonly ReplicaId[] {
    return this.#bootstrap.waitsFor;
  }

  #start(): Bootstrap {
    const { ineligible, expect = 3 } = this.#options;
    const { random, nowMs } = this.#world;
    const newClusterId = () => {
      this.#world.ids += 1;
      return `cluster ${this.#world.ids}`;
    };
    const options = { self: this.self, expect, ineligible, state: this.state, newClusterId };
    return new Bootstrap({ ...options, random: () => random.fraction() }, nowMs);
  }

  #do(effect: BootstrapEffect): void {
    switch (effect.kind) {
      case "save":
        this.saves.push(effect.state);
        return;
      case "send":
        this.#world.messages.push({ to: effect.to, message: effect.message });
        return;
      case "exists":
        this.#world.existing.set(this.name, effect.proposal);
        return;
      case "ended":
        this.ended.push(`${effect.by}: ${effect.why}`);
        return;
      case "wake":
        return;
    }
  }
}

describe("forming a cluster", () => {
  test("succeeds when all expected nodes have accepted the same proposal", () => {
    const world = new World(1);
    const nodes = ["a", "b", "c"].map((name) => world.add(name));
    for (const node of nodes) node.see("a", "b", "c");
    for (let i = 0; i < 5; i++) {
      world.settle();
      world.pass(600);
    }
    assert.deepEqual([...world.existing.keys()].sort(), ["a", "b", "c"]);
    assert.equal(new Set([...world.existing.values()].map(({ clusterId }) => clusterId)).size, 1);
  });

  test("24. a single rejection ends a proposal, and frees the nodes that accepted it", () => {
    const world = new World(2);
    const [a, b, c, d] = [world.add("a"), world.add("b"), world.add("c"), world.add("d")];
    a.see("a", "b", "c");
    // b doesn't see a, so it believes that it has the lowest name.
    b.see("b", "c", "d");
    for (let i = 0; i < 40 && world.existing.size < 3; i++) {
      world.settle();
      world.pass(600);
      for (const node of [a, b, c, d]) node.see("a", "b", "c", "d");
    }
    assert.equal(new Set([...world.existing.values()].map(({ clusterId }) => clusterId)).size, 1);
    assert.ok([...a.ended, ...b.ended, ...c.ended, ...d.ended].length > 0);
  });

  test("C066. fails if a node already has a cluster, and reports its reason", () => {
    const world = new World(3);
    const [a, b] = [world.add("a"), world.add("b")];
    world.add("c", { ineligible: "it is a voter of cluster X" });
    a.see("a", "b", "c");
    b.see("a", "b", "c");
    for (let i = 0; i < 20; i++) {
      world.settle();
      world.pass(600);
    }
    assert.equal(world.existing.size, 0);
    assert.match(a.ended[0] ?? "", /^c\/disk\/0: it is a voter of cluster X$/);
  });

  test("succeeds although the proposer dies before it gets the answers", () => {
    const world = new World(4);
    const [a, b, c] = [world.add("a"), world.add("b"), world.add("c")];
    for (const node of [a, b, c]) node.see("a", "b", "c");
    // The proposals of a arrive, but the answers are lost.
    world.deliver();
    world.deliver();
    world.messages.length = 0;
    world.dead.add("a");
    for (let i = 0; i < 4; i++) {
      world.pass(600);
      world.settle();
    }
    assert.deepEqual([...world.existing.keys()].sort(), ["b", "c"]);
    world.dead.clear();
    a.restart();
    world.settle();
    assert.equal(world.existing.size, 3);
  });

  test("a node answers only when its decision is durable", () => {
    const world = new World(5);
    const [a, b] = [world.add("a", { expect: 2 }), world.add("b", { expect: 2 })];
    b.holdsSaves = true;
    a.see("a", "b");
    b.see("a", "b");
    world.settle();
    assert.equal(world.messages.length, 0);
    b.restart();
    assert.equal(b.state.accepted, undefined);
    world.pass(600);
    world.settle();
    b.save();
    world.settle();
    assert.equal(world.existing.size, 2);
  });

  test("a node that missed the answers learns the outcome from any member", () => {
    const world = new World(6);
    const [a, b, c] = [world.add("a"), world.add("b"), world.add("c")];
    for (const node of [a, b, c]) node.see("a", "b", "c");
    world.deliver();
    world.deliver();
    world.messages.length = 0;
    for (const name of ["a", "b"]) world.dead.add(name);
    const clusterId = c.state.accepted?.clusterId ?? "";
    c.take({ kind: "exists", clusterId: "another" });
    assert.equal(world.existing.size, 0);
    c.take({ kind: "exists", clusterId });
    assert.deepEqual([...world.existing.keys()], ["c"]);
    assert.deepEqual(c.waitsFor, []);
  });

  test("a node that joins another cluster rejects proposals from then on", () => {
    const world = new World(7);
    const [a, b, c] = [world.add("a"), world.add("b"), world.add("c")];
    c.take({ kind: "ineligible", why: "it joins cluster X" });
    for (const node of [a, b, c]) node.see("a", "b", "c");
    world.settle();
    assert.equal(world.existing.size, 0);
    assert.deepEqual(c.state.accepted, undefined);
    assert.deepEqual(a.ended, ["c/disk/0: it joins cluster X"]);
    assert.ok(b.state.accepted === undefined || b.waitsFor.length > 0);
  });

  test("a node stores a limited number of rejections", () => {
    const node = new Bootstrap(
      {
        self: "a/disk/0",
        expect: 3,
        ineligible: undefined,
        state: nothing,
        random: () => 0.5,
        newClusterId: () => "own",
      },
      0,
    );
    const from = "z/disk/0";
    const saves = Array.from({ length: 80 }, (_, at) => {
      const proposal = { clusterId: `${at}`, replicas: [from] };
      const effects = node.step({ kind: "message", message: { kind: "propose", from, proposal } }, at);
      const isSaved = effects.some(({ kind }) => kind === "save");
      const answers = isSaved ? node.step({ kind: "saved" }, at) : effects;
      assert.deepEqual(
        answers.flatMap((effect) => (effect.kind === "send" ? [effect.message.kind] : [])),
        ["refused"],
      );
      return isSaved;
    });
    assert.equal(saves.lastIndexOf(true), 63);
  });

  test("never puts a node into two clusters: random views, lost and repeated messages, restarts", {
    timeout: 60_000,
  }, () => {
    let formed = 0;
    for (let seed = 1; seed <= 500; seed++) {
      try {
        formed += randomRun(seed) ? 1 : 0;
      } catch (error) {
        throw new Error(`seed ${seed}`, { cause: error });
      }
    }
    assert.ok(formed > 450, `${formed} of 500 formed a cluster after all nodes saw each other`);
  });
});

function randomRun(seed: number): boolean {
  const world = new World(seed);
  const { random } = world;
  const names = ["a", "b", "c", "d", "e", "f"].slice(0, random.between(3, 6));
  const nodes = names.map((name) => world.add(name));
  for (let step = 0; step < 150; step++) {
    const node = random.pick([nodes[0] ?? world.add("z"), ...nodes.slice(1)]);
    const what = random.fraction();
    if (what < 0.15) node.see(...names.filter((name) => name === node.name || random.chance(0.7)));
    else if (what < 0.2) node.restart();
    else if (what < 0.3) world.pass(random.between(1, 2_000));
    else if (what < 0.35) world.messages.splice(random.between(0, world.messages.length), 1);
    else if (what < 0.4 && world.messages[0]) world.messages.push(world.messages[0]);
    else if (what < 0.45) node.holdsSaves = !node.holdsSaves;
    else if (what < 0.5) node.save();
    else if (world.messages.length > 0) world.deliver(random.between(0, world.messages.length - 1));
  }
  for (const node of nodes) {
    node.holdsSaves = false;
    node.save();
  }
  for (let i = 0; i < 60; i++) {
    for (const node of nodes) node.see(...names);
    world.settle();
    world.pass(600);
  }
  return world.existing.size >= 3;
}
