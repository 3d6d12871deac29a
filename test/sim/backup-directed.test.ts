/** Backups and lists of a cluster whose idle streams are dormant and packed, in virtual time. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { backupNames, partsFolder, streamsOf } from "../../src/archive/manifest.ts";
import { createBackup } from "../../src/backup/create-backup.ts";
import { Hold } from "../../src/backup/hold.ts";
import { LogSource } from "../../src/backup/log-source.ts";
import { prune } from "../../src/backup/prune.ts";
import { present } from "../../src/base/assert.ts";
import { text } from "../../src/client/index.ts";
import { noTally } from "../../src/sim/node/backup-check.ts";
import { openStage, type Stage } from "../../src/sim/node/run.ts";
import { simulate } from "../../src/sim/node/simulation.ts";
import { World } from "../../src/sim/node/world.ts";
import { variantsOf } from "../support/long.ts";

const thresholds = { fewStreamsMax: 2, formerStreamsMax: 2, residentMax: 2, pageMaxBytes: 1 };
const names = ["s0", "s1", "s2", "s3", "s4", "s5", "rolled"];
/** Lets replicas learn the last commit, fall asleep, or compare their logs. */
const settleMs = 15_000;

/** Starts with streams of three records each, all dormant. The last one has two segments. */
function directed(name: string, voters: number, steps: (stage: Stage) => Promise<void>, replicas = 0): void {
  test(name, { timeout: 120_000 }, async () => {
    const world = new World(1);
    const shape = { voters, observers: 0, spares: 0, isStandalone: voters === 1 };
    await simulate(world, async () => {
      const stage = await openStage(world, { shape, hasFewReplicas: false, provoked: [] }, { thresholds });
      const { app, scene, operator } = stage;
      for (const name of names) {
        const padding = name === "rolled" ? 600_000 : 0;
        const options = { paddingMin: padding, paddingMax: padding, segmentMaxBytes: 1 << 20 };
        app.feed(name, { count: 3, replicationFactor: replicas, ...options });
        await Promise.all(scene.loops);
      }
      await world.sleep(settleMs);
      const machines = scene.cluster.running;
      await Promise.all(machines.map((machine) => machine.switchOff()));
      for (const machine of machines) machine.switchOn();
      await operator.cure();
      await world.sleep(settleMs);
      await steps(stage);
      await stage.finish();
    });
    assert.ifError(world.failure);
  });
}

/** The sum of a metric's series on all running nodes. */
async function metric({ scene }: Stage, series: RegExp): Promise<number> {
  let sum = 0;
  for (const { server } of scene.cluster.running) {
    const { app } = present(server?.node, "the node runs");
    const page = (await server?.process.call(async () => (await app.request("/metrics")).text())) ?? "";
    for (const line of page.split("\n")) if (series.test(line)) sum += Number(line.split(" ").at(-1));
  }
  return sum;
}

const elections = (stage: Stage) => metric(stage, /^tailrace_elections_won_total/);

/** Makes a backup and keeps only that. Counts the elections meanwhile, and the reads of users' streams. */
async function backUp(stage: Stage) {
  const { app, scene } = stage;
  const store = scene.cluster.archive.clientOf(scene.world.app);
  const [before, beginMs, earlier] = [await elections(stage), scene.world.wallMs, await backupNames(store)];
  const read = new Set<string>();
  const { streams } = app.client.services;
  const readLog: typeof streams.readLog = (request, options) => {
    if (names.includes(request.name ?? "")) read.add(request.name ?? "");
    return streams.readLog(request, options);
  };
  const source = new LogSource({ ...app.client.services, streams: { ...streams, readLog } }, () => {});
  const context = { source, store, notify() {}, tally: noTally, replaced: new Set<string>() };
  const copied = await createBackup(context, undefined, (_, name) => new Hold(store, name, scene.quiet));
  const { manifest, streamIds } = copied;
  scene.ledger.backups.set(manifest.name, beginMs);
  await prune(store, { newest: manifest, streamIds, earlier, keep: 1 });
  const parts = await store.list(partsFolder);
  assert.deepEqual([parts.length, parts[0]?.key.includes(manifest.name)], [1, true]);
  const ends = Object.fromEntries(streamsOf(manifest).map(({ name, nextOffset }) => [name, nextOffset]));
  return { elections: (await elections(stage)) - before, read: [...read].sort(), ends };
}

async function append({ app }: Stage, name: string): Promise<number> {
  const tracked = present(app.ledger.streams.get(name), "the stream is tracked");
  const { value } = tracked.send();
  const { offset } = await app.client.stream(name, { codec: text }).append(value);
  tracked.saw(offset, value);
  return offset + 1;
}

