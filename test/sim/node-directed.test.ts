/** Faults that random runs of the whole node have found. Each test takes the steps that matter. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createClient } from "@connectrpc/connect";
import { keyOf } from "../../src/archive/pieces.ts";
import { createBackup } from "../../src/backup/create-backup.ts";
import { Hold } from "../../src/backup/hold.ts";
import { LogSource } from "../../src/backup/log-source.ts";
import { present } from "../../src/base/assert.ts";
import { text } from "../../src/client/index.ts";
import { type Finding, findingsOf } from "../../src/cluster/diagnosis/findings.ts";
import { assemble } from "../../src/cluster/diagnosis/overview.ts";
import { planOf, requestFor } from "../../src/cluster/diagnosis/recovery.ts";
import type { LossPlan } from "../../src/model/loss-plan.ts";
import type { NodeHost } from "../../src/node/host.ts";
import type { NodeOptions } from "../../src/node/options.ts";
import { changingFolder } from "../../src/offline/check/open-folder.ts";
import { repairOn } from "../../src/offline/repair.ts";
import { planLines } from "../../src/offline/repair-lines.ts";
import type { RepairPlan } from "../../src/offline/repair-plan.ts";
import { noTally } from "../../src/sim/node/backup-check.ts";
import { appAddress, archive, type Shape } from "../../src/sim/node/cluster.ts";
import { filesOf } from "../../src/sim/node/damage.ts";
import { between } from "../../src/sim/node/faults.ts";
import { copiesOn, repairPlanOf } from "../../src/sim/node/folders.ts";
import { incidents, swapDisks } from "../../src/sim/node/incidents.ts";
import { dataFolder, type Machine } from "../../src/sim/node/machine.ts";
import type { Operator } from "../../src/sim/node/operator.ts";
import { openStage, type Stage } from "../../src/sim/node/run.ts";
import { simulate } from "../../src/sim/node/simulation.ts";
import { SlowCpu } from "../../src/sim/node/slow-cpu.ts";
import namesWorkload from "../../src/sim/node/workloads/names.ts";
import { World } from "../../src/sim/node/world.ts";
import { ArchiveService } from "../../src/wire/gen/tailrace/v1/archive_pb.ts";
import { Consistency } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { longTest } from "../support/long.ts";

/** So large that each record goes to a segment. */
const large = { paddingMin: 20_000, paddingMax: 20_000 };

type Setup = Partial<Shape> & { options?: Partial<NodeOptions> };
const timeout = 300_000;

function directed(name: string, setup: Setup, steps: (stage: Stage) => Promise<void>): void {
  test(name, { timeout }, () => runDirected(setup, steps));
}

async function runDirected({ options, ...shape }: Setup, steps: (stage: Stage) => Promise<void>): Promise<void> {
  const world = new World(1);
  const whole = { voters: 1, observers: 0, spares: 0, isStandalone: false, ...shape };
  await simulate(world, async () => {
    const stage = await openStage(world, { shape: whole, hasFewReplicas: false, provoked: [] }, options);
    await steps(stage);
    await stage.finish();
  });
  assert.ifError(world.failure);
}

/** Stops a node, and flips a bit at a share of a stream's first segment. */
async function corrupt({ operator, scene }: Stage, machine: Machine, name: string, share: number): Promise<void> {
  await machine.switchOff();
  const { id } = present((await copiesOn(machine)).get(name), "the node has the stream");
  const { node, content } = present(filesOf(machine, id)[0], "the stream has a segment");
  const at = Math.floor(share * content.length) + 20;
  node.corrupt(at, Uint8Array.of((content[at] ?? 0) ^ 1));
  operator.damaged.add(machine);
  scene.ledger.hasDamage = true;
  scene.salvage.forget();
}

async function findingsNow({ commands }: Operator): Promise<readonly Finding[]> {
  return findingsOf(present(await commands.status(), "a node answers"), Date.now());
}

/** The machine that leads the stream "s". */
async function leaderOf({ app, scene }: Stage): Promise<Machine> {
  const { stream } = await app.client.services.streams.getStream({ name: "s" });
  return scene.cluster.machineOf(stream?.replicas?.leader ?? "");
}

async function backUp({ app, scene }: Stage, source = new LogSource(app.client.services, () => {})) {
  const store = scene.cluster.archive.clientOf(scene.world.app);
  const context = { source, store, notify() {}, tally: noTally, replaced: new Set<string>() };
  const { manifest } = await createBackup(context, undefined, (_, name) => new Hold(store, name, scene.quiet));
  scene.ledger.backups.set(manifest.name, 0);
  return manifest;
}

async function restore({ operator }: Stage, machine: Machine): Promise<void> {
  await machine.switchOff();
  machine.insertDisk();
  await operator.continueAlone();
  await operator.cure();
}

for (const [what, share] of [
  ["emptied", 0],
  ["shortened", 0.5],
] as const) {
  directed(`an only voter's ${what} stream goes on, and its observer follows`, { observers: 1 }, async (stage) => {
    const { app, operator, scene } = stage;
    app.feed("s", { count: 10, ...large });
    await Promise.all(scene.loops);
    const voter = scene.cluster.machineOf("a");
    await corrupt(stage, voter, "s", share);
    await operator.commands.repair(voter);
    voter.switchOn();
  });
}

/** Fills a stream with several segments, and switches all nodes off. */
async function fillSegments({ app, scene }: Stage): Promise<{ id: number; machines: [Machine, ...Machine[]] }> {
  app.feed("s", { count: 8, paddingMin: 400_000, paddingMax: 400_000, segmentMaxBytes: 1 << 20 });
  await Promise.all(scene.loops);
  const machines = scene.cluster.running as [Machine, ...Machine[]];
  await Promise.all(machines.map((machine) => machine.switchOff()));
  return { id: present((await copiesOn(machines[0])).get("s"), "the node has the stream").id, machines };
}

/** Removes the same segment from all nodes. */
function removeSegment({ operator, scene }: Stage, machines: readonly Machine[], id: number, at: number): void {
  for (const machine of machines) {
    machine.disk.remove(present(filesOf(machine, id)[at], "the stream has several segments").path);
    operator.damaged.add(machine);
  }
  scene.ledger.hasDamage = true;
  scene.salvage.forget();
}

async function assertKeepsCorruptLog(machine: Machine): Promise<void> {
  await machine.switchOff();
  assert.equal((await copiesOn(machine)).get("s")?.isIntact, false);
  machine.switchOn();
}

directed("a corrupt log is kept while the other voters have not read theirs", { voters: 3 }, async (stage) => {
  const { world } = stage.scene;
  const { id, machines } = await fillSegments(stage);
  removeSegment(stage, machines, id, 1);
  const [first, ...others] = machines;
  for (const { disk } of others) disk.slowness = 1_000;
  for (const machine of machines) machine.switchOn();
  await world.sleep(20_000);
  for (const { disk } of others) disk.slowness = 1;
  await assertKeepsCorruptLog(first);
});

directed(
  "a corrupt log is kept if the dormant copies have the same damage",
  // An open file would stay readable after its removal.
  { voters: 3, options: { scrubBytesPerS: 0, log: { segmentHandles: 0 }, thresholds: { fewStreamsMax: 0 } } },
  async (stage) => {
    const { world } = stage.scene;
    const { id, machines } = await fillSegments(stage);
    for (const machine of machines) machine.switchOn();
    await world.sleep(10_000);
    const [first] = machines;
    await first.switchOff();
    // A start notices that the first segment is missing.
    removeSegment(stage, machines, id, 0);
    first.switchOn();
    await world.sleep(15_000);
    await assertKeepsCorruptLog(first);
  },
);

