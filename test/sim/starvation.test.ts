/** Whole nodes that lack CPU, with thousands of idle streams. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { openStage } from "../../src/sim/node/run.ts";
import { simulate } from "../../src/sim/node/simulation.ts";
import { Starvation } from "../../src/sim/node/starvation.ts";
import { World } from "../../src/sim/node/world.ts";

const shape = { voters: 3, observers: 0, spares: 0, isStandalone: false };
const streams = 60;
const options = { retentionIntervalMs: 60_000, log: { journalFileBytes: 1 << 20 } };
const slow = { timeout: 120_000 };

/** Plays a story on three nodes, each with 0.12 cores and the equivalent of 4,200 streams. */
async function starve(story: (world: World, starvation: Starvation) => Promise<void>): Promise<void> {
  const world = new World(1);
  using cleanup = new DisposableStack();
  await simulate(world, async () => {
    const { app, operator, scene } = await openStage(world, { shape, hasFewReplicas: false, provoked: [] }, options);
    const names = Array.from({ length: streams }, (_, at) => `s${at}`);
    await Promise.all(names.map((name) => app.client.services.streams.createStream({ name })));
    await operator.cure();
    const starvation = cleanup.use(new Starvation(scene.cluster, { cores: 0.12, scale: 4_200 / streams }));
    await world.sleep(1_000);
    await story(world, starvation);
  });
  assert.ifError(world.failure);
}

function assertLed(leaderless: readonly number[]): void {
  // A few streams may be in a leadership transfer.
  assert.ok(Math.max(...leaderless) <= streams / 20, `${leaderless.join(", ")} of ${streams} streams have no leader`);
}

test("starved nodes with 4,200 streams get their leaders back after a stall", slow, async () => {
  const leaderless: number[] = [];
  await starve(async (world, starvation) => {
    starvation.stall("a", 2_000);
    for (const waitMs of [3_000, 67_000, 5_000, 5_000]) {
      await world.sleep(waitMs);
      leaderless.push(starvation.leaderless);
    }
  });
  const [atFirst = 0, ...later] = leaderless;
  assert.ok(atFirst > 0, "the stall deposes leaders");
  assertLed(later);
});

test("nodes that stall again and again, alone or in pairs, keep their leaders", slow, async () => {
  const leaderless: number[] = [];
  await starve(async (world, starvation) => {
    for (let round = 0; round < 8; round++) {
      for (const stalled of ["a", "b", "c", "ab", "bc"]) {
        for (const nodeId of stalled) starvation.stall(nodeId, 2_500);
        await world.sleep(5_000);
        leaderless.push(starvation.leaderless);
      }
    }
  });
  assertLed(leaderless.slice(-10));
});
