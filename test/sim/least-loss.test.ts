/** An operator who follows the printed advice keeps every record that any disk still has. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { present } from "../../src/base/assert.ts";
import { type NodeClient, text, toRequestError } from "../../src/client/index.ts";
import { findingsOf } from "../../src/cluster/diagnosis/findings.ts";
import { planOf, previewAdvice, requestFor } from "../../src/cluster/diagnosis/recovery.ts";
import type { NodeHost } from "../../src/node/host.ts";
import { changingFolder } from "../../src/offline/check/open-folder.ts";
import { repairOn } from "../../src/offline/repair.ts";
import type { RepairRequest } from "../../src/offline/repair-plan.ts";
import type { Shape } from "../../src/sim/node/cluster.ts";
import { filesOf } from "../../src/sim/node/damage.ts";
import { copiesOn } from "../../src/sim/node/folders.ts";
import { dataFolder, type Machine } from "../../src/sim/node/machine.ts";
import { openStage, type Stage } from "../../src/sim/node/run.ts";
import { simulate } from "../../src/sim/node/simulation.ts";
import { World } from "../../src/sim/node/world.ts";
import { StreamState } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { all } from "../client/support/all.ts";

/** So large that each record goes to a segment. */
const largeBytes = 20_000;

function scenario(name: string, shape: Partial<Shape>, steps: (stage: Stage) => Promise<void>, seed = 1): void {
  test(name, { timeout: 120_000 }, async () => {
    const world = new World(seed);
    const whole = { voters: 1, observers: 0, spares: 0, isStandalone: false, ...shape };
    await simulate(world, async () => {
      const stage = await openStage(world, { shape: whole, hasFewReplicas: false, provoked: [] });
      stage.scene.ledger.hasDamage = true;
      await steps(stage);
      await stage.finish();
    });
    assert.ifError(world.failure);
  });
}

async function fill(
  { app, scene }: Stage,
  name: string,
  count: number,
  { bytes = 0, first = 0, replicationFactor = 0 } = {},
) {
  const stream = app.client.stream(name, { codec: text, replicationFactor });
  for (let at = first; at < first + count; at++) await stream.append(`<${name} ${at}>`.padEnd(bytes));
  await scene.world.sleep(1_000);
}

async function assertHas({ app }: Stage, name: string, count: number): Promise<void> {
  const found = await all(app.client.stream(name, { codec: text }).read());
  assert.deepEqual(
    found.map(({ value }) => value.trim()),
    Array.from({ length: count }, (_, at) => `<${name} ${at}>`),
  );
}

/** Flips a bit wherever `marker` stands in the journal or a segment. */
async function flip({ operator }: Stage, machine: Machine, marker: string): Promise<void> {
  const ids = [...(await copiesOn(machine)).values()].map(({ id }) => id);
  let count = 0;
  for (const { node, content } of ["journal" as const, ...ids].flatMap((what) => filesOf(machine, what))) {
    const bytes = Buffer.from(content);
    for (let at = bytes.indexOf(marker); at >= 0; at = bytes.indexOf(marker, at + 1), count++)
      node.corrupt(at, Uint8Array.of((content[at] ?? 0) ^ 1));
  }
  assert.ok(count > 0, `no file has ${marker}`);
  operator.damaged.add(machine);
}

function zeroJournal({ operator }: Stage, machine: Machine): void {
  for (const { node, content } of filesOf(machine, "journal")) node.corrupt(0, new Uint8Array(content.length));
  operator.damaged.add(machine);
}

async function crash(...machines: Machine[]): Promise<void> {
  for (const machine of machines) machine.cutPower();
  await Promise.all(machines.map((machine) => machine.switchOff()));
}

/** Repairs a stopped node's folder, and returns the output. */
async function repairText(machine: Machine, request: RepairRequest = {}): Promise<string> {
  const lines: string[] = [];
  const print = async (more: readonly string[]) => void lines.push(...more);
  await machine.command((host) =>
    changingFolder(host, dataFolder, (locked) => repairOn(locked, dataFolder, { ...request, acceptLoss: true }, print)),
  );
  return lines.join("\n");
}