directed("a backup doesn't combine a cursor from before a repair with records from after it", {}, async (stage) => {
  const { app, operator, scene } = stage;
  const machine = scene.cluster.machineOf("a");
  const stream = app.client.stream("s", { codec: text });
  const fill = async () => {
    for (let count = 0; count < 10; count++) await stream.append(".".repeat(20_000));
  };
  await fill();
  await stream.cursor("reader").commit(10);
  let repaired: Promise<void> | undefined;
  class Interrupted extends LogSource {
    override async rangeOf(name: string, id?: number) {
      if (name === "s") repaired ??= repair();
      await repaired;
      return await super.rangeOf(name, id);
    }
  }
  const repair = async () => {
    await corrupt(stage, machine, "s", 0.55);
    await operator.commands.repair(machine);
    machine.switchOn();
    await fill();
  };
  await backUp(stage, new Interrupted(app.client.services, () => {}));
  await restore(stage, machine);
  const cursor = await app.client.services.consumers.getCursor({ stream: "s", cursor: "reader" });
  assert.deepEqual([cursor.cursor?.offset, (await stream.describe())?.nextOffset], [5n, 15]);
});

for (const command of ["restore", "repair", "recovery"]) {
  const shape = { voters: command === "recovery" ? 3 : 1 };
  directed(`a ${command} that shortens _consumers repeats the rewind of an earlier loss`, shape, async (stage) => {
    const { app, operator, scene } = stage;
    const machine = scene.cluster.machineOf("a");
    const stream = app.client.stream("s", { codec: text });
    const fill = async () => {
      for (let count = 0; count < 10; count++) await stream.append(".".repeat(20_000));
    };
    const shorten = async (name: string, share: number) => {
      const machines = scene.cluster.running;
      await scene.world.sleep(1_000);
      await Promise.all(machines.map((one) => corrupt(stage, one, name, share)));
      for (const one of machines) await operator.commands.repair(one);
      for (const one of machines) one.switchOn();
      await operator.cure();
    };
    await fill();
    await stream.cursor("reader").commit(10);
    for (let count = 0; count < 20; count++) await stream.cursor(`other-${count}`).commit(1);
    await shorten("s", 0.55);
    await fill();
    if (command === "restore") {
      const { logs } = await backUp(stage);
      const piece = present(logs.find(({ name }) => name === "_consumers")?.pieces[0], "the backup has the stream");
      const { bytes } = present(scene.cluster.archive.objects.get(keyOf(piece)), "the store has the piece");
      bytes.fill(0, Math.floor(0.5 * bytes.length));
      await restore(stage, machine);
    } else await shorten("_consumers", 0.5);
    const offset = async () =>
      (await app.client.services.consumers.getCursor({ stream: "s", cursor: "reader" })).cursor?.offset;
    assert.equal(await offset(), 5n);
    await stream.cursor("reader").commit(12);
    await Promise.all(scene.cluster.running.map((one) => one.stop()));
    await operator.cure();
    assert.equal(await offset(), 12n);
  });
}

