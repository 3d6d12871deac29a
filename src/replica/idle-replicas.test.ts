/** What outlives the objects of a dormant replica. The node has no peers. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { SilentNet, until } from "../../test/support/replica-node.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { present } from "../base/assert.ts";
import { systemClock } from "../host/clock.ts";
import { systemHash } from "../host/hash.ts";
import { BatchKind } from "../model/batch.ts";
import { defaultLimits } from "../model/limits.ts";
import { lanSettings } from "../raft/types.ts";
import { ClusterReplicas, type ClusterReplicasOptions } from "./cluster-replicas.ts";
import { hexOf } from "./core-batch.ts";
import { reportEnds } from "./log-ends.ts";
import { RaftDriver } from "./raft-driver.ts";
import { sharedLimits } from "./replica.ts";

/** Starts a node on a folder in which a standalone node has created the stream "s". */
async function restarted(t: TestContext, guard?: ClusterReplicasOptions["guard"], { isCommitted = true } = {}) {
  const path = temporaryFolder();
  const first = await openFolder(path);
  const standalone = await streamsOf(first);
  const { stream } = await standalone.create("s", {});
  const { id } = stream;
  await stream.append(payloadOf("a"));
  await standalone.meta.append({ kind: "featureUsed", feature: "many_streams" });
  stream.drop();
  if (!isCommitted) await first.log(id)?.append({ kind: BatchKind.records, payload: payloadOf("b"), recordCount: 1 });
  standalone.stop();
  await first.close();

  const folder = await openFolder(path);
  const host = { clock: systemClock, hash: systemHash, random: () => 0.5, net: new SilentNet() };
  const identity = { node: "1", disk: hexOf(folder.diskId), incarnation: 1 };
  const driver = new RaftDriver({
    ...identity,
    ...host,
    folder,
    settings: { ...lanSettings, quietMs: 20, electionMinMs: 10, electionMaxMs: 20 },
  });
  const unused = { place: () => [], endLog: async () => 0, rebuilt() {}, repairFailed() {}, left() {} };
  const shared = sharedLimits(defaultLimits);
  const logs = new ClusterReplicas({ driver, folder, isObserver: false, shared, guard, ...unused });
  const streams = await streamsOf(folder, { logs, thresholds: { residentMax: 1, residentMinMs: 1 } });
  t.after(() => {
    streams.stop();
    driver.stop();
  });
  await until(() => streams.count === 1);
  const dropped = () => until(() => driver.resident(id) === undefined);
  const group = () => present(driver.group(id), "the node has the stream");
  return { id, driver, logs, streams, dropped, group };
}

const otherVoters = { voters: ["2/22/0"], last: { term: 9, end: 9 } };

test("a replica has the same facts with and without objects, and a call wakes it", async (t) => {
  const { id, driver, group, dropped } = await restarted(t);
  const factsNow = () => {
    const { self, voters, last, storedCommit, isDormant, wasCurrent } = present(driver.peek(id), "it is here");
    return { self, voters, last, storedCommit, isDormant, wasCurrent };
  };
  const before = factsNow();
  assert.equal(driver.resident(id), undefined);
  group();
  assert.deepEqual(factsNow(), before);
  await dropped();
  driver.dormancy.sameEndOn(driver.peek(id) ?? assert.fail(), "2/22");
  assert.deepEqual([driver.resident(id), group().wasCurrent], [undefined, true]);
  await dropped();
  driver.called("2", [{ kind: "stepUp", group: id, from: "2/22/0", to: before.self, term: 1 }]);
  assert.equal(driver.resident(id)?.isOpening, true);
});

test("a comparison covers a replica that has changed, and has been dropped since", async (t) => {
  const { id, driver, logs, dropped } = await restarted(t);
  const changed = (since?: ReturnType<typeof reportEnds>["cursor"]) =>
    reportEnds(driver, { since, fromGroup: id }).ends.map(({ group }) => group);
  const { cursor } = reportEnds(driver, { since: undefined, fromGroup: id });
  assert.deepEqual([changed(), changed(cursor), driver.resident(id)], [[id], [], undefined]);
  await logs.replica(id)?.wake();
  await dropped();
  assert.deepEqual(changed(cursor), [id]);
});

test("the guard holds a replica that was idle at the start, but only once", async (t) => {
  let [checks, release] = [0, () => {}];
  const { id, driver, group, dropped } = await restarted(t, {
    check(replica) {
      checks += 1;
      replica.gate = new Promise((resolve) => (release = resolve));
    },
  });
  assert.deepEqual([driver.peek(id)?.awaitsGuard, checks], [true, 0]);
  group().requestLeader();
  assert.deepEqual([group().awaitsGuard, group().isDormant], [true, true]);
  release();
  await dropped();
  assert.deepEqual([driver.peek(id)?.awaitsGuard, group().awaitsGuard, checks], [false, false, 1]);
});

test("an outdated sole voter keeps its later voters", async (t) => {
  const { id, driver, group, dropped } = await restarted(t);
  group().laterVoters = otherVoters;
  await dropped();
  assert.deepEqual([driver.peek(id)?.voters, group().voters], [otherVoters.voters, otherVoters.voters]);
});

test("a recovery suspends an idle replica without a vote", async (t) => {
  const { id, logs, group, dropped } = await restarted(t);
  group().laterVoters = otherVoters;
  await dropped();
  logs.recovered(id);
  assert.equal(group().mayHaveLostBatches, true);
  await dropped();
  assert.equal(group().mayHaveLostBatches, true);
});

test("a log with uncommitted batches gets no hints", async (t) => {
  for (const isCommitted of [true, false]) {
    const { id, streams, dropped } = await restarted(t, undefined, { isCommitted });
    await streams.get("s").ready();
    await dropped();
    assert.equal(streams.peek(id)?.close, isCommitted ? "open" : "unknown");
  }
});