for (const [what, voters, replicas] of variantsOf([
  ["nodes that each have some of the streams", 3, 2],
  ["a standalone node", 1, 0],
  ["a cluster", 3, 0],
] as const)) {
  directed(
    `a backup of ${what} needs no election, and the next one reads no unchanged small stream`,
    voters,
    async (stage) => {
      const { operator, scene } = stage;
      const first = await backUp(stage);
      assert.deepEqual([first.elections, first.read], [0, names.toSorted()]);
      const s1 = await append(stage, "s1");
      assert.deepEqual(await backUp(stage), { elections: 0, read: ["rolled", "s1"], ends: { ...first.ends, s1 } });
      // The ledger then checks that the restored streams have all records.
      for (const machine of scene.cluster.running) {
        await machine.switchOff();
        machine.insertDisk();
      }
      await operator.continueAlone();
    },
    replicas,
  );
}

directed("ListIdleLogs gives no stream its objects", 3, async (stage) => {
  const { streams } = stage.app.client.services;
  const streamIds = (await streams.listStreams({ prefix: "s" })).streams.map(({ id }) => id);
  await stage.scene.world.sleep(settleMs);
  const opened = () => metric(stage, /^tailrace_streams_opened_total/);
  const before = await opened();
  assert.ok((await metric(stage, /^tailrace_streams_resident/)) < 3 * streamIds.length, "some have none");
  const { logs } = await streams.listIdleLogs({ streamIds });
  assert.deepEqual([logs.length, await opened()], [streamIds.length, before]);
});

/** The fields of a brief description, for the streams `s0` and so on. */
async function listed({ app }: Stage, brief: boolean) {
  const { streams } = await app.client.services.streams.listStreams({ prefix: "s", brief });
  return streams.map(({ name, id, highWatermark, digest, keptUntil }) => ({
    name,
    id,
    highWatermark,
    digest,
    keptUntil,
  }));
}

for (const [what, voters, replicas, down] of [
  ["a standalone node", 1, 0],
  ["a cluster", 3, 0],
  ["a cluster with a voter down", 3, 0, "c"],
  ["nodes that each have some of the streams", 3, 2],
] as const) {
  directed(
    `a brief list of ${what} agrees with a full one, and neither opens nor wakes a stream`,
    voters,
    async (stage) => {
      const { app, scene } = stage;
      // The leader of a closed stream sleeps soon.
      await app.client.stream("s6").create({ idleTtlMs: 3_600_000 });
      await app.client.stream("s6").close();
      await scene.world.sleep(2 * settleMs);
      if (down) await scene.cluster.machineOf(down).switchOff();
      await scene.world.sleep(settleMs);
      const work = async () => [await metric(stage, /^tailrace_streams_opened_total/), await elections(stage)];
      const before = await work();
      const brief = await listed(stage, true);
      assert.deepEqual(await work(), before);
      // A full description through a node without a copy needs an election, which changes the digest.
      const comparable = (streams: typeof brief) =>
        streams.map((stream) => (replicas ? { ...stream, digest: 0 } : stream));
      assert.deepEqual(comparable(brief), comparable(await listed(stage, false)));
      assert.deepEqual([brief.length, brief.at(-1)?.keptUntil !== undefined], [7, true]);
      if (down) scene.cluster.machineOf(down).switchOn();
    },
    replicas,
  );
}

directed("a brief list doesn't spend its caller's time on a frozen voter", 3, async ({ scene }) => {
  const { cluster, world } = scene;
  const areBrief: boolean[] = [];
  for (const name of ["b", "c"]) {
    const { process } = present(cluster.machineOf(name).server, "the node runs");
    process.pause();
    const { streams } = await cluster.through(cluster.machineOf("a").url, ({ services }) =>
      services.streams.listStreams({ prefix: "s", brief: true }, { timeoutMs: 1_000 }),
    );
    process.resume();
    areBrief.push(streams.length === 6 && streams.every(({ settings }) => settings === undefined));
    await world.sleep(settleMs);
  }
  // One of the two may lead the catalogue, which makes the list stale.
  assert.ok(areBrief.includes(true));
});

directed("a brief list has idle and busy streams in one order, with all acknowledged records", 3, async (stage) => {
  await append(stage, "s1");
  await append(stage, "s4");
  const ends = (await listed(stage, true)).map(({ name, highWatermark }) => `${name} ${highWatermark}`);
  const promised = (name: string) => `${name} ${stage.app.ledger.streams.get(name)?.promisedEnd}`;
  assert.deepEqual(ends, names.slice(0, 6).map(promised));
});

directed("while a voter is down, a backup wakes each stream", 3, async (stage) => {
  await stage.scene.cluster.machineOf("c").switchOff();
  await stage.scene.world.sleep(settleMs);
  assert.ok((await backUp(stage)).elections >= names.length);
  stage.scene.cluster.machineOf("c").switchOn();
});

directed("ReadLog asks the leader unless the replica has the idle end", 3, async (stage) => {
  const { streams } = stage.app.client.services;
  const before = await elections(stage);
  await streams.readLog({ name: "s0", idleDigest: new Uint8Array(32).fill(1) });
  assert.equal((await elections(stage)) - before, 1);
});
