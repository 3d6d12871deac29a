/** Whole nodes with more streams than a status names, or than a node wakes at once. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { concurrently } from "../../src/base/concurrently.ts";
import { findingsOf } from "../../src/cluster/diagnosis/findings.ts";
import { namesMax } from "../../src/cluster/diagnosis/overview.ts";
import type { Thresholds } from "../../src/model/thresholds.ts";
import { openStage, type Stage } from "../../src/sim/node/run.ts";
import { simulate } from "../../src/sim/node/simulation.ts";
import { World } from "../../src/sim/node/world.ts";

const shape = { voters: 3, observers: 0, spares: 0, isStandalone: false };
const streams = 1_500;

function directed(name: string, thresholds: Partial<Thresholds>, steps: (stage: Stage) => Promise<void>): void {
  test(name, { timeout: 600_000 }, async () => {
    const world = new World(1);
    const log = { journalFileBytes: 4 << 20 };
    const options = {
      thresholds,
      log,
      retentionIntervalMs: 600_000,
      limits: { streamsMax: 10_000, streamCreationsMaxPerS: 10_000 },
    };
    await simulate(world, async () => {
      const stage = await openStage(world, { shape, hasFewReplicas: false, provoked: [] }, options);
      const names = Array.from({ length: streams }, (_, at) => `s/${at}`);
      await concurrently(names, 100, (name) => stage.app.client.services.streams.createStream({ name }));
      await stage.operator.cure();
      await steps(stage);
      await stage.finish();
    });
    assert.ifError(world.failure);
  });
}

directed("after a restart of all nodes, the status counts all streams that have no leader", {}, async (stage) => {
  const { cluster, world } = stage.scene;
  for (const machine of cluster.running) {
    machine.disk.slowness = 20;
    machine.kill();
  }
  const counts: { leaderless: number; led: number }[] = [];
  while ((counts.at(-1)?.led ?? 0) < streams) {
    await world.sleep(50);
    const overview = await stage.operator.commands.status();
    const led = overview?.servers.reduce((sum, { leads }) => sum + Number(leads), 0) ?? 0;
    if (overview?.unreached.length === 0 && led > 0)
      counts.push({ leaderless: Number(overview.cluster.leaderless), led });
  }
  assert.ok((counts[0]?.led ?? 0) < streams - namesMax, "more streams lack a leader than a status names");
  // The nodes answer at slightly different times.
  const wrong = counts.filter(({ leaderless, led }) => Math.abs(leaderless + led - streams) > streams / 20);
  assert.deepEqual(wrong, []);
});

const dormant = { fewStreamsMax: 0 };

directed(
  "a new disk is filled despite a kill, and the status counts down without a false alarm",
  dormant,
  async (stage) => {
    const { app, operator, scene } = stage;
    const { cluster, world } = scene;
    // Its log is created last, so its leader misses the node for longest.
    app.feed("awake");
    await world.sleep(30_000);
    const machine = cluster.machineOf("c");
    const serves = async () => {
      while (machine.server?.node === undefined) await world.sleep(10);
    };
    await machine.switchOff();
    operator.wipe(machine);
    machine.disk.slowness = 300;
    machine.switchOn();
    await serves();
    await world.sleep(1_000);
    machine.kill();
    await serves();
    const shown: string[] = [];
    do {
      await world.sleep(1_000);
      const findings = findingsOf(present(await operator.commands.status(), "a node answers"), Date.now());
      shown.push(findings.map(({ what }) => what).join(". "));
    } while (shown.at(-1) !== "");
    const counts = shown.map((text) => Number(/in ([\d,]+) other/.exec(text)?.[1]?.replace(",", "") ?? 0));
    assert.equal(Math.max(...counts), streams);
    assert.doesNotMatch(shown.join("\n"), /does not follow/);
  },
);
