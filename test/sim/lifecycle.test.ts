/** Random runs of the lifecycle simulator, and directed runs of its cluster. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { founder } from "../../src/sim/catalogue/founding.ts";
import type { CatalogueNode, CatalogueProcess, CatalogueWorld } from "../../src/sim/catalogue/node.ts";
import { lifecycleSimulation } from "../../src/sim/catalogue/simulation.ts";
import { outcomeOf, progressMs, runWorld, wait } from "../../src/sim/catalogue/world.ts";
import { metaGroup } from "../../src/stream/meta-log.ts";
import { payloadOf } from "../support/streams.ts";
import { leaderOf, processOf } from "./support/catalogue-world.ts";
import { randomRuns } from "./support/random-runs.ts";

const timeout = 1_200_000;

describe("no record vanishes early, nothing follows a close, and no stream comes back", () => {
  randomRuns(lifecycleSimulation, { from: 1, seeds: 12, mustCover: lifecycleSimulation.expectedEvents, longFactor: 9 });
});

/** Three nodes without faults of their own. */
class Directed {
  readonly world: CatalogueWorld;

  constructor(world: CatalogueWorld) {
    this.world = world;
  }

  static async run(seed: number, play: (cluster: Directed) => Promise<void>): Promise<void> {
    const { failure } = await runWorld(
      seed,
      { nodes: 3, script: [] },
      {
        network: () => ({ lost: 0, doubled: 0, late: 0 }),
        founder: (count, random) => founder(count, [], random.fork(), 20_000),
        retentionIntervalMs: 1_000,
        async play(world) {
          const cluster = new Directed(world);
          for (const node of world.nodes) node.start();
          await cluster.until(() => world.nodes.every((node) => cluster.isCurrent(node)));
          await play(cluster);
        },
      },
    );
    if (failure) throw failure;
  }

  get leader(): CatalogueProcess {
    return this.world.nodes.find((node) => node.leads(metaGroup))?.process ?? assert.fail("_meta has no leader");
  }

  isCurrent({ process }: CatalogueNode): boolean {
    return process?.driver.core.group(metaGroup)?.commitIsCurrent === true;
  }

  async until(holds: () => boolean): Promise<void> {
    for (const endMs = this.world.timeline.nowMs + progressMs; !holds(); await wait(this.world, 10))
      assert.ok(this.world.timeline.nowMs < endMs, `it never happened: ${holds}`);
  }

  /** Creates a stream whose only replica is not on the leader of `_meta`, with one record. */
  async streamElsewhere(): Promise<{ id: number; name: string; holder: CatalogueNode }> {
    for (let count = 0; ; count++) {
      const { id, name } = (await this.leader.streams.create(`s${count}`, { replicationFactor: 1 })).stream;
      const holder = this.world.nodes.find((node) => this.leader.streams.catalogue.nodesOf(id).includes(node.id));
      if (holder === undefined || holder.leads(metaGroup)) continue;
      await wait(this.world, 200);
      assert.equal(await this.accepts(holder, id), true);
      return { id, name, holder };
    }
  }

  /** Appends changes of about 400 bytes to `_meta`. */
  async fillMeta(changes: number): Promise<void> {
    for (let count = 0; count < changes; count++) {
      const change = this.leader.streams.meta.append({
        kind: "defaultsSet",
        prefix: "a/",
        settings: { contentType: `a/${"b".repeat(250)}${count}` },
      });
      assert.equal(
        await outcomeOf(
          this.world,
          change.then(() => "set"),
        ),
        "set",
      );
    }
  }

  async accepts({ process }: CatalogueNode, id: number): Promise<boolean> {
    process?.driver.group(id)?.requestLeader();
    await wait(this.world, 200);
    const stream = process?.streams.byId(id);
    const outcome = stream?.log.replica && (await outcomeOf(this.world, stream.append(payloadOf("a"), {})));
    return outcome !== undefined && !(outcome instanceof Error);
  }

