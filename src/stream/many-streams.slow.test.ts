import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { createStreams } from "../../test/support/many-streams.ts";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { streamsOf } from "../../test/support/streams.ts";
import { defaultLimits } from "../model/limits.ts";
import { defaultThresholds } from "../model/thresholds.ts";
import { ReplicationFactors } from "../placement/replication-factors.ts";
import type { Replicas } from "../replica/replicas.ts";
import { StandaloneReplicas } from "../replica/standalone.ts";

const { fewStreamsMax } = defaultThresholds;

test("stream 10,001 passes the gate many_streams first, which stays set", { timeout: 60_000 }, async () => {
  const folder = new MemoryFolder();
  const limits = { streamsMax: 20_000 };
  const cluster = await streamsOf(folder, {
    limits,
    useFeature: (feature, action) => Promise.reject(new Error(`${action}: a node lacks ${feature}`)),
  });
  await createStreams(cluster, fewStreamsMax - 1);
  const [last, beyond] = [cluster.create("last", {}), cluster.create("beyond", {})];
  const message = 'Cannot create stream "beyond", which would make more than 10000 streams: a node lacks many_streams';
  await Promise.all([last, assert.rejects(beyond, { message })]);
  await cluster.audit();
  assert.deepEqual([cluster.count, cluster.catalogue.facts.features], [fewStreamsMax, []]);
  cluster.stop();

  const reopened = folder.reopen();
  const standalone = await streamsOf(reopened, { limits });
  await standalone.create("beyond", {});
  for (const name of ["beyond", "last"]) await standalone.delete(name);
  assert.deepEqual(standalone.catalogue.facts.features, ["many_streams"]);
  standalone.stop();
});

describe("a change of the replication factor", () => {
  test("reaches the leader of the catalogue, which polls no other stream", async () => {
    const streams = await streamsOf(new MemoryFolder());
    await streams.meta.append({ kind: "featureUsed", feature: "many_streams" });
    for (const name of ["changed", "other"]) await streams.create(name, { replicationFactor: 1 });
    await streams.get("other").update({ retentionBytes: 1 << 30 }, undefined);
    await streams.get("changed").update({ replicationFactor: 3 }, undefined);
    const asked: string[] = [];
    const factors = new ReplicationFactors({
      clock: new ManualClock(),
      ask: async ({ creation }) => {
        asked.push(creation.name);
        return streams.get(creation.name).settings;
      },
    });
    factors.poll(streams.catalogue);
    await new Promise(setImmediate);
    assert.deepEqual(
      [asked, [...streams.catalogue.streams()].map((stored) => factors.factorOf(stored))],
      [["changed"], [3, 1]],
    );
    streams.stop();
  });

  test("is not made if its mark can't be recorded", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    await streams.meta.append({ kind: "featureUsed", feature: "many_streams" });
    const { stream } = await streams.create("s", { replicationFactor: 1 });
    folder.refuse = 1;
    await assert.rejects(stream.update({ replicationFactor: 3 }, undefined), /Cannot change the replication factor/);
    assert.equal(stream.settings.replicationFactor, 1);
    streams.stop();
  });

  test("writes nothing to the catalogue before the gate is set", async () => {
    const streams = await streamsOf(new MemoryFolder());
    const { stream } = await streams.create("s", {});
    const { end } = streams.catalogue;
    await stream.update({ replicationFactor: 3 }, undefined);
    assert.equal(streams.catalogue.end, end);
    streams.stop();
  });
});

test("missing logs are created in batches once the catalogue is current, and then no stream is visited", async () => {
  const folder = new MemoryFolder();
  const first = await streamsOf(folder);
  await createStreams(first, 1_000);
  for (const { id } of first.catalogue.streams()) await folder.remove(id);
  first.stop();

  const wiped = folder.reopen();
  const node = { isCurrent: false, visits: 0, creating: 0, creatingMax: 0 };
  const standalone = new StandaloneReplicas(wiped, defaultLimits);
  const create = standalone.create.bind(standalone);
  const logs: Replicas = Object.defineProperty(standalone, "isCatalogueCurrent", { get: () => node.isCurrent });
  logs.holds = ({ creation }) => {
    node.visits += 1;
    return node.isCurrent && !creation.name.endsWith("0");
  };
  logs.create = (log, machine) => {
    const created = create(log, machine);
    node.creatingMax = Math.max(node.creatingMax, ++node.creating);
    void created.made.then(() => node.creating--);
    return created;
  };
  const streams = await streamsOf(wiped, { logs });
  const visitsOfPass = async () => {
    node.visits = 0;
    await streams.reconcile();
    return node.visits;
  };
  assert.deepEqual([await visitsOfPass(), [...wiped.groups()].length], [0, 1]);
  node.isCurrent = true;
  await streams.reconcile();
  assert.ok(node.creatingMax <= defaultThresholds.logsAtOnceMax, `${node.creatingMax} at once`);
  assert.deepEqual([await visitsOfPass(), [...wiped.groups()].length], [0, 901]);
  streams.stop();
});

test("a cluster node that lacks thousands of logs starts before it has created them all", async () => {
  const folder = new MemoryFolder();
  const first = await streamsOf(folder);
  await createStreams(first, 2_000);
  for (const { id } of first.catalogue.streams()) await folder.remove(id);
  first.stop();

  const wiped = folder.reopen();
  const logs: Replicas = new StandaloneReplicas(wiped, defaultLimits);
  Object.assign(logs, { isStandalone: false, holds: () => true });
  const streams = await streamsOf(wiped, { logs });
  assert.equal([...wiped.groups()].length, 1 + 4 * defaultThresholds.logsAtOnceMax);
  await streams.reconcile();
  assert.equal([...wiped.groups()].length, 2_001);
  streams.stop();
});
