/** Dormant groups in simulated clusters. Nothing happens in these runs but what a test does. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { present } from "../../src/base/assert.ts";
import type { SimNode } from "../../src/sim/cluster/node.ts";
import { runCluster, type Stage } from "../../src/sim/cluster/run.ts";
import { runsOf } from "../support/long.ts";
import { Director } from "./steered-runs/director.ts";
import { quiet } from "./steered-runs/runs.ts";

const seeds = runsOf(3);
/** Long enough for an election and what follows it. Virtual time. */
const waitMaxMs = 4000;

const replicaOf = (node: SimNode) => node.process?.driver.group(1);
const isDormant = (node: SimNode) => replicaOf(node)?.isDormant === true;
const endOf = (node: SimNode) => replicaOf(node)?.last.end;
const commitOf = (node: SimNode) => replicaOf(node)?.storedCommit;

class Scene extends Director {
  readonly nodes: readonly SimNode[];
  readonly #stage: Stage;

  constructor(stage: Stage) {
    super(stage);
    this.nodes = stage.nodes;
    this.#stage = stage;
  }

  get elections(): number {
    return this.#stage.world.tally.get("started an election") ?? 0;
  }

  async expect(what: string, holds: () => boolean): Promise<void> {
    for (let ms = 0; ms < waitMaxMs && !holds(); ms += 10) await this.sleep(10);
    assert.ok(holds(), `expected: ${what}`);
  }

  /** Appends through one node, and waits until the group is dormant wherever it can be reached. */
  async write(through: SimNode, reached = this.nodes.filter(({ isUp }) => isUp)): Promise<void> {
    const before = endOf(through) ?? 0;
    await this.append([through], 1);
    assert.ok((endOf(through) ?? 0) > before, "the append succeeded");
    await this.expect("the group sleeps", () => reached.every(isDormant));
  }

  /** Leaves the replicas to themselves: a sweep would hide what they fail to do. */
  stopSweeps(): void {
    for (const node of this.nodes) node.process?.sweep?.stop();
  }

  async restart(nodes: readonly SimNode[]): Promise<void> {
    await Promise.all(nodes.map((node) => node.stop()));
    for (const node of nodes) node.start();
    await this.expect("the nodes start", () => nodes.every(({ process }) => process));
  }
}

type Play = (scene: Scene, a: SimNode, b: SimNode, c: SimNode) => Promise<void>;

/** Runs `play` on three voters and any observers, once the group has a record and is dormant. */
function scene(name: string, play: Play, { observers = 0 } = {}): void {
  test(name, { timeout: 120_000 }, async () => {
    for (let seed = 1; seed <= seeds; seed++) {
      const usual = quiet(seed, { nodes: 3 + observers, voters: 3, clients: 0, busyMs: 16_000, heartbeatMs: 50 });
      const raft = { ...usual.raft, quietMs: 1000, lingerMs: 0 };
      const dormancy = { forcedGapMs: Number.POSITIVE_INFINITY, sweepIntervalMs: 1000 };
      const direct = async (stage: Stage) => {
        const scene = new Scene(stage);
        const node = (at: number) => present(stage.nodes[at], "there are three nodes");
        await scene.expect("the group exists", () => stage.nodes.every(replicaOf));
        await scene.write(node(0));
        await play(scene, node(0), node(1), node(2));
        // The checks at the end of a run need sweeps.
        await scene.restart(stage.nodes);
      };
      const { failure } = await runCluster(seed, { plan: { ...usual, raft, dormancy }, direct });
      assert.equal(failure, undefined, `seed ${seed}: ${failure?.message}`);
    }
  });
}

scene("a group sleeps although a voter is down", async (scene, a, _, c) => {
  c.kill();
  await scene.write(a);
});

scene("followers commit what a dead leader may have acknowledged", async (scene, a, b, c) => {
  scene.stopSweeps();
  await scene.append([a], 1);
  // By then no replica remembers that a request needed a leader.
  await scene.sleep(700);
  const end = (endOf(a) ?? 0) + 1;
  const appended = scene.append([a], 1, 100);
  await scene.until(() => scene.core(b)?.log.end === end);
  scene.partition([a], [b, c]);
  a.kill();
  assert.ok((commitOf(b) ?? 0) < end);
  await scene.expect("b commits the batch", () => (commitOf(b) ?? 0) >= end);
  await appended;
  scene.heal([a], [b, c]);
});

scene("a replica that is behind gets a leader from one that has slept", async (scene, a, b, c) => {
  scene.stopSweeps();
  scene.partition([c], [a, b]);
  await scene.write(a);
  a.kill();
  scene.heal([c], [a, b]);
  replicaOf(c)?.requestLeader();
  await scene.expect("b leads, and c catches up", () => endOf(c) === endOf(b));
});

scene(
  "a dormant observer gets new batches",
  async (scene, a) => {
    const observer = present(scene.nodes[3], "there is an observer");
    scene.stopSweeps();
    await scene.write(a);
    assert.equal(commitOf(observer), endOf(a));
  },
  { observers: 1 },
);

scene("a node that was down catches up, although the others have restarted", async (scene, a, b, c) => {
  await c.stop();
  await scene.write(a);
  await scene.restart([a, b]);
  const end = endOf(a) ?? 0;
  c.start();
  await scene.expect("c catches up", () => (commitOf(c) ?? 0) >= end);
});

scene("a short outage wakes no group", async (scene, _a, _b, c) => {
  const { elections } = scene;
  await scene.restart([c]);
  await scene.expect("c has swept", () => c.process?.sweep?.hasSwept === true);
  await scene.sleep(2000);
  assert.ok(elections > 0);
  assert.equal(scene.elections, elections);
});

scene("batches that no replica knows to be committed are committed after a start", async (scene, a, b, c) => {
  await scene.append([a], 1);
  await scene.expect("all have the batch", () => [b, c].every((node) => endOf(node) === endOf(a)));
  const end = endOf(a) ?? 0;
  for (const node of scene.nodes) node.kill();
  for (const node of scene.nodes) node.start();
  await scene.until(() => c.process !== undefined);
  assert.ok((commitOf(c) ?? 0) < end, "the commit index was not stored");
  await scene.expect("all commit the batch", () => scene.nodes.every((node) => (commitOf(node) ?? 0) >= end));
});

scene(
  "after a start a replica is current without an election, once all voters have the same log",
  async (scene, a, b, c) => {
    const { elections } = scene;
    await a.stop();
    await scene.restart([b, c]);
    await scene.expect("c has swept", () => c.process?.sweep?.hasSwept === true);
    await scene.sleep(1000);
    assert.equal(replicaOf(c)?.committedEnd, undefined);
    a.start();
    await scene.expect("c is current", () => replicaOf(c)?.committedEnd === endOf(c));
    assert.equal(scene.elections, elections);
  },
);