  isolate({ id }: CatalogueNode): void {
    for (const other of this.world.nodes.filter((node) => node.id !== id)) {
      this.world.network.cut(id, other.id);
      this.world.network.cut(other.id, id);
    }
  }
}

test("an open stream is not deleted while its leader is out of reach, and still accepts appends", () =>
  Directed.run(1, async (cluster) => {
    const { id, name, holder } = await cluster.streamElsewhere();
    cluster.isolate(holder);
    const deleted = await outcomeOf(cluster.world, cluster.leader.streams.delete(name, id));
    assert.deepEqual([deleted === id, await cluster.accepts(holder, id)], [false, true]);
  }));

test("a closed stream is deleted by one change of the catalogue, unless a recovery may have lost its close", () =>
  Directed.run(1, async (cluster) => {
    const { streams, folder } = cluster.leader;
    const changes: number[] = [];
    for (const recovery of ["none", "uncommitted", "committed"]) {
      const { stream } = await streams.create(recovery, { replicationFactor: 3 });
      const { id } = stream;
      const leader = await leaderOf(cluster.world, id);
      await processOf(leader).streams.get(recovery).append(payloadOf("a"), { close: "done" });
      await cluster.until(() => stream.closed);
      const before = folder.log(metaGroup)?.end.index ?? 0;
      const soleVoter = { replica: "", endIndex: 0, number: 1 };
      const placements = [{ id, nodes: stream.log.stored.nodes, ...(recovery !== "none" && { soleVoter }) }];
      const placed = streams.meta.append({ kind: "placed", placements });
      await (recovery === "committed" ? placed : wait(cluster.world, 0));
      await streams.delete(recovery, id);
      changes.push((folder.log(metaGroup)?.end.index ?? 0) - before - 1);
    }
    assert.deepEqual(changes, [1, 2, 2]);
  }));

test("the leader of a stream that is being deleted appends a batch only if the stream is open", async () => {
  for (const isOpen of [true, false]) {
    await Directed.run(1, async (cluster) => {
      const { id, name, holder } = await cluster.streamElsewhere();
      const stream = processOf(holder).streams.get(name);
      const replica = stream.log.replica ?? assert.fail("the holder has a replica");
      await stream.append(payloadOf("a"), isOpen ? {} : { close: "done" });
      const { index } = replica.commit;
      assert.deepEqual(
        { end: await replica.end(), batches: replica.commit.index - index, accepts: await cluster.accepts(holder, id) },
        { end: 2, batches: isOpen ? 1 : 0, accepts: false },
      );
    });
  }
});

test("a node that restarts with an outdated catalogue doesn't create a deleted stream again", async () => {
  let outdated = 0;
  for (let seed = 1; outdated === 0 && seed <= 20; seed++) {
    await Directed.run(seed, async (cluster) => {
      const { id, name, holder } = await cluster.streamElsewhere();
      // A node stores the commit index of a log when it flushes that log.
      await cluster.fillMeta(150);
      await cluster.leader.streams.delete(name, id);
      await cluster.until(() => holder.process?.folder.log(id) === undefined);
      holder.crash({ isPowerCut: false });
      cluster.isolate(holder);
      holder.start();
      await wait(cluster.world, 1_500);
      if (holder.process?.streams.byId(id)) outdated++;
      assert.equal(await cluster.accepts(holder, id), false);
    });
  }
  assert.ok(outdated > 0);
});

test("a new stream has a leader long before an election timeout", () =>
  Directed.run(1, async (cluster) => {
    const { nodes, timeline } = cluster.world;
    for (let count = 0; count < 20; count++) {
      const beginMs = timeline.nowMs;
      const { stream } = await cluster.leader.streams.create(`s${count}`, { replicationFactor: 3 });
      await cluster.until(() => nodes.some((node) => node.leads(stream.id)));
      assert.ok(timeline.nowMs - beginMs < 500, `stream ${count} waited ${timeline.nowMs - beginMs} ms`);
    }
  }));

