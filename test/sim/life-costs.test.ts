/** The syncs and messages of a stream's life (creation, append, close and deletion) on three whole nodes, in virtual time. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { text } from "../../src/client/index.ts";
import { logSettings } from "../../src/log/state/settings.ts";
import { appAddress } from "../../src/sim/node/cluster.ts";
import { openStage, type Stage } from "../../src/sim/node/run.ts";
import { simulate } from "../../src/sim/node/simulation.ts";
import { World } from "../../src/sim/node/world.ts";

interface Load {
  readonly lives: number;
  readonly everyMs: number;
  /** The streams that get a record every 50 ms meanwhile. */
  readonly busyStreams?: number;
}

const cases = [
  { name: "one after the other", load: { lives: 30, everyMs: 100 }, syncs: 15, messages: 33 },
  {
    name: "at 30 a second beside live streams",
    load: { lives: 60, everyMs: 33, busyStreams: 30 },
    syncs: 16,
    messages: 41,
  },
  { name: "at 500 a second", load: { lives: 100, everyMs: 2 }, syncs: 4, messages: 14 },
];

for (const { name, load, ...max } of cases) {
  test(`lives ${name} take at most ${max.syncs} syncs and ${max.messages} messages each`, {
    timeout: 120_000,
  }, async () => {
    const world = new World(1);
    let cost = { syncs: Number.NaN, messages: Number.NaN };
    await simulate(world, async () => {
      const shape = { voters: 3, observers: 0, spares: 0, isStandalone: false };
      cost = await costOfLife(
        await openStage(world, { shape, hasFewReplicas: false, provoked: [] }, { log: logSettings() }),
        load,
      );
    });
    assert.ifError(world.failure);
    assert.ok(cost.syncs <= max.syncs && cost.messages <= max.messages, JSON.stringify(cost));
  });
}

/** Counts the syncs and messages per stream, from its creation to its deletion, minus the cluster's background work. */
async function costOfLife({ app }: Stage, { lives, everyMs, busyStreams = 0 }: Load) {
  const { world, client, cluster } = app;
  let streams = 0;
  const create = async () => {
    const stream = client.stream(`s${streams++}`, { codec: text, idleTtlMs: 3_600_000 });
    await stream.create();
    return stream;
  };
  const live = async () => {
    const stream = await create();
    await stream.append("token");
    await stream.close();
    await stream.delete();
  };
  const totals = () => {
    const betweenNodes = [...cluster.network.writes].filter(([link]) => !link.includes(appAddress));
    return { syncs: world.tally.get("sync") ?? 0, messages: betweenNodes.reduce((sum, [, count]) => sum + count, 0) };
  };
  const measure = async (work: () => Promise<void>) => {
    const before = totals();
    const running = Array.from({ length: lives }, (_, at) => world.sleep(at * everyMs).then(work));
    await Promise.all([...running, world.sleep(lives * everyMs + 200)]);
    return { syncs: totals().syncs - before.syncs, messages: totals().messages - before.messages };
  };
  // The first lives record features, and open sessions.
  for (let count = 0; count < 6; count++) await live();
  const busy = await Promise.all(Array.from({ length: busyStreams }, create));
  const tick = () => {
    for (const stream of busy) stream.append("token").catch(world.fail);
    world.app.after(50, tick);
  };
  tick();
  await world.sleep(1_500);
  const [idle, loaded] = [await measure(async () => {}), await measure(live)];
  const each = (count: number) => Math.round(count / lives);
  return { syncs: each(loaded.syncs - idle.syncs), messages: each(loaded.messages - idle.messages) };
}