directed(
  "a node forgets an upload that fails after the stream has got another leader",
  { voters: 3, options: { archive } },
  async ({ app, operator, scene }) => {
    const { cluster, world } = scene;
    app.feed("s", { count: 10, localRetentionAgeMs: 1_000, ...large });
    let isHanging = false;
    cluster.archive.steer = ({ method, key }) => {
      if (isHanging || method !== "PUT" || !/^archive\/\d+\//.test(key)) return undefined;
      isHanging = true;
      return "hangs";
    };
    while (!isHanging) await world.sleep(100);
    const { stream } = await app.client.services.streams.getStream({ name: "s" });
    const to = stream?.replicas?.leader === "a" ? "b" : "a";
    await app.client.services.cluster.transferLeadership({ what: { case: "stream", value: "s" }, to });
    await operator.cure();
    await world.sleep(31_000);
    assert.deepEqual(await findingsNow(operator), []);
  },
);

directed(
  "after an outage of the bucket, archive status ends the report of failed reads",
  { options: { archive } },
  async ({ app, operator, scene }) => {
    const { cluster, world } = scene;
    app.feed("s", { count: 10, localRetentionAgeMs: 1_000, ...large });
    await Promise.all(scene.loops);
    await world.sleep(20_000);
    cluster.archive.steer = () => "fails";
    await assert.rejects(
      cluster.through(cluster.machineOf("a").url, ({ services }) => services.log.read({ stream: "s" })),
    );
    cluster.archive.steer = () => undefined;
    assert.match(JSON.stringify(await findingsNow(operator)), /reads from the archive fail/);
    await createClient(ArchiveService, cluster.transportTo(cluster.machineOf("a").url)).getArchiveStatus({});
    assert.doesNotMatch(JSON.stringify(await findingsNow(operator)), /reads from the archive fail/);
  },
);

/** Creates "s" with one copy, and starts its node on a new disk. The disk is slow, so the node serves before it has the log. */
async function loseOnlyCopy(stage: Stage): Promise<Machine> {
  const { app, operator, scene } = stage;
  app.feed("s", { count: 1, replicationFactor: 1 });
  await scene.world.sleep(6_000);
  const machine = await leaderOf(stage);
  await machine.switchOff();
  operator.wipe(machine);
  machine.disk.slowness = 60;
  machine.switchOn();
  return machine;
}

directed("the status is never clean while a stream's only copy is lost", { voters: 3 }, async (stage) => {
  const { operator, scene } = stage;
  const { world } = scene;
  const machine = await loseOnlyCopy(stage);
  for (const endMs = world.nowMs + 5_000; world.nowMs < endMs; await world.sleep(20)) {
    const overview = await operator.commands.status();
    if (overview) assert.notDeepEqual(findingsOf(overview, Date.now()), []);
  }
  machine.disk.slowness = 1;
});

for (const [kind, fewStreamsMax] of [
  ["few", 1_000],
  ["many", 0],
] as const) {
  const options = { thresholds: { logsAtOnceMax: 1, fewStreamsMax } };
  const name = `a new disk among ${kind} streams names its lost only copy before it has created the log`;
  directed(name, { voters: 3, options }, async (stage) => {
    const { app, scene } = stage;
    const { world } = scene;
    // The node creates their logs first.
    for (let at = 0; at < 20; at++) await app.client.services.streams.createStream({ name: `earlier/${at}` });
    const machine = await loseOnlyCopy(stage);
    let checks = 0;
    for (const endMs = world.nowMs + 10_000; world.nowMs < endMs; await world.sleep(50)) {
      if (!machine.server?.node) continue;
      // The streams that the node has yet to fetch must not take its place in the list.
      const { cluster } = await scene.cluster.through(machine.url, ({ services }) =>
        services.cluster.getServers({ namesMax: 1 }),
      );
      if (cluster?.streamsUnknown !== false) continue;
      const lost = cluster.leaderlessStreams.find(({ name }) => name === "s");
      assert.deepEqual(lost?.replacedVoters, [machine.nodeId]);
      checks += 1;
    }
    assert.ok(checks > 10, `the node knew its streams in ${checks} responses`);
    machine.disk.slowness = 1;
  });
}

directed(
  "the status reports no new stream whose only node has yet to create the log",
  {
    voters: 3,
    options: { thresholds: { logsAtOnceMax: 1 } },
  },
  async ({ app, operator, scene }) => {
    const { cluster, world } = scene;
    for (const { disk } of cluster.running) disk.slowness = 20;
    const created = Array.from({ length: 21 }, (_, at) =>
      app.client.services.streams.createStream({ name: `s${at}`, settings: { replicationFactor: 1n } }),
    );
    for (const endMs = world.nowMs + 3_000; world.nowMs < endMs; await world.sleep(50)) {
      assert.deepEqual((await operator.commands.status())?.cluster.leaderlessStreams, []);
    }
    await Promise.all(created);
    for (const { disk } of cluster.running) disk.slowness = 1;
  },
);

directed("a node whose disk fails while it waits for a leader exits", { voters: 3 }, async ({ operator, scene }) => {
  const { cluster, world } = scene;
  const machine = cluster.machineOf("c");
  await machine.switchOff();
  operator.wipe(machine);
  machine.switchOn();
  const { server, disk } = machine;
  // Joining takes less, and finding the leader takes more.
  await world.sleep(200);
  assert.equal(server?.node, undefined);
  disk.faults = { ...disk.faults, syncFails: 1 };
  await world.sleep(5_000);
  assert.notEqual(machine.server, server);
  disk.faults = { ...disk.faults, syncFails: 0 };
});

directed("a change of the cluster says that the leader's disk is full", { voters: 3 }, async (stage) => {
  const { app, operator, scene } = stage;
  const { cluster, streams } = app.client.services;
  await streams.createStream({ name: "s" });
  const { leader } = (await operator.cure()).cluster;
  const { stream } = await streams.getStream({ name: "s" });
  const to = stream?.replicas?.leader === "a" ? "b" : "a";
  const { disk } = scene.cluster.machineOf(leader);
  disk.foreignBytes = disk.space.freeBytes;
  await scene.world.sleep(1_100);
  await assert.rejects(cluster.transferLeadership({ what: { case: "stream", value: "s" }, to }), /free space/);
  disk.foreignBytes = 0;
});

directed(
  "the status is never clean while the only copy of a formerly standalone stream is lost",
  {
    isStandalone: true,
    spares: 2,
  },
  async (stage) => {
    const { app, operator, scene } = stage;
    const { cluster, world } = scene;
    app.feed("s", { count: 1, replicationFactor: 1 });
    await Promise.all(scene.loops);
    while (cluster.voters < 3) await incidents.grow({ ...scene, operator, random: app.random }, "voter");
    await world.sleep(6_000);
    const machine = cluster.machineOf("a");
    await machine.switchOff();
    operator.wipe(machine);
    machine.switchOn();
    await world.sleep(5_000);
    const findings = await findingsNow(operator);
    assert.match(findings.map(({ what }) => what).join(), /has no leader and can't be appended to: s\b/);
  },
);

directed(
  "the status leads to a repair if a stream's only copy is corrupt, and has to move",
  {
    voters: 3,
  },
  async (stage) => {
    const { app, operator, scene } = stage;
    app.feed("s", { count: 10, replicationFactor: 1, ...large });
    await Promise.all(scene.loops);
    // The stream's first voter is now on a disk that no longer exists.
    await operator.continueAlone();
    while (scene.cluster.voters < 3) await operator.cure();
    const machine = await leaderOf(stage);
    // A log whose first batch is corrupt can't be loaded.
    await corrupt(stage, machine, "s", 0);
    machine.switchOn();
    await scene.world.sleep(5_000);
    await app.client.services.cluster.removeVoter({ nodeId: machine.nodeId });
    await operator.cure();
  },
);

directed(
  "a founder that has continued alone copies a corrupt catalogue from its new cluster",
  {
    voters: 3,
  },
  async (stage) => {
    const { operator, scene } = stage;
    await operator.continueAlone();
    while (scene.cluster.voters < 3) await operator.cure();
    const machine = scene.cluster.machineOf("a");
    // Only the first batch has the cluster's id.
    await corrupt(stage, machine, "_meta", 0);
    machine.switchOn();
  },
);

directed(
  "a node without a vote follows the only voter after they have swapped addresses",
  {
    observers: 2,
  },
  async (stage) => {
    const { app, scene } = stage;
    const { cluster, world } = scene;
    app.feed("s");
    const [voter, observer] = [cluster.machineOf("a"), cluster.machineOf("c")];
    await swapDisks(world, voter, observer);
    // The third node tells the observer the voter's old address, which is now its own.
    voter.switchOn();
    await world.sleep(3_000);
    observer.switchOn();
  },
);

directed(
  "the status leads to a repair if the only voter is corrupt, and a former one is shorter",
  {
    voters: 2,
  },
  async (stage) => {
    const { app, operator, scene } = stage;
    const { cluster, world } = scene;
    app.feed("s", { count: 10, replicationFactor: 1, ...large });
    await Promise.all(scene.loops);
    await operator.continueAlone();
    while (cluster.voters < 2) await operator.cure();
    const former = await leaderOf(stage);
    const holder = cluster.machineOf(former.nodeId === "a" ? "b" : "a");
    await app.client.services.cluster.removeVoter({ nodeId: former.nodeId });
    // The stream moves, and the former voter keeps its copy for a little longer.
    await world.sleep(3_000);
    await former.switchOff();
    await Promise.all([corrupt(stage, former, "s", 0.5), corrupt(stage, holder, "s", 0)]);
    await operator.commands.repair(former);
    for (const machine of [former, holder]) machine.switchOn();
    await operator.cure();
    // The repair of a cluster's only voter asks no removed node. The former voter's records are only in its quarantine.
    scene.ledger.announce("s", 0);
  },
);

directed(
  "an observer learns where a stream begins, although a repair has lost the trim",
  {
    observers: 1,
    options: { archive },
  },
  async (stage) => {
    const { app, operator, scene } = stage;
    const [voter, observer] = [scene.cluster.machineOf("a"), scene.cluster.machineOf("b")];
    const stream = app.feed("s", { count: 15, paddingMin: 100_000, paddingMax: 100_000, segmentMaxBytes: 1 << 20 });
    await Promise.all(scene.loops);
    stream.trim.requested = 13;
    await app.client.stream("s").trim(13);
    await scene.world.sleep(3_000);
    await observer.switchOff();
    operator.wipe(observer);
    await corrupt(stage, voter, "s", 0.7);
    await operator.commands.repair(voter);
    for (const machine of [voter, observer]) machine.switchOn();
  },
);

directed(
  "a repair, even a killed one, keeps a stream usable if the lost journal had made it this folder's",
  {
    voters: 3,
  },
  async ({ app, operator, scene }) => {
    const { cluster } = scene;
    app.feed("s", { count: 3, ...large });
    await Promise.all(scene.loops);
    await Promise.all(cluster.running.map((machine) => machine.switchOff()));
    const machine = cluster.machineOf("a");
    for (const other of cluster.members) if (other !== machine) cluster.members.delete(other);
    await operator.commands.repair(machine, { alone: true });
    for (const { path } of filesOf(machine, "journal")) {
      const { folder, name } = machine.disk.above(path);
      folder.lose(name);
    }
    cluster.isStandalone = true;
    cluster.voters = 1;
    await operator.commands.repair(machine);
    machine.switchOn();
  },
);

directed(
  "the status forgets a copied folder when its original has moved to that address",
  {
    voters: 3,
    spares: 1,
  },
  async ({ scene: { cluster, world } }) => {
    const [original, other] = [cluster.machineOf("a"), cluster.machineOf("d")];
    other.insertDisk(original.disk.image());
    other.nodeId = "a";
    other.switchOn();
    await world.sleep(3_000);
    await swapDisks(world, original, other);
    cluster.members.delete(original);
    cluster.members.add(other);
    other.switchOn();
  },
);

directed("a recovery loses no more than its plan has listed", { voters: 3 }, async (stage) => {
  const { app, operator, scene } = stage;
  const { cluster, world } = scene;
  const { commands } = operator;
  const shorten = async (share: number) => {
    for (const machine of cluster.running) {
      await corrupt(stage, machine, "s", share);
      await commands.repair(machine);
    }
    for (const machine of cluster.members) machine.switchOn();
    await world.sleep(8_000);
  };
  app.feed("s", { count: 10, ...large });
  await Promise.all(scene.loops);
  await shorten(0.8);
  const plan = await planFor(stage, []);
  await shorten(0.5);
  await assert.rejects(app.client.services.cluster.recoverStreams(requestFor(plan)), /the plan doesn't list/);
});

async function planFor({ operator }: Stage, named: string[]): Promise<LossPlan> {
  return present(
    planOf(present(await operator.commands.preview(named), "the preview succeeds"), named),
    "all are named",
  );
}

/** Gives up a node whose host has lost its power. Its disk stays as it is. */
async function giveUp(stage: Stage, machine: Machine): Promise<void> {
  const { operator, scene } = stage;
  machine.isOn = false;
  machine.cutPower();
  operator.lost.add(machine.nodeId);
  await scene.world.sleep(15_000);
  assert.ok(await operator.commands.recover(await planFor(stage, [machine.nodeId])));
}

directed(
  "a recovery asks once for an observer that gossip has forgotten",
  { voters: 3, observers: 1 },
  async (stage) => {
    const { operator, scene } = stage;
    const observer = scene.cluster.machineOf("d");
    await operator.cure();
    await scene.world.sleep(1_000);
    await observer.switchOff();
    const voters = scene.cluster.running;
    await Promise.all(voters.map((machine) => machine.switchOff()));
    for (const machine of voters) machine.switchOn();
    const { servers } = await operator.cure();
    const down = async () => (await operator.commands.preview([]))?.downNodeIds;
    assert.deepEqual([servers.map(({ id }) => id).sort(), await down()], [["a", "b", "c"], ["d"]]);
    await giveUp(stage, observer);
    assert.deepEqual(await down(), []);
    operator.wipe(observer);
    observer.switchOn();
  },
);

directed(
  "a repaired only copy waits for an observer that gossip has forgotten, and gets its records",
  { voters: 3, observers: 1 },
  async (stage) => {
    const { app, operator, scene } = stage;
    const { cluster, world } = scene;
    const describe = async () => (await app.client.services.streams.getStream({ name: "s" })).stream;
    app.feed("s", { count: 10, replicationFactor: 1, ...large });
    await Promise.all(scene.loops);
    await operator.cure();
    await world.sleep(1_000);
    const { replicas, highWatermark } = present(await describe(), "the stream exists");
    const [holder, observer] = [cluster.machineOf(replicas?.leader ?? ""), cluster.machineOf("d")];
    await observer.switchOff();
    const voters = cluster.running;
    await Promise.all(voters.map((machine) => machine.switchOff()));
    await corrupt(stage, holder, "s", 0.55);
    await operator.commands.repair(holder);
    for (const machine of voters) machine.switchOn();
    await world.sleep(20_000);
    const findings = await findingsNow(operator);
    assert.match(JSON.stringify(findings), /Start d, which may have the lost records/);
    observer.switchOn();
    await world.sleep(20_000);
    assert.equal((await describe())?.highWatermark, highWatermark);
  },
);

directed("the only voter's advice leads past an observer whose host is gone", { observers: 1 }, async (stage) => {
  const { app, operator, scene } = stage;
  const [voter, observer] = [scene.cluster.machineOf("a"), scene.cluster.machineOf("b")];
  app.feed("s", { count: 3, ...large });
  await Promise.all(scene.loops);
  await operator.cure();
  await observer.switchOff();
  operator.wipe(observer);
  operator.gone.add(observer);
  await corrupt(stage, voter, "_meta", 0);
  await operator.commands.repair(voter);
  voter.switchOn();
  await scene.world.sleep(10_000);
  assert.match(voter.advice, /--without b --accept-loss/);
  await operator.cure();
  assert.equal((await app.client.services.streams.getStream({ name: "s" })).stream?.highWatermark, 3n);
});

directed(
  "a lost majority is recovered from the folder of an observer, which the status and the plan name",
  { voters: 3, observers: 1 },
  async (stage) => {
    const { app, operator, scene } = stage;
    const { cluster, world } = scene;
    for (const name of ["s", "t", "u"]) app.feed(name, { count: 3, replicationFactor: 1 });
    await Promise.all(scene.loops);
    await operator.cure();
    await world.sleep(1_000);
    const endOf = async (name: string) => (await app.client.services.streams.getStream({ name })).stream?.highWatermark;
    const ends = new Map<string, unknown>();
    for (const name of ["s", "t", "u"]) ends.set(name, await endOf(name));
    const [survivor, observer] = [cluster.machineOf("c"), cluster.machineOf("d")];
    await Promise.all(["a", "b"].map((id) => cluster.machineOf(id).switchOff()));
    await world.sleep(10_000);
    const named = /the folder of d may have more records/;
    const said = async () => JSON.stringify(await findingsNow(operator));
    assert.match(await said(), named);
    await Promise.all([survivor.switchOff(), observer.switchOff()]);
    survivor.switchOn();
    await world.sleep(20_000);
    assert.match(await said(), /the folder of an observer, if there is one, may have more records/);
    await survivor.switchOff();
    const linesOn = async (machine: Machine) =>
      planLines((await repairPlanOf(machine, { alone: true })) as RepairPlan).join("\n");
    assert.match(await linesOn(survivor), named);
    assert.doesNotMatch(await linesOn(observer), named);

    await operator.commands.repair(observer, { alone: true });
    for (const id of ["a", "b", "c"]) operator.wipe(cluster.machineOf(id));
    for (const machine of cluster.members) machine.switchOn();
    await world.sleep(20_000);
    assert.equal((await operator.commands.status())?.cluster.voters.length, 3);
    for (const name of ["s", "t", "u"]) assert.deepEqual(await endOf(name), ends.get(name));
  },
);

directed("a node of a replaced cluster says to empty its own folder", { voters: 3 }, async ({ operator, scene }) => {
  const { cluster, world } = scene;
  const [repaired, old] = [cluster.machineOf("a"), cluster.machineOf("b")];
  await Promise.all(cluster.running.map((machine) => machine.switchOff()));
  await operator.commands.repair(repaired, { alone: true });
  for (const machine of cluster.members) machine.switchOn();
  await world.sleep(20_000);
  await cluster.machineOf("c").switchOff();
  await world.sleep(20_000);
  const response = await cluster.through(old.url, ({ services }) => services.cluster.getServers({ namesMax: 10 }));
  const [first, ...others] = findingsOf(assemble([response], []), Date.now());
  assert.match(
    first?.todo ?? "",
    /^A newer cluster runs on a, .* don't repair again: stop the nodes of this old cluster/,
  );
  assert.match(JSON.stringify(others), /has replaced this one: stop this node/);
  cluster.machineOf("c").switchOn();
});

directed("an excluded folder stays out, even with an unreadable catalogue", { observers: 1 }, async (stage) => {
  const { app, operator, scene } = stage;
  // No log names an observer's disk, so only the epoch keeps it out.
  const machine = scene.cluster.machineOf("b");
  app.feed("s", { count: 3 });
  await Promise.all(scene.loops);
  await machine.switchOff();
  await giveUp(stage, machine);
  for (const isCorrupt of [false, true]) {
    if (isCorrupt) await corrupt(stage, machine, "_meta", 0);
    machine.switchOn();
    await scene.world.sleep(5_000);
    assert.match(machine.rejection?.message ?? "", /was declared lost/);
  }
  await machine.switchOff();
  operator.wipe(machine);
  machine.switchOn();
});

directed(
  "the status leads from a repaired folder to a whole cluster, although the others were restarted empty",
  {
    voters: 3,
    options: { push: { keyFile: "/push.key", allow: [appAddress] } },
  },
  async ({ app, operator, scene }) => {
    const { cluster, world } = scene;
    const [survivor, ...others] = cluster.running;
    const statusWith = async (pattern: RegExp) => {
      await world.sleep(12_000);
      const response = await cluster.through(survivor?.url ?? "", ({ services }) => services.cluster.getServers({}));
      const overview = assemble([response], []);
      assert.match(JSON.stringify(findingsOf(overview, Date.now())), pattern);
    };
    app.feed("s", { count: 3 });
    await app.client.services.push.setSubscription({
      name: "hook",
      streams: "none",
      url: `http://${appAddress}:9000/`,
    });
    await Promise.all(scene.loops);
    await Promise.all(others.map((machine) => machine.switchOff()));
    for (const machine of others) {
      operator.wipe(machine);
      machine.switchOn();
    }
    await world.sleep(3_000);
    await survivor?.switchOff();
    await operator.commands.repair(present(survivor, "a node is left"), { alone: true });
    survivor?.switchOn();
    await statusWith(/stop b, c, move their data folders away/);
    await Promise.all(others.map((machine) => machine.switchOff()));
    await statusWith(/1 of 3 voters after a repair.*1 subscription is paused after a repair or a restore: hook/);
    for (const machine of others) {
      operator.wipe(machine);
      machine.switchOn();
    }
    await app.client.services.push.resumeSubscription({ name: "hook" });
    await world.sleep(5_000);
    assert.deepEqual((await operator.cure()).cluster.voters, ["a", "b", "c"]);
  },
);

directed(
  "a new leader doesn't apply a retention that was lifted just before a crash",
  {
    voters: 3,
    options: { retentionIntervalMs: 20 },
  },
  async (stage) => {
    const { app, scene } = stage;
    const { cluster, world } = scene;
    app.feed("s", { count: 1, retentionAgeMs: 10_000 });
    await Promise.all(scene.loops);
    await world.sleep(9_000);
    const leader = await leaderOf(stage);
    const lift = { name: "s", settings: { retentionAgeS: 0n } };
    for (const machine of cluster.members) machine.disk.slowness = 100;
    const lifted = cluster.through(leader.url, ({ services }) => services.streams.updateStream(lift)).catch(() => {});
    // The followers are still syncing the change when the leader fails.
    await world.sleep(20);
    const restart = leader.beginOutage();
    leader.cutPower();
    await world.sleep(8_000);
    restart();
    await lifted;
    for (const machine of cluster.members) machine.disk.slowness = 1;
  },
);

directed("a node that joins during a recovery is not excluded", { voters: 3 }, async (stage) => {
  const { app, operator, scene } = stage;
  const { cluster, world } = scene;
  const machine = cluster.machineOf("c");
  app.feed("s", { count: 3 });
  await Promise.all(scene.loops);
  await machine.switchOff();
  operator.wipe(machine);
  machine.switchOn();
  // The node has joined, but is cut off before it has created its catalogue.
  await world.sleep(30);
  const heal = cluster.network.add({ affects: (from, to) => (from === machine.address) !== (to === machine.address) });
  await world.sleep(20_000);
  assert.ok(await operator.commands.recover(await planFor(stage, ["c"])));
  heal();
  await world.sleep(20_000);
  assert.equal(machine.rejection, undefined);
  assert.deepEqual((await operator.cure()).cluster.voters, ["a", "b", "c"]);
});

directed(
  "a deposed leader's uncommitted batch doesn't outlast the repair of its journal",
  { voters: 3 },
  async (stage) => {
    const { app, operator, scene } = stage;
    const { cluster, world } = scene;
    app.feed("s", { count: 3 });
    await Promise.all(scene.loops);
    const leader = await leaderOf(stage);
    const heal = cluster.network.add({ affects: (from, to) => from === leader.address && to !== appAddress });
    const append = { stream: "s", records: [{ value: Uint8Array.of(1) }] };
    await assert.rejects(
      cluster.through(leader.url, ({ services }) => services.log.append(append, { timeoutMs: 300 })),
    );
    leader.kill();
    await leader.switchOff();
    await world.sleep(5_000);
    await app.client.stream("s").close();
    heal();
    // One of the first frames is corrupt, and the later ones are intact.
    const { node, content } = present(filesOf(leader, "journal")[0], "the node has a journal");
    const at = 4_096 + 100;
    node.corrupt(at, Uint8Array.of((content[at] ?? 0) ^ 1));
    operator.damaged.add(leader);
    scene.ledger.hasDamage = true;
    assert.ok(await operator.commands.repair(leader));
    leader.switchOn();
  },
);

directed(
  "the status tells that a wiped disk and a corrupt catalogue cost the majority",
  { voters: 3 },
  async (stage) => {
    const { app, operator, scene } = stage;
    app.feed("s", { count: 3 });
    await Promise.all(scene.loops);
    const [wiped, corrupted] = [scene.cluster.machineOf("b"), scene.cluster.machineOf("c")];
    await Promise.all([wiped.switchOff(), corrupted.switchOff()]);
    operator.wipe(wiped);
    await corrupt(stage, corrupted, "_meta", 0.5);
    wiped.switchOn();
    corrupted.switchOn();
    await scene.world.sleep(20_000);
    const findings = await findingsNow(operator);
    assert.match(JSON.stringify(findings), /no vote meanwhile: b, c.*--alone.*still intact: a\)/);
  },
);

directed("a node that loses its disk at every start never costs the majority", { voters: 3 }, async (stage) => {
  const { app, operator, scene } = stage;
  const machine = scene.cluster.machineOf("c");
  app.feed("s", { count: 3 });
  await Promise.all(scene.loops);
  for (let upMs = 250; upMs < 3_000; upMs += 250) {
    await machine.switchOff();
    operator.wipe(machine);
    machine.switchOn();
    await scene.world.sleep(upMs);
    machine.kill();
  }
});

directed("an only voter that has lost its journal repeats no term", { observers: 1 }, async (stage) => {
  const { app, operator, scene } = stage;
  const voter = scene.cluster.machineOf("a");
  app.feed("s", { count: 10, ...large });
  await Promise.all(scene.loops);
  for (let round = 0; round < 2; round++) {
    await voter.stop();
    await operator.cure();
    // Only the journal and the observer have the batches of this term.
    await app.client.services.streams.updateStream({ name: "s", settings: { retentionAgeS: 1_000_000n } });
    await scene.world.sleep(1_000);
    voter.kill();
    await voter.switchOff();
    for (const { node, content } of filesOf(voter, "journal")) node.corrupt(0, new Uint8Array(content.length));
    scene.ledger.hasDamage = true;
    assert.ok(await operator.commands.repair(voter));
    voter.switchOn();
    await operator.cure();
  }
});

directed("the status doesn't report a stream that is between two leaders", { voters: 3 }, async (stage) => {
  const { app, operator, scene } = stage;
  const { cluster, world } = scene;
  app.feed("s", { count: 1 });
  await Promise.all(scene.loops);
  // An election waits for the votes to be synced.
  for (const machine of cluster.members) machine.disk.slowness = 20;
  for (const [name, to] of [
    ["s", "a"],
    ["s", "b"],
    ["_meta", "a"],
    ["_meta", "b"],
  ] as const) {
    const transfer = app.client.services.cluster.transferLeadership({ what: { case: "stream", value: name }, to });
    for (const endMs = world.nowMs + 700; world.nowMs < endMs; await world.sleep(10))
      assert.deepEqual((await operator.commands.status())?.cluster.leaderlessStreams, []);
    await transfer;
  }
  for (const machine of cluster.members) machine.disk.slowness = 1;
});

directed("the status doesn't report a stream in its first election", { voters: 3 }, async ({ scene }) => {
  const { cluster, world } = scene;
  const [writer, ...others] = [cluster.machineOf("a"), cluster.machineOf("b"), cluster.machineOf("c")];
  const reportedBy = async ({ url }: Machine) => {
    const response = await cluster.through(url, ({ services }) => services.cluster.getServers({}));
    return present(response.cluster, "a node has a status").leaderlessStreams.map(({ name }) => name);
  };
  const createUnreported = async (name: string) => {
    const appended = cluster.through(writer.url, (client) => client.stream(name, { codec: text }).append("x"));
    for (const endMs = world.nowMs + 3_000; world.nowMs < endMs; await world.sleep(20))
      assert.deepEqual((await Promise.all([writer, ...others].map(reportedBy))).flat(), []);
    await appended;
  };
  // A vote is sent when it has been synced.
  for (const machine of cluster.members) machine.disk.slowness = 20;
  await createUnreported("near");
  // A first voter that is far from the others leaves the election to them.
  const heal = cluster.network.add({ affects: between([writer]), slow: { delayMs: 300, bytesPerMs: 1_000 } });
  await world.sleep(20_000);
  await createUnreported("far");
  heal();
  for (const machine of cluster.members) machine.disk.slowness = 1;
});

directed("the status finds nothing wrong while a far voter learns of a new stream", { voters: 3 }, async (stage) => {
  const { world, cluster } = stage.scene;
  await stage.app.client.services.cluster.transferLeadership({ what: { case: "stream", value: "_meta" }, to: "a" });
  const slow = { delayMs: 200, bytesPerMs: 1_000 };
  const heal = cluster.network.add({ affects: between([cluster.machineOf("c")]), slow });
  await world.sleep(20_000);
  const { url } = cluster.machineOf("a");
  const appended = cluster.through(url, (client) => client.stream("s", { codec: text }).append("x"));
  // One status takes longer than the voter lags, so they overlap.
  const polls: Promise<readonly Finding[]>[] = [];
  for (; polls.length < 40; await world.sleep(25)) polls.push(findingsNow(stage.operator));
  assert.deepEqual((await Promise.all(polls)).flat(), []);
  await appended;
  heal();
});

directed("the status reports no stream that a new disk has yet to copy", { voters: 3 }, async ({ app, scene }) => {
  const { world, cluster } = scene;
  await Promise.all(
    Array.from({ length: 20 }, (_, at) => app.client.services.streams.createStream({ name: `s${at}` })),
  );
  const machine = cluster.machineOf("c");
  await machine.switchOff();
  await world.sleep(15_000);
  machine.insertDisk();
  const heal = cluster.network.add({ affects: between([machine]), slow: { delayMs: 100, bytesPerMs: 1_000 } });
  machine.switchOn();
  // The other nodes lead more streams than they may name.
  const ask = ({ url }: Machine) =>
    cluster.through(url, ({ services }) => services.cluster.getServers({ namesMax: 3 }));
  while (!machine.server?.node) await world.sleep(1);
  let reportedMax = 0;
  for (const endMs = world.nowMs + 3_000; world.nowMs < endMs; await world.sleep(20)) {
    const responses = await Promise.all(cluster.running.map(ask));
    reportedMax = Math.max(reportedMax, ...responses.map(({ cluster }) => Number(cluster?.leaderless)));
    const { leaderless, leaderlessStreams } = assemble(responses, []).cluster;
    assert.deepEqual([leaderless, leaderlessStreams], [0n, []]);
  }
  assert.ok(reportedMax > 3, `the new disk lacked a leader in ${reportedMax} streams`);
  heal();
});

directed("the status names a stream whose only replica is on a dead node", { voters: 3 }, async (stage) => {
  const { app, operator, scene } = stage;
  app.feed("s", { count: 1, replicationFactor: 1 });
  await scene.world.sleep(6_000);
  const machine = await leaderOf(stage);
  const restart = machine.beginOutage();
  machine.cutPower();
  await scene.world.sleep(15_000);
  const findings = await findingsNow(operator);
  const advice = `can't be appended to: s\\b.*"tailrace cluster recover ${machine.nodeId}"`;
  assert.match(findings.map(({ what, todo }) => `${what}. ${todo}`).join(), new RegExp(advice));
  restart();
});

directed("the operator gives up no repaired disk whose node is about to start", { voters: 3 }, async (stage) => {
  const { app, operator, scene } = stage;
  app.feed("s", { count: 1, replicationFactor: 1 });
  await scene.world.sleep(6_000);
  const machine = await leaderOf(stage);
  const restart = machine.beginOutage();
  machine.cutPower();
  operator.damaged.add(machine);
  operator.lost.add(machine.nodeId);
  await scene.world.sleep(15_000);
  assert.equal(await operator.recover([machine.nodeId]), false);
  restart();
});

directed(
  "an only copy that is corrupt after a snapshot doesn't offer it as the latest",
  { isStandalone: true },
  async (stage) => {
    const { app, scene } = stage;
    const { streams } = app.client.services;
    const stream = app.client.stream("s", { codec: text });
    for (const offset of [1n, 2n, 3n, 4n]) {
      await stream.append("record");
      await streams.setSnapshot({ name: "s", offset, value: new Uint8Array(100_000).fill(1) });
    }
    const machine = scene.cluster.machineOf("a");
    await corrupt(stage, machine, "s", 0.6);
    machine.switchOn();
    await scene.world.sleep(3_000);
    await assert.rejects(streams.getSnapshot({ name: "s", omitValue: true }), /corrupt/);
    assert.equal((await streams.getStream({ name: "s" })).stream?.snapshot, undefined);
  },
);

directed("a new leader keeps a quota that it doesn't yet know to be committed", { voters: 3 }, async (stage) => {
  const { app, scene } = stage;
  const { cluster, world } = scene;
  const { streams } = app.client.services;
  await streams.setQuota({ quota: { prefix: "users/{sub}/*", maxStreams: 1n } });
  await streams.createStream({ name: "users/al/first" });
  // The commit index is stored lazily. The first node serves without a leader after a while, and then wins the election.
  const restarts = [cluster.machineOf("b").beginOutage(), cluster.machineOf("c").beginOutage()];
  for (const machine of cluster.members) machine.cutPower();
  await world.sleep(16_000);
  for (const restart of restarts) restart();
  const { url } = cluster.machineOf("a");
  await cluster.through(url, async ({ services }) => {
    await assert.rejects(services.streams.createStream({ name: "users/al/second" }), /quota_max_streams/);
  });
});

directed("voters that have all lost their cluster's id say how to go on", { voters: 2 }, async (stage) => {
  const machines = [...stage.scene.cluster.members];
  // A rebuilt catalogue has the id only in its first batch.
  await stage.operator.continueAlone();
  while (stage.scene.cluster.voters < 2) await stage.operator.cure();
  await Promise.all(machines.map((machine) => machine.switchOff()));
  for (const machine of machines) await corrupt(stage, machine, "_meta", 0);
  for (const machine of machines) machine.switchOn();
});

directed(
  "a repair that is killed at any moment pauses the expiry of its stream",
  { isStandalone: true },
  async (stage) => {
    const { app, scene } = stage;
    const machine = scene.cluster.machineOf("a");
    const expiresAt = new Date(scene.world.app.nowMicros() / 1000 + 20_000);
    const stream = app.client.stream("s", { codec: text, expiresAt });
    for (let count = 0; count < 10; count++) await stream.append(".".repeat(20_000));
    await corrupt(stage, machine, "s", 0.55);
    await scene.world.sleep(20_000);
    const image = machine.disk.image();
    const repair = (host: NodeHost) =>
      changingFolder(host, dataFolder, (locked) => repairOn(locked, dataFolder, { acceptLoss: true }, async () => {}));
    for (let killAfterMs = 0, isKilled = true; isKilled; killAfterMs += 2) {
      await machine.switchOff();
      machine.insertDisk(image);
      isKilled = (await machine.command(repair, killAfterMs)) === "killed";
      await machine.command(repair);
      machine.switchOn();
      while (!machine.server?.node) await scene.world.sleep(100);
      const found = await scene.cluster.through(machine.url, ({ services }) =>
        services.streams.getStream({ name: "s" }),
      );
      assert.deepEqual([killAfterMs, found.stream?.branches.map(({ offset }) => offset)], [killAfterMs, [5n]]);
    }
  },
);

directed("a second repair of an only copy announces its loss, too", { voters: 3 }, async (stage) => {
  const { app, operator, scene } = stage;
  app.feed("s", { count: 10, replicationFactor: 1, ...large });
  await Promise.all(scene.loops);
  const machine = await leaderOf(stage);
  for (let repairs = 0; repairs < 2; repairs++) {
    await corrupt(stage, machine, "s", 0.6);
    await operator.commands.repair(machine);
  }
  machine.switchOn();
});

directed("the status leads on if the catalogue turns corrupt on all running voters", { voters: 2 }, async (stage) => {
  const { operator, scene } = stage;
  // A rebuilt catalogue begins in a segment.
  await operator.continueAlone();
  while (scene.cluster.voters < 2) await operator.cure();
  for (const machine of scene.cluster.members) {
    const { node, content } = present(filesOf(machine, 0)[0], "the catalogue has a segment");
    node.corrupt(150, Uint8Array.of((content[150] ?? 0) ^ 1));
    operator.damaged.add(machine);
  }
  scene.ledger.hasDamage = true;
  // The scrub finds it.
  await scene.world.sleep(40_000);
});

directed("the status reports at once that the leader has lost its majority", { voters: 3 }, async (stage) => {
  const { operator, scene } = stage;
  const { cluster, world } = scene;
  const leader = cluster.machineOf((await operator.cure()).cluster.leader);
  const others = [...cluster.members].filter((machine) => machine !== leader);
  const restarts = others.map((machine) => machine.beginOutage());
  for (const machine of others) machine.cutPower();
  const ask = async () =>
    (await cluster.through(leader.url, ({ services }) => services.cluster.getServers({}))).cluster;
  let seen = await ask();
  for (; seen?.leader !== ""; seen = await ask()) await world.sleep(50);
  assert.ok(seen.leaderlessStreams.some(({ name }) => name === "_meta"));
  for (const restart of restarts) restart();
});

directed("the status is never clean after a majority has restarted on empty disks", { voters: 3 }, async (stage) => {
  const { operator, scene } = stage;
  const { cluster, world } = scene;
  const { leader } = (await operator.cure()).cluster;
  for (const machine of cluster.running.filter(({ nodeId }) => nodeId !== leader)) {
    machine.cutPower();
    operator.wipe(machine);
    machine.switchOn();
  }
  for (const endMs = world.nowMs + 4_000; world.nowMs < endMs; await world.sleep(50)) {
    const overview = present(await operator.commands.status(), "a node answers");
    assert.notDeepEqual(findingsOf(overview, world.app.nowMicros() / 1000), []);
  }
});

directed("an outage that stops a stream's move adds no age to its records", { voters: 3 }, async (stage) => {
  const { app, operator, scene } = stage;
  const { world } = scene;
  const settings = { replicationFactor: 1n, retentionAgeS: 40n };
  await app.client.services.streams.createStream({ name: "s", settings });
  const holder = await leaderOf(stage);
  await app.client.stream("s", { codec: text }).append("job");
  const logStart = async () => (await app.describe("s"))?.logStart;

  await operator.commands.removeVoter(holder.nodeId);
  const restart = holder.beginOutage();
  holder.cutPower();
  await world.sleep(120_000);
  restart();
  await world.sleep(20_000);

  assert.notEqual(await leaderOf(stage), holder);
  assert.equal(await logStart(), 0n);
  await world.sleep(60_000);
  assert.equal(await logStart(), 1n);
});

directed("nodes that copy the catalogue again say how to go on if no leader comes", { voters: 3 }, async (stage) => {
  const { app, scene } = stage;
  app.feed("s", { count: 3 });
  await Promise.all(scene.loops);
  const corrupted = [scene.cluster.machineOf("b"), scene.cluster.machineOf("c")] as const;
  const intact = scene.cluster.machineOf("a");
  // The second is corrupted after the first has joined, but before a leader has given that one a vote.
  await Promise.all([intact, ...corrupted].map((machine) => machine.switchOff()));
  await corrupt(stage, corrupted[0], "_meta", 0.5);
  for (const machine of [intact, ...corrupted]) machine.switchOn();
  await scene.world.sleep(700);
  await corrupt(stage, corrupted[1], "_meta", 0.5);
  corrupted[1].switchOn();
  await scene.world.sleep(60_000);
  for (const { advice } of corrupted) assert.match(advice, /No majority of the voters offers an intact list.*--alone/);
});

/** Appends a record to a new stream "s". Returns the stream's machines, and the other members. */
async function placeStream(stage: Stage, replicationFactor: number) {
  const { app, operator, scene } = stage;
  await app.client.stream("s", { codec: text, replicationFactor }).append("first");
  await operator.cure();
  await scene.world.sleep(5_000);
  const leader = await leaderOf(stage);
  const voters = (await app.describe("s"))?.replicas?.voters ?? [];
  const holds = ({ nodeId }: Machine) => voters.includes(nodeId);
  const { running } = scene.cluster;
  const [follower, ...otherFollowers] = running.filter((machine) => holds(machine) && machine !== leader);
  const [outsider, ...otherOutsiders] = running.filter((machine) => !holds(machine));
  return {
    leader,
    follower: present(follower, "the stream has a follower"),
    otherFollowers,
    outsider: present(outsider, "a node has no replica"),
    otherOutsiders,
  };
}

/** Cuts the links between two groups of machines. Returns a function that heals them. */
function cut({ scene }: Stage, some: readonly Machine[], others: readonly Machine[]): () => void {
  const leads = (from: string, to: string) =>
    some.some(({ address }) => address === from) && others.some(({ address }) => address === to);
  return scene.cluster.network.add({ affects: (from, to) => leads(from, to) || leads(to, from) });
}

function appendAt({ scene }: Stage, { url }: Machine) {
  return scene.cluster.through(url, (client) => client.stream("s", { codec: text }).append("second"));
}

/** The different ends of "s" that a node describes within 15 s. A request may fail instead. */
async function describedEnds({ app, scene: { cluster, world } }: Stage, { url }: Machine) {
  const ends = new Set<bigint | undefined>();
  for (const endMs = world.nowMs + 15_000; world.nowMs < endMs; await world.sleep(250)) {
    await app.attempt(() =>
      cluster.through(url, async ({ services }) => {
        ends.add((await services.streams.getStream({ name: "s" }, { timeoutMs: 3_000 })).stream?.highWatermark);
      }),
    );
  }
  return [...ends];
}

directed("a new replica doesn't take a restarted voter's commit index", { voters: 3, spares: 1 }, async (stage) => {
  const { cluster, world } = stage.scene;
  const { leader, follower } = await placeStream(stage, 2);
  await leader.switchOff();
  follower.kill();
  await world.sleep(8_000);
  const observer = cluster.machineOf("d");
  observer.role = "observer";
  cluster.members.add(observer);
  observer.switchOn();

  assert.deepEqual(await describedEnds(stage, observer), []);
  leader.switchOn();
  await stage.operator.cure();
  assert.deepEqual(await describedEnds(stage, observer), [1n]);
});

directed(
  "a node that has seen an end passes on no earlier one from a lagging replica",
  { voters: 5 },
  async (stage) => {
    const { leader, follower, otherFollowers, outsider } = await placeStream(stage, 3);
    const ahead = [leader, ...otherFollowers];
    const heal = cut(stage, [follower], ahead);
    await appendAt(stage, leader);
    const { highWatermark } = await stage.scene.cluster.through(outsider.url, ({ services }) =>
      services.log.read({ stream: "s", consistency: Consistency.LINEARIZABLE }),
    );
    await Promise.all(ahead.map((machine) => machine.switchOff()));

    assert.deepEqual([highWatermark, await describedEnds(stage, outsider)], [2n, []]);
    heal();
    for (const machine of ahead) machine.switchOn();
  },
);

directed("a node that reaches only a stale replica tells its readers", { voters: 5 }, async (stage) => {
  const { app, scene } = stage;
  const { leader, follower, otherFollowers, outsider, otherOutsiders } = await placeStream(stage, 3);
  // A node that can't reach the catalogue's leader would be stale for that reason.
  const to = otherOutsiders[0]?.nodeId ?? "";
  await app.client.services.cluster.transferLeadership({ what: { case: "stream", value: "_meta" }, to });
  const heal = cut(stage, [follower, outsider], [leader, ...otherFollowers]);
  await appendAt(stage, leader);
  await scene.world.sleep(20_000);

  const heartbeats = await scene.cluster.through(outsider.url, async ({ services }) => {
    const found = [];
    for await (const { frame } of services.log.tail({ streams: [{ stream: "s" }] })) {
      if (frame.case === "heartbeat") found.push({ end: frame.value.highWatermark, stale: frame.value.stale });
      if (found.length === 3) break;
    }
    return found;
  });
  assert.deepEqual(heartbeats, Array(3).fill({ end: 1n, stale: true }));
  heal();
});

directed(
  "a node with a broken link doesn't trust gossip that a holder is down",
  { voters: 4, options: { thresholds: { fewStreamsMax: 0 } } },
  async (stage) => {
    const { app, scene } = stage;
    const { leader, follower, otherFollowers, outsider } = await placeStream(stage, 3);
    // After a start, the stream sleeps as soon as it has no work.
    const holders = [leader, follower, ...otherFollowers];
    await Promise.all(holders.map((machine) => machine.switchOff()));
    for (const machine of holders) machine.switchOn();
    await scene.world.sleep(5_000);
    // A node that can't reach the catalogue's leader would be stale for that reason.
    const to = follower.nodeId;
    await app.client.services.cluster.transferLeadership({ what: { case: "stream", value: "_meta" }, to });

    await scene.cluster.through(follower.url, async ({ services }) => {
      const frames = services.log.tail({ streams: [{ stream: "s" }] })[Symbol.asyncIterator]();
      const isStaleAfter = async (ms: number) => {
        for (const endMs = scene.world.nowMs + ms; ;) {
          const { frame } = (await frames.next()).value;
          if (frame.case === "heartbeat" && scene.world.nowMs >= endMs) return frame.value.stale === true;
        }
      };
      assert.equal(await isStaleAfter(15_000), false);
      await leader.switchOff();
      assert.equal(await isStaleAfter(15_000), false);
      const heal = cut(stage, [follower], [outsider]);
      assert.equal(await isStaleAfter(15_000), true);
      heal();
    });
    leader.switchOn();
  },
);

directed(
  "a lagging node doesn't give a reused name the consumers of the deleted stream",
  { voters: 3 },
  async (stage) => {
    const { app, scene } = stage;
    await app.client.stream("s", { codec: text }).append("first");
    const [leader, follower] = [scene.cluster.machineOf("a"), scene.cluster.machineOf("b")];
    const { cluster, consumers } = app.client.services;
    await app.client.stream("s").cursor("c").commit(1);
    await consumers.setGroup({ stream: "s", group: "g" });
    await stage.operator.cure();
    await cluster.transferLeadership({ what: { case: "stream", value: "_consumers" }, to: follower.nodeId });
    await cluster.transferLeadership({ what: { case: "stream", value: "_meta" }, to: leader.nodeId });
    await scene.world.sleep(1_000);
    const heal = cut(stage, [follower], [leader]);
    await scene.cluster.through(leader.url, async (client) => {
      await client.stream("s").delete();
      await client.stream("s").create();
    });

    const found: unknown[] = [];
    const ask = (call: (service: typeof consumers) => Promise<unknown>) =>
      app.attempt(() =>
        scene.cluster.through(follower.url, async ({ services }) => found.push(await call(services.consumers))),
      );
    await Promise.all([
      ask(async (service) => (await service.getCursor({ stream: "s", cursor: "c" })).cursor),
      ask(async (service) => (await service.listCursors({ stream: "s" })).cursors[0]),
      ask(async (service) => (await service.listGroups({ stream: "s" })).groups[0]),
    ]);
    assert.deepEqual(found.filter(Boolean), []);
    heal();
  },
);

for (const [what, shape] of [
  ["a standalone node", { isStandalone: true }],
  ["a cluster", { voters: 3 }],
] as const) {
  const options = { log: { snapshotMaxBytes: 2_500 } };
  directed(
    `a creation that the journal of ${what} has no room for leaves no stream`,
    { ...shape, options },
    async ({ app }) => {
      const created: string[] = [];
      const create = async (number: number) => {
        const stream = app.client.stream(`s/${number}`, { codec: text });
        try {
          await (number % 2 === 0 ? stream.create() : stream.append("x"));
          created.push(stream.name);
        } catch (error) {
          const { nothingWritten, detail } = app.tolerate(error);
          assert.deepEqual([nothingWritten, detail?.limit?.name], [true, "journal_snapshot_max_bytes"]);
        }
      };
      await Promise.all(Array.from({ length: 20 }, (_, number) => create(number)));
      for (let number = 20; number < 24; number++) await create(number);
      assert.ok(created.length > 0 && created.length < 20, `${created.length} streams fit`);
      const { streams } = await app.client.list("s/");
      assert.deepEqual(
        streams.map(({ name }) => name),
        created.toSorted(),
      );
      for (const name of created) await app.client.stream(name).delete();
      await app.client.stream("later").create();
    },
  );
}

// Random plans hardly ever fill a journal while this workload runs.
directed(
  "the workload names finds no stream after its rejected creations",
  { options: { log: { snapshotMaxBytes: 2_500 } } },
  async ({ app, scene: { world } }) => {
    let count = 0;
    while (await app.attempt(() => app.client.stream(`s/${count}`).create())) count++;
    const check = namesWorkload.start(app);
    await world.sleep(7_000);
    await check();
    assert.ok(world.tally.has("a creation was rejected"));
    while (count > 0) await app.client.stream(`s/${--count}`).delete();
  },
);

{
  // This stands for an older release with a raised `--streams-max`. The nodes read the object at each start.
  const thresholds = { formerStreamsMax: 200 };
  directed(
    "a wiped node gets all inherited streams back, although its new journal is sized for fewer",
    { voters: 3, options: { thresholds } },
    async ({ app, operator, scene }) => {
      const { cluster, world } = scene;
      const names = Array.from({ length: 18 }, (_, number) => `s/${number}`);
      await Promise.all(names.map((name) => app.client.stream(name).create()));
      // The flag is removed, and no creation follows.
      thresholds.formerStreamsMax = 5;
      await Promise.all(cluster.running.map((machine) => machine.stop()));
      await operator.cure();
      await world.sleep(6_000);
      const machine = cluster.machineOf("c");
      await machine.switchOff();
      operator.wipe(machine);
      // Without packing, this has room for about 12 streams.
      machine.journalFileBytes = 16 << 10;
      machine.switchOn();
      await operator.cure();
      await machine.switchOff();
      const copies = await copiesOn(machine);
      assert.deepEqual(
        names.filter((name) => !copies.has(name)),
        [],
      );
      machine.switchOn();
    },
  );
}

longTest("a node that is restarted during its replacement serves before it has created all its logs", { timeout }, () =>
  runDirected(
    {
      voters: 3,
      options: {
        thresholds: { logsAtOnceMax: 1, fewStreamsMax: 2, formerStreamsMax: 2, metaSegmentBytes: 1_024 },
        log: { journalFileBytes: 1 << 20 },
        limits: { streamCreationsMaxPerS: 1_000 },
      },
    },
    async ({ app, scene: { cluster, world } }) => {
      const { streams } = app.client.services;
      await Promise.all(Array.from({ length: 500 }, (_, at) => streams.createStream({ name: `s${at}` })));
      // A start knows the streams without a leader only once the catalogue has a checkpoint.
      await world.sleep(5_000);
      const machine = cluster.machineOf("c");
      const untilServing = async () => {
        while (!machine.server?.node) await world.sleep(1);
      };
      await machine.switchOff();
      machine.insertDisk();
      machine.switchOn();
      await untilServing();
      machine.disk.slowness = 50;
      await world.sleep(6_000);
      await machine.switchOff();
      machine.disk.slowness = 1;
      const before = (await copiesOn(machine)).size;

      machine.switchOn();
      // So the catalogue becomes current while the start still looks through it.
      const { process } = present(machine.server, "the node is starting");
      process.cpu = new SlowCpu(world.timeline, 20);
      await untilServing();
      const created = (await copiesOn(machine)).size - before;
      assert.ok(
        before < 100 && created > 1 && created < 100,
        `it had ${before} logs, and its start created ${created}`,
      );
      machine.kill();
    },
  ),
);