test("a node with a made-up batch 0 stops no leader, and catches up once _meta is trimmed", () =>
  Directed.run(1, async (cluster) => {
    const { nodes } = cluster.world;
    const joining = nodes.find((node) => !node.leads(metaGroup)) ?? assert.fail("there is a follower");
    await cluster.leader.streams.create("first", { replicationFactor: 1 });
    joining.crash({ isPowerCut: false });
    [joining.mustRebuildMeta, joining.getsPlaceholder] = [true, true];
    joining.start();
    await wait(cluster.world, 5_000);
    const roles = nodes.map(({ process }) => process?.driver.core.group(metaGroup)?.role.kind);
    assert.ok(!roles.includes("stopped"), roles.join());
    await cluster.fillMeta(300);
    await cluster.until(() => cluster.leader.folder.log(metaGroup)?.base.index !== 0);
    await cluster.until(() => joining.process?.streams.count === 1 && joining.process.streams.defaults.size === 1);
  }));

/** Plays with a stream that has a writer timeout, in a cluster whose idle groups sleep. */
function withTimedStream(play: (scene: TimedScene) => Promise<void>, writerTimeoutS = 3): Promise<void> {
  return Directed.run(1, async (cluster) => {
    const { world } = cluster;
    await cluster.leader.streams.meta.append({ kind: "featureUsed", feature: "many_streams" });
    const { id } = (await cluster.leader.streams.create("s", { replicationFactor: 3, writerTimeoutS })).stream;
    await cluster.until(() => world.nodes.some((node) => node.leads(id)));
    const leader = world.nodes.find((node) => node.leads(id)) ?? assert.fail();
    const reasons = () =>
      world.nodes.flatMap(({ process }) => (process ? [process.streams.byId(id)?.closeReason] : []));
    const closesAfter = async (openMs: number, lateMs: number) => {
      await wait(world, openMs);
      assert.deepEqual(new Set(reasons()), new Set([undefined]));
      await wait(world, lateMs);
      assert.deepEqual(new Set(reasons()), new Set(["abandoned"]));
    };
    await play({ cluster, world, id, leader, closesAfter });
  });
}

interface TimedScene {
  readonly cluster: Directed;
  readonly world: CatalogueWorld;
  readonly id: number;
  readonly leader: CatalogueNode;
  closesAfter(openMs: number, lateMs: number): Promise<void>;
}

test("a stream that is never written stays awake until its writer timeout, then sleeps", { timeout }, () =>
  withTimedStream(async ({ cluster, world, id, closesAfter }) => {
    await closesAfter(59_000, 2_500);
    await cluster.until(() => world.nodes.every(({ process }) => process?.driver.group(id)?.isDormant));
  }, 60),
);

test("a new stream is abandoned without a grace period", { timeout }, () =>
  withTimedStream(({ closesAfter }) => closesAfter(2_900, 1_000)),
);

test("a new leader gives the writer time to find it, although nobody calls", { timeout }, () =>
  withTimedStream(async ({ world, leader, closesAfter }) => {
    await wait(world, 2_500);
    leader.crash({ isPowerCut: false });
    await closesAfter(10_000, 4_000);
  }),
);

test("an open stream is woken and abandoned after all nodes have restarted", { timeout }, () =>
  withTimedStream(async ({ world, closesAfter }) => {
    await wait(world, 2_500);
    for (const node of world.nodes) node.crash({ isPowerCut: true });
    for (const node of world.nodes) node.start();
    await closesAfter(10_000, 6_000);
  }),
);

test("time without a majority is not the writer's silence", { timeout }, () =>
  withTimedStream(async ({ cluster, world, id, leader, closesAfter }) => {
    await wait(world, 2_800);
    for (const node of world.nodes) cluster.isolate(node);
    await wait(world, 20_000);
    assert.equal(leader.process?.streams.byId(id)?.log.machine.closedAt, undefined);
    world.network.healAll();
    await closesAfter(10_000, 6_000);
  }),
);
