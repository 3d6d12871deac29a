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

test("starved nodes with 4,200 streams get their leaders back after a stall", { timeout: 120_000 }, async () => {
  const world = new World(1);
  const leaderless: number[] = [];
  using cleanup = new DisposableStack();
  await simulate(world, async () => {
    const { app, operator, scene } = await openStage(world, { shape, hasFewReplicas: false, provoked: [] }, options);
    const names = Array.from({ length: streams }, (_, at) => `s${at}`);
    await Promise.all(names.map((name) => app.client.services.streams.createStream({ name })));
    await operator.cure();
    const starvation = cleanup.use(new Starvation(scene.cluster, { cores: 0.12, scale: 4_200 / streams }));
    await world.sleep(1_000);
    starvation.stall("a", 2_000);
    for (const waitMs of [3_000, 67_000, 5_000, 5_000]) {
      await world.sleep(waitMs);
      leaderless.push(starvation.leaderless);
    }
  });
  assert.ifError(world.failure);
  const [atFirst = 0, ...later] = leaderless;
  assert.ok(atFirst > 0, "the stall deposes leaders");
  // A few streams may be in a leadership transfer.
  assert.ok(Math.max(...later) <= streams / 20, `${later.join(", ")} of ${streams} streams have no leader`);
});
