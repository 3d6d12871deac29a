/** The cost of a new stream's first record, with the real catalogue, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { founder } from "../../src/sim/catalogue/founding.ts";
import type { CatalogueNode, CatalogueWorld } from "../../src/sim/catalogue/node.ts";
import { runWorld, wait } from "../../src/sim/catalogue/world.ts";
import { metaGroup } from "../../src/stream/meta-log.ts";
import { payloadOf } from "../support/streams.ts";
import { leaderOf, processOf, until } from "./support/catalogue-world.ts";

/** Much longer than a simulated sync. */
const roundTripMs = 200;

for (const isDormant of [false, true]) {
  test(`a first record takes three round trips, three frames and no call${isDormant ? ", with dormancy" : ""}`, () =>
    run(async (world, leader) => {
      const { nodes, timeline, tally } = world;
      if (isDormant) await processOf(leader).streams.meta.append({ kind: "featureUsed", feature: "many_streams" });
      // Sessions stay open once they were needed.
      for (const leaders = new Set(); leaders.size < 3;) leaders.add((await firstRecord(world, leader)).writer);
      for (const leaders = new Set(); leaders.size < 3;) {
        await wait(world, 2000);
        const frames = nodes.map((node) => processOf(node).folder.metrics.frames);
        const beginMs = timeline.nowMs;
        tally.clear();
        const { writer, id } = await firstRecord(world, leader);
        leaders.add(writer);
        // A writer elsewhere adds the creation's way to the leader of `_meta`.
        const halves = Math.floor((2 * (timeline.nowMs - beginMs)) / roundTripMs) + (writer === leader ? 0 : 1);
        await wait(world, 0.75 * roundTripMs);
        assert.deepEqual(
          {
            roundTrips: halves / 2,
            calls: [...tally.keys()].filter((event) => event.startsWith("call: ")),
            messages: ["fetch", "following", "batches", "ack"].map((kind) => tally.get(`message: ${kind}`)),
            // `_meta`; batch 0 and the vote; the leader change and the record.
            frames: nodes.map((node, at) => processOf(node).folder.metrics.frames - (frames[at] ?? 0)),
            ends: nodes.map((node) => processOf(node).folder.log(id)?.commit.offset),
          },
          // Half of the batches and acknowledgements belong to `_meta`.
          { roundTrips: 3, calls: [], messages: [3, 3, 6, 6], frames: [3, 3, 3, 3], ends: [1, 1, 1, 1] },
        );
      }
    }));
}

test("a node saves its vote with a new stream's log, but not for a stream that was created while it was down", () =>
  run(async (world, leader) => {
    const node = present(
      world.nodes.find((other) => other !== leader),
      "there is a follower",
    );
    const create = async (name: string) =>
      (await processOf(leader).streams.create(name, { replicationFactor: 3 })).stream.id;
    const voteIn = async (id: number) => {
      await until(world, () => node.process?.folder.log(id) !== undefined);
      return processOf(node).folder.log(id)?.vote;
    };
    const seen = await create("seen");
    await until(world, () => node.process?.driver.core.group(seen) !== undefined);
    node.crash({ isPowerCut: true });
    const missed = await create("missed");
    node.start();
    const [kept, none] = [await voteIn(seen), await voteIn(missed)];
    assert.deepEqual([kept?.term, kept?.votedFor !== undefined, none], [1, true, { term: 0 }]);
  }));

test("the second leader of a new stream knows the producers of the first", () =>
  run(async (world, leader) => {
    const { id } = (await processOf(leader).streams.create("s", { replicationFactor: 3 })).stream;
    const producer = { id: new Uint8Array(16).fill(1), epoch: 0, sequence: 0 };
    for (let leaders = 0; leaders < 2; leaders++) {
      const node = await leaderOf(world, id);
      const stream = processOf(node).streams.get("s");
      await stream.append(payloadOf("x"), { producer });
      assert.equal(stream.highWatermark, 1);
      node.crash({ isPowerCut: false });
    }
  }));

test("a checkpoint in the frame of the first leader change lists term 1", () =>
  run(async (world, leader) => {
    const { id } = (await processOf(leader).streams.create("s", { replicationFactor: 3 })).stream;
    const { streams, logs, folder } = processOf(await leaderOf(world, id));
    const appended = streams.get("s").append(payloadOf("x"), {});
    folder.log(id)?.setSegmentLimits({ maxBytes: 1, maxAgeMicros: 1e12 });
    await appended;
    const { index, state } = await present(logs.replica(id), "the leader has a replica").lastCheckpoint();
    assert.deepEqual([index, state.termStarts.at(-1)], [2, { term: 1, index: 1 }]);
  }));

/** Three voters and an observer. */
async function run(play: (world: CatalogueWorld, leader: CatalogueNode) => Promise<void>): Promise<void> {
  const delayMs = roundTripMs / 2;
  const { failure } = await runWorld(
    1,
    { nodes: 4, script: [] },
    {
      network: () => ({ lost: 0, doubled: 0, late: 0, delayMinMs: delayMs, delayMaxMs: delayMs }),
      founder: (_, random) => founder(3, [], random.fork()),
      log: { unflushedMaxBytes: 1 << 20 },
      retentionIntervalMs: 600_000,
      async play(world) {
        for (const node of world.nodes.slice(0, 3)) node.start();
        await leaderOf(world, metaGroup);
        const observer = present(world.nodes[3], "there are four nodes");
        observer.isObserver = true;
        observer.start();
        await wait(world, 10_000);
        await play(world, await leaderOf(world, metaGroup));
      },
    },
  );
  if (failure) throw failure;
}

/** Creates a stream at the leader of `_meta`, and appends at the stream's leader. */
async function firstRecord(world: CatalogueWorld, leader: CatalogueNode) {
  const { streams } = processOf(leader);
  const { id, name } = (await streams.create(`s${streams.count}`, { replicationFactor: 3 })).stream;
  const writer = await leaderOf(world, id);
  await processOf(writer).streams.get(name).append(payloadOf("x"), {});
  return { writer, id };
}