function repairing(host: NodeHost): Promise<void> {
  return changingFolder(host, dataFolder, (locked) =>
    repairOn(locked, dataFolder, { acceptLoss: true }, async () => {}),
  );
}

async function repairAndStart({ operator }: Stage, machine: Machine): Promise<void> {
  assert.ok(await operator.commands.repair(machine), operator.commands.nextStep);
  machine.switchOn();
}

async function holderOf({ app, scene }: Stage, name: string): Promise<Machine> {
  const { stream } = await app.client.services.streams.getStream({ name });
  return scene.cluster.machineOf(stream?.replicas?.leader ?? "");
}

async function statusText({ operator }: Stage): Promise<string> {
  const findings = findingsOf(present(await operator.commands.status(), "a node answers"), Date.now());
  return findings.map(({ what, todo }) => `${what}. ${todo}`).join("\n");
}

for (const [what, markers] of [
  ["a frame of its journal", ["<other 8>"]],
  ["a frame of its journal, and its catalogue", ["_meta", "<other 8>"]],
  ["its whole journal", []],
] as const) {
  scenario(`a node that has lost ${what} keeps its only copies`, { voters: 3 }, async (stage) => {
    await fill(stage, "single", 40, { bytes: largeBytes, replicationFactor: 1 });
    const machine = await holderOf(stage, "single");
    // The journal then no longer has a part of the stream.
    await machine.stop();
    await stage.operator.cure();
    await fill(stage, "other", 10);
    await crash(machine);
    for (const marker of markers) await flip(stage, machine, marker);
    if (markers.length === 0) zeroJournal(stage, machine);
    machine.switchOn();
    while (!machine.rejection) await stage.scene.world.sleep(100);
    assert.match(machine.advice, /run "tailrace repair /);
    assert.doesNotMatch(machine.advice, /empty/);

    await repairAndStart(stage, machine);
    stage.operator.lost.add(machine.nodeId);
    await stage.operator.cure();

    await assertHas(stage, "single", 40);
    await assertHas(stage, "other", 10);
  });
}

scenario("a repaired only voter waits for its observer, and gets its records back", { observers: 1 }, async (stage) => {
  const { app, operator, scene } = stage;
  const [voter, observer] = [scene.cluster.machineOf("a"), scene.cluster.machineOf("b")];
  await fill(stage, "s", 100, { bytes: largeBytes });
  await app.client.stream("s").cursor("reader").commit(90);
  await Promise.all([voter.switchOff(), observer.switchOff()]);
  await flip(stage, voter, "<s 10>");
  await repairAndStart(stage, voter);
  await scene.world.sleep(20_000);
  assert.match(await statusText(stage), /Start b, which may have the lost records/);
  const append = scene.cluster.through(voter.url, ({ services }) =>
    services.log.append({ stream: "s", records: [{}] }),
  );
  await assert.rejects(append, (error) => /Start b, which may have the lost records/.test(toRequestError(error).todo));

  observer.switchOn();
  await operator.cure();

  await assertHas(stage, "s", 100);
  const { cursor } = await app.client.services.consumers.getCursor({ stream: "s", cursor: "reader" });
  assert.equal(cursor?.offset, 90n);
  await fill(stage, "s", 1, { first: 100 });
  assert.equal(await holderOf(stage, "s"), voter);
});

for (const [what, marker] of [
  ["the creation of a stream", "small"],
  ["its cluster's id", "_meta"],
  ["its whole journal", undefined],
] as const) {
  scenario(`an only voter that has lost ${what} gets it back from its observer`, { observers: 1 }, async (stage) => {
    const { app, operator, scene } = stage;
    const { streams } = app.client.services;
    const [voter, observer] = [scene.cluster.machineOf("a"), scene.cluster.machineOf("b")];
    await fill(stage, "large", 5, { bytes: largeBytes });
    await fill(stage, "deleted", 1, { bytes: largeBytes });
    await streams.setQuota({ quota: { prefix: "users/*", maxStreams: 7n } });
    await streams.deleteStream({ name: "deleted" });
    await fill(stage, "small", 10);
    await app.client.stream("small").cursor("reader").commit(8);
    await scene.world.sleep(100);
    await crash(voter, observer);
    if (marker) await flip(stage, voter, marker);
    else zeroJournal(stage, voter);
    await repairAndStart(stage, voter);
    await scene.world.sleep(10_000);
    assert.match(voter.advice, /Start b, which may have the lost streams/);

    observer.switchOn();
    await operator.cure();

    await assertHas(stage, "small", 10);
    await assertHas(stage, "large", 5);
    assert.equal(await app.client.stream("deleted").describe(), undefined);
    assert.equal((await streams.listQuotas({})).quotas.length, 1);
    const { cursor } = await app.client.services.consumers.getCursor({ stream: "small", cursor: "reader" });
    assert.equal(cursor?.offset, 8n);
  });
}

scenario("a repaired only voter keeps what has changed since its observer stopped", { observers: 1 }, async (stage) => {
  const { app, operator, scene } = stage;
  const [voter, observer] = [scene.cluster.machineOf("a"), scene.cluster.machineOf("b")];
  for (const name of ["lost-here", "deleted", "replaced"]) await fill(stage, name, 3);
  await observer.switchOff();
  for (const name of ["deleted", "replaced"]) await app.client.services.streams.deleteStream({ name });
  for (const name of ["replaced", "new"]) await fill(stage, name, 5);
  await crash(voter);
  await flip(stage, voter, "lost-here");
  await repairAndStart(stage, voter);
  observer.switchOn();
  await operator.cure();

  await assertHas(stage, "lost-here", 3);
  for (const name of ["replaced", "new"]) await assertHas(stage, name, 5);
  assert.equal(await app.client.stream("deleted").describe(), undefined);
});

scenario(
  "an only voter gets its corrupt catalogue back, even after a killed repair",
  { observers: 1 },
  async (stage) => {
    const { app, operator, scene } = stage;
    const { streams } = app.client.services;
    const [voter, observer] = [scene.cluster.machineOf("a"), scene.cluster.machineOf("b")];
    await streams.setQuota({ quota: { prefix: "users/*", maxStreams: 7n } });
    await fill(stage, "s", 10, { bytes: largeBytes });
    // A repair of the journal moves the catalogue to a segment.
    await crash(voter);
    zeroJournal(stage, voter);
    await repairAndStart(stage, voter);
    await operator.cure();
    await Promise.all([voter.switchOff(), observer.switchOff()]);
    await flip(stage, voter, "users/");
    await flip(stage, voter, "<s 5>");
    const images = [voter.disk.image(), observer.disk.image()];
    assert.match(await repairText(voter), /paused for all streams, except those that an observer restores completely/);

    for (let killAfterMs = 0, isKilled = true; isKilled; killAfterMs += 10) {
      await Promise.all([voter.switchOff(), observer.switchOff()]);
      voter.insertDisk(images[0]);
      observer.insertDisk(images[1]);
      isKilled = (await voter.command(repairing, killAfterMs)) === "killed";
      await voter.command(repairing);
      for (const machine of [voter, observer]) machine.switchOn();
      await operator.cure();
      await assertHas(stage, "s", 10);
      assert.equal((await streams.listQuotas({})).quotas.length, 1);
    }
  },
);

scenario(
  "after two of three journals were repaired, all advice names the other folders",
  { voters: 3 },
  async (stage) => {
    const { operator, scene } = stage;
    const otherFolders = /"Get streams from another folder"/;
    await fill(stage, "single", 10, { bytes: largeBytes, replicationFactor: 1 });
    await fill(stage, "other", 10);
    const holder = await holderOf(stage, "single");
    const [second, intact] = scene.cluster.running.filter((machine) => machine !== holder);
    assert.ok(second && intact);
    await crash(holder, second, intact);
    for (const machine of [holder, second]) {
      await flip(stage, machine, "<other 8>");
      const output = await repairText(machine);
      assert.match(output, /the cluster gets no leader/);
      assert.match(output, otherFolders);
    }
    for (const machine of [holder, second, intact]) machine.switchOn();
    await scene.world.sleep(30_000);
    const status = await statusText(stage);
    assert.match(status, /journal was corrupt counts as a lost disk/);
    assert.match(status, otherFolders);

    await Promise.all([holder, second, intact].map((machine) => machine.switchOff()));
    assert.match(await repairText(intact, { alone: true }), otherFolders);
    // The manual serves a copy of this folder. Here it is the only one that is left.
    for (const machine of [second, intact]) operator.wipe(machine);
    await operator.continueAlone();
    await operator.cure();
    await assertHas(stage, "single", 10);
  },
);

scenario("two copies that are corrupt in different places repair each other", { observers: 1 }, async (stage) => {
  const { operator, scene } = stage;
  const [voter, observer] = [scene.cluster.machineOf("a"), scene.cluster.machineOf("b")];
  await fill(stage, "s", 20, { bytes: largeBytes });
  await Promise.all([voter.switchOff(), observer.switchOff()]);
  await flip(stage, voter, "<s 2>");
  await flip(stage, observer, "<s 18>");
  const image = voter.disk.image();
  assert.match(
    await repairText(voter),
    /^Other nodes may have the corrupt part. Start this node.*\n.*keep its aside\//,
  );

  voter.insertDisk(image);
  for (const machine of [voter, observer]) machine.switchOn();
  await scene.world.sleep(30_000);
  await assertHas(stage, "s", 20);
  await operator.cure();
});

scenario("the advice to repair a second copy names the quarantine of the first", { observers: 1 }, async (stage) => {
  const { operator, scene } = stage;
  const [voter, observer] = [scene.cluster.machineOf("a"), scene.cluster.machineOf("b")];
  await fill(stage, "s", 20, { bytes: largeBytes });
  await Promise.all([voter.switchOff(), observer.switchOff()]);
  await flip(stage, voter, "<s 2>");
  await flip(stage, observer, "<s 18>");
  await repairAndStart(stage, voter);
  observer.switchOn();
  await scene.world.sleep(30_000);

  assert.match(await statusText(stage), /aside\//);
  await observer.switchOff();
  assert.match(await repairText(observer), /keep its aside\//);
  observer.switchOn();
  await operator.cure();
  await assertHas(stage, "s", 18);
});

scenario(
  "an only voter lists its streams although a segment is missing, and gets it back",
  { observers: 1 },
  async (stage) => {
    const { operator, scene } = stage;
    const voter = scene.cluster.machineOf("a");
    await fill(stage, "s", 10, { bytes: largeBytes });
    await fill(stage, "whole", 1);
    await voter.switchOff();
    const { id } = present((await copiesOn(voter)).get("s"), "the node has the stream");
    await voter.command(({ disk }) => disk.remove(`${dataFolder}/groups/${id}/1/${"0".repeat(20)}.log`));
    operator.damaged.add(voter);
    voter.switchOn();
    await scene.world.sleep(30_000);

    await scene.cluster.through(voter.url, async ({ services }) => {
      const { streams } = await services.streams.listStreams({});
      assert.deepEqual(
        streams.map(({ name, state }) => [name, state]),
        [
          ["s", StreamState.UNAVAILABLE],
          ["whole", StreamState.UNSPECIFIED],
        ],
      );
      await assert.rejects(services.log.read({ stream: "s" }), (error) =>
        /run "tailrace repair .*If an observer has the records/.test(toRequestError(error).todo),
      );
    });
    await voter.switchOff();
    await repairAndStart(stage, voter);
    await operator.cure();
    await assertHas(stage, "s", 10);
  },
);

scenario("a corrupt only copy repairs itself from an observer that is behind", { observers: 1 }, async (stage) => {
  const [voter, observer] = [stage.scene.cluster.machineOf("a"), stage.scene.cluster.machineOf("b")];
  await fill(stage, "s", 10, { bytes: largeBytes });
  await observer.switchOff();
  await fill(stage, "s", 10, { bytes: largeBytes, first: 10 });
  await voter.switchOff();
  await flip(stage, voter, "<s 5>");
  for (const machine of [voter, observer]) machine.switchOn();
  await stage.scene.world.sleep(30_000);

  await assertHas(stage, "s", 20);
  await fill(stage, "s", 1, { first: 20 });
});

for (const [what, marker] of [
  ["a record", "<single 5>"],
  ["its first batch", undefined],
] as const) {
  scenario(
    `everything names the repair and the folder if an only copy has lost ${what}`,
    { voters: 3 },
    async (stage) => {
      const { operator, scene } = stage;
      await fill(stage, "single", 10, { bytes: largeBytes, replicationFactor: 1 });
      const holder = await holderOf(stage, "single");
      await holder.switchOff();
      if (marker) await flip(stage, holder, marker);
      else {
        const { id } = present((await copiesOn(holder)).get("single"), "the node has the stream");
        filesOf(holder, id)[0]?.node.corrupt(20, Uint8Array.of(0xff));
        operator.damaged.add(holder);
      }
      holder.switchOn();
      await scene.world.sleep(30_000);

      const command = new RegExp(`stop (the node|node ${holder.nodeId}), and run "tailrace repair ${dataFolder}"`);
      assert.match(holder.advice, command);
      assert.match(await statusText(stage), command);
      assert.match(previewAdvice(present(await operator.commands.preview([]), "it answers"), []).join(), command);
      for (const { url } of scene.cluster.running) {
        const append = scene.cluster.through(url, ({ services }) =>
          services.log.append({ stream: "single", records: [{}] }),
        );
        await assert.rejects(append, (error) => command.test(toRequestError(error).todo));
      }
      await holder.switchOff();
      await repairAndStart(stage, holder);
    },
  );
}

scenario("without a majority, an append blames the cluster's leader, not a creation", { voters: 3 }, async (stage) => {
  const { cluster, world } = stage.scene;
  await fill(stage, "s", 1);
  const machines = cluster.running;
  await crash(...machines);
  const first = cluster.machineOf("a");
  first.switchOn();
  await world.sleep(15_000);
  const append = cluster.through(first.url, ({ services }) => services.log.append({ stream: "s", records: [{}] }));
  await assert.rejects(append, /Cannot append to stream "s": the (cluster|stream) had no leader/);
  for (const machine of machines) machine.switchOn();
});

scenario("a recovery's plan gives up nothing when it is applied again", { voters: 3 }, async (stage) => {
  const { app, operator, scene } = stage;
  await fill(stage, "s", 3, { replicationFactor: 1 });
  const holder = await holderOf(stage, "s");
  const apply = async () => {
    const { url } = present(
      scene.cluster.running.find((machine) => machine !== holder),
      "another node runs",
    );
    return await scene.cluster.through(url, ({ services }) => services.cluster.recoverStreams(requestFor(plan)));
  };
  await holder.switchOff();
  operator.wipe(holder);
  holder.switchOn();
  await scene.world.sleep(15_000);
  const named = [holder.nodeId];
  const plan = present(planOf(present(await operator.commands.preview(named), "it answers"), named), "there is a plan");
  await apply();
  await operator.cure();
  await fill(stage, "s", 5);
  assert.equal(await holderOf(stage, "s"), holder);
  assert.deepEqual((await apply()).streams, []);

  await holder.switchOff();
  await scene.world.sleep(15_000);
  await assert.rejects(apply(), /already carried out/);

  holder.switchOn();
  await operator.cure();
  await assertHas(stage, "s", 5);
  assert.equal((await app.client.stream("s").describe())?.branches?.length, 1);
});

/** Each is valid before and after a recovery that keeps the stream's ten records. */
const validCalls: Record<string, (services: NodeClient, count: number) => Promise<unknown>> = {
  trim: ({ streams }) => streams.trimStream({ name: "s", logStart: 2n }),
  snapshot: ({ streams }) => streams.setSnapshot({ name: "s", offset: 8n, value: new Uint8Array(1) }),
  cursor: ({ consumers }) => consumers.commitCursor({ stream: "s", cursor: "reader", offset: 10n }),
  read: ({ log }) => log.read({ stream: "s", start: { at: { case: "offset", value: 9n } } }),
  async fork({ streams }, count) {
    // The limit on streams is low.
    if (count % 10 === 0)
      assert.equal((await streams.forkStream({ name: `fork-${count}`, source: "s" })).endOffset, 10n);
  },
  async describe({ streams }) {
    assert.equal((await streams.getStream({ name: "s" })).stream?.highWatermark, 10n);
  },
  async "linearizable snapshot"({ streams }) {
    assert.equal((await streams.getSnapshot({ name: "s", linearizable: true })).highWatermark, 10n);
  },
  async "expected offset"({ log }) {
    const rejected = await log.append({ stream: "s", records: [{}], expectedOffset: 0n }).catch((error) => error);
    if (!/the next offset is 10\b/.test(rejected.message)) throw rejected;
  },
};

for (const seed of [1, 2]) {
  scenario(
    `valid calls during a recovery wait or are unavailable, with seed ${seed}`,
    { voters: 3, observers: 1 },
    async (stage) => {
      const { app, operator, scene } = stage;
      const { cluster, world } = scene;
      await fill(stage, "s", 10, { replicationFactor: 2 });
      await app.client.stream("s").trim(2);
      const holder = await holderOf(stage, "s");
      await holder.switchOff();
      operator.wipe(holder);
      holder.switchOn();
      await world.sleep(15_000);
      // The chosen copy is closed while it becomes the only voter.
      for (const { disk } of cluster.running) disk.slowness = 20;
      const wrong = new Set<string>();
      let [isRecovered, calls] = [false, 0];
      const repeat = async (url: string, name: string, call: (typeof validCalls)[string]) => {
        for (; !isRecovered; await world.sleep(app.random.between(1, 40))) {
          await cluster
            .through(url, ({ services }) => call(services, calls++))
            .catch((error) => ConnectError.from(error).code === Code.Unavailable || wrong.add(`${name}: ${error}`));
        }
      };
      const loops = cluster.running.flatMap(({ url }) =>
        Object.entries(validCalls).map(([name, call]) => repeat(url, name, call)),
      );
      await world.sleep(500);
      assert.ok(await operator.recover([holder.nodeId]));
      await world.sleep(500);
      isRecovered = true;
      await Promise.all(loops);
      for (const { disk } of cluster.running) disk.slowness = 1;
      assert.deepEqual([...wrong], []);
    },
    seed,
  );
}

scenario("a repaired only voter does without an observer that a recovery names", { observers: 1 }, async (stage) => {
  const { operator, scene } = stage;
  const [voter, observer] = [scene.cluster.machineOf("a"), scene.cluster.machineOf("b")];
  await fill(stage, "s", 10, { bytes: largeBytes });
  await Promise.all([voter.switchOff(), observer.switchOff()]);
  operator.wipe(observer);
  await flip(stage, voter, "<s 5>");
  await repairAndStart(stage, voter);
  await scene.world.sleep(20_000);

  assert.ok(await operator.recover(["b"]));

  await assertHas(stage, "s", 5);
  observer.switchOn();
});

scenario("the status says how to go on if a running node finds its catalogue corrupt", {}, async (stage) => {
  const { operator, scene } = stage;
  const voter = scene.cluster.machineOf("a");
  await fill(stage, "s", 3, { bytes: largeBytes });
  // A repair of the journal moves the catalogue to a segment.
  await crash(voter);
  zeroJournal(stage, voter);
  await repairAndStart(stage, voter);
  await operator.cure();
  await flip(stage, voter, "_meta");
  // The next pass of the scrub finds it.
  await scene.world.sleep(35_000);

  assert.match(
    await statusText(stage),
    /its catalogue is corrupt\. If this persists, restart the node: .* its log or that of a starting node says how to go on/,
  );
  await operator.cure();
  await assertHas(stage, "s", 3);
});
