/** The streams of a cluster node that is their only voter. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { SilentNet, until } from "../../test/support/replica-node.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { systemClock } from "../host/clock.ts";
import { systemHash } from "../host/hash.ts";
import { defaultLimits } from "../model/limits.ts";
import { lanSettings } from "../raft/types.ts";
import { ClusterReplicas } from "../replica/cluster-replicas.ts";
import { hexOf } from "../replica/core-batch.ts";
import { RaftDriver } from "../replica/raft-driver.ts";
import { sharedLimits } from "../replica/replica.ts";

const retentionAgeS = 3600;

/** Starts a node on a folder in which a standalone node has created the stream "s". */
async function restarted(t: TestContext, { hasGate }: { hasGate: boolean }) {
  const path = temporaryFolder();
  const first = await openFolder(path);
  const standalone = await streamsOf(first);
  await (await standalone.create("s", { retentionAgeS })).stream.append(payloadOf("a"));
  if (hasGate) await standalone.meta.append({ kind: "featureUsed", feature: "many_streams" });
  standalone.stop();
  await first.close();

  const folder = await openFolder(path);
  const host = { clock: systemClock, hash: systemHash, random: () => 0.5, net: new SilentNet() };
  const identity = { node: "1", disk: hexOf(folder.diskId), incarnation: 1 };
  const driver = new RaftDriver({ ...identity, ...host, folder, settings: lanSettings });
  const unused = { place: () => [], endLog: async () => 0, rebuilt() {}, repairFailed() {}, left() {} };
  const logs = new ClusterReplicas({
    driver,
    folder,
    isObserver: false,
    shared: sharedLimits(defaultLimits),
    ...unused,
  });
  const streams = await streamsOf(folder, { logs });
  t.after(() => {
    streams.stop();
    driver.stop();
  });
  await until(() => streams.count === 1);
  await streams.reconcile();
  const stream = streams.get("s");
  await stream.ready();
  return { stream, isDormant: () => driver.group(stream.id)?.isDormant };
}

test("streams are dormant only once the gate many_streams is set", async (t) => {
  for (const hasGate of [false, true]) assert.equal((await restarted(t, { hasGate })).isDormant(), hasGate);
});

test("retention wakes a dormant stream only to remove records", async (t) => {
  const { stream, isDormant } = await restarted(t, { hasGate: true });
  const nowMicros = systemClock.nowMicros();
  await stream.retain(nowMicros);
  assert.deepEqual([stream.logStart, isDormant()], [0, true]);
  await stream.retain(nowMicros + 2 * retentionAgeS * 1e6);
  await until(() => stream.logStart === 1);
});
