/** Workers on a pattern in clusters of processes: forwarded calls, failover, upgrades and restores. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { PushOrder, SubscriptionState } from "../../../src/wire/gen/tailrace/v1/push_pb.ts";
import { backupScene, run, runOk } from "../../support/backups.ts";
import { type Cluster, type NodeSpec, patientArgs, startCluster } from "../../support/cluster.ts";
import { eventually } from "../../support/eventually.ts";
import { cliCommand } from "../../support/node-process.ts";
import { pullCalls, valuesOf } from "../../support/pull-calls.ts";
import { fifthReleasedCommit, needsRelease } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { lead } from "../support/servers.ts";

const scene = backupScene();
const options = { timeout: 300_000 };
const settings = { order: PushOrder.STREAM, timeoutMs: 900_000 };

test("through another node, leases outlast their leader, and ended calls keep no records", options, async (t) => {
  const cluster = await start(t, ["a", "b", "c"]);
  const [a, b] = [cluster.node("a"), cluster.node("b")];
  const [atA, atB, atC] = [pullCalls(a.url, "s"), pullCalls(b.url, "s"), pullCalls(cluster.node("c").url, "s")];
  await eventually(() => atB.set(settings));
  for (const name of ["s/x", "s/y", "s/z"]) await atB.streams.createStream({ name });
  await lead(a, "_consumers");

  // The leader doesn't see this client leave.
  const cancelling = new AbortController();
  const canceled = assert.rejects(atB.receive({ waitMs: 5_000 }, { signal: cancelling.signal }));
  await atA.untilWaiting(1);
  cancelling.abort();
  await canceled;
  await atB.append("x", "1", "2");
  const undone = await atB.next({ receiveId: 7n });
  await atC.consumers.releaseRecords({ ...atC.named, receiveId: 7n });
  const held = await atB.next({ maxRecords: 1 });
  assert.deepEqual([valuesOf(undone), valuesOf(held), held.stream], [["1", "2"], ["1"], "s/x"]);

  const waiting = eventually(() => atB.next());
  await atA.untilWaiting(1);
  await a.end("SIGKILL");
  await atC.append("y", "3");
  // The stream with the lease stays busy under the new leader.
  assert.deepEqual(valuesOf(await waiting), ["3"]);
  assert.deepEqual((await atB.extend(held)).lostOffsets, []);
  assert.deepEqual(await atC.acknowledge(held), []);
  assert.deepEqual(valuesOf(await atC.next()), ["2"]);

  await a.restart();
  await lead(a, "_consumers");
  const stopped = assert.rejects(atB.next());
  await atA.untilWaiting(1);
  await b.end("SIGTERM");
  await stopped;
  await atC.append("z", "4");
  assert.deepEqual(valuesOf(await atC.next()), ["4"]);
});

test("beside a released node, no subscription for workers is created", {
  ...options,
  ...needsRelease(fifthReleasedCommit),
}, async (t) => {
  const cluster = await start(t, ["a", "b", { id: "c", program: releasedProgram(fifthReleasedCommit) }]);
  const [a, old] = [cluster.node("a"), cluster.node("c")];
  const calls = pullCalls(a.url, "s");
  await eventually(() => assert.rejects(calls.set(), /these nodes can't: c \(version/));
  await assert.rejects(calls.receive(), /no subscription "s"/);
  const { code, stderr } = await run(old.url, ["push", "set", "s", "s/*", "--pull"]);
  assert.deepEqual([code, /upgraded/.test(stderr)], [1, true], stderr);

  await old.restart({ program: cliCommand });
  await eventually(() => calls.set());
  await calls.append("x", "1");
  assert.deepEqual(valuesOf(await pullCalls(old.url, "s").next()), ["1"]);
  assert.match(await runOk(a.url, ["cluster", "status"]), /a subscription for workers was set/);
});

test("after a restore, workers continue without a resume", options, async () => {
  const node = await scene.start(scene.newPath());
  const before = pullCalls(node.url, "s");
  await runOk(node.url, ["subscriptions", "set", "s", "s/*", "--pull", "--order", "stream", "--from", "earliest"]);
  await before.append("x", "1", "2");
  await before.acknowledge(await before.next({ maxRecords: 1 }));
  assert.match(await runOk(node.url, ["subscriptions", "ls"]), /^s +s\/\* +workers +active +1 /m);
  const [backup, data] = [scene.newPath(), scene.newPath()];
  await runOk(node.url, ["backup", backup]);
  await runOk(node.url, ["restore", backup, data]);
  await node.end("SIGKILL");

  const after = pullCalls((await scene.start(data)).url, "s");
  assert.deepEqual(valuesOf(await after.next()), ["2"]);
  assert.equal((await after.status()).state, SubscriptionState.ACTIVE);
});

async function start(t: TestContext, nodes: readonly NodeSpec[]): Promise<Cluster> {
  const cluster = await startCluster({ nodes, args: patientArgs });
  t.after(async () => {
    await cluster.close();
    for (const { output } of cluster.nodes) assert.doesNotMatch(output, /because of a bug|internal error/i);
  });
  return cluster;
}
