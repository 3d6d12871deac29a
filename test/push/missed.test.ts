/** A subscription that misses records, or can't pass them on, says so. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { lead } from "../cluster/support/servers.ts";
import { runCli } from "../support/cli.ts";
import { startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { until } from "../support/until.ts";

const timeout = 120_000;
const options = { nodes: 1, standalone: true, args: pushArgs(temporaryFolder()) };
const [name, stream] = ["billing", "orders"];

test("records that are trimmed during a pause, or expire while the node is down, are counted", {
  timeout,
}, async () => {
  await using receiver = await startPushReceiver();
  await using cluster = await startCluster(options);
  const node = cluster.node("a");
  await using client = connect(node.url);
  const { push, log, streams } = client.services;
  const status = async () => (await push.getSubscription({ name })).subscription;
  await push.setSubscription({ name, streams: `${stream}*`, url: receiver.url });
  await push.pauseSubscription({ name });
  await log.append({ stream, records: [{}] });
  await until(async () => (await status())?.lag === 1n);
  await streams.trimStream({ name: stream, logStart: 1n });
  await until(async () => (await status())?.deleted === 1n);

  const seconds = Math.ceil(Date.now() / 1000) + 10;
  await streams.createStream({ name: "orders/short", settings: { expiresAt: { seconds: BigInt(seconds) } } });
  await log.append({ stream: "orders/short", records: [{}] });
  await until(async () => (await status())?.lag === 1n);
  await log.append({ stream: "orders/short", records: [{}, {}] });
  await node.end("SIGKILL");
  await until(() => Date.now() > seconds * 1000);
  node.start();
  await node.ready();
  await until(async () => /paused +0 +4 /.test((await runCli(node.url, ["push", "ls"])).stdout.toString()));
});

test("the next sender counts the records of deleted streams, whichever node had them", { timeout }, async () => {
  await using receiver = await startPushReceiver();
  await using cluster = await startCluster({ nodes: 3, args: options.args });
  const { url } = cluster.node("a");
  await using client = connect(url);
  const { push, log, streams } = client.services;
  await push.setSubscription({ name, streams: `${stream}*`, url: receiver.url });
  await push.pauseSubscription({ name });
  await lead(cluster.node("c"), "_consumers");
  const names = [1, 2, 3].map((number) => `${stream}/${number}`);
  for (const name of names) await streams.createStream({ name, settings: { replicationFactor: 1n } });
  await Promise.all(
    names.map(async (name) => {
      for (const _ of [1, 2]) await log.append({ stream: name, records: [{}] });
      await streams.deleteStream({ name });
    }),
  );
  await cluster.node("c").end("SIGKILL");
  await until(async () => /paused +0 +6 /.test((await runCli(url, ["push", "ls"])).stdout.toString()));
});

test("a closed dead-letter stream is rejected, and one that is closed later loses nothing", { timeout }, async () => {
  await using receiver = await startPushReceiver({ answer: () => 500 });
  await using cluster = await startCluster(options);
  const { url } = cluster.node("a");
  await using client = connect(url);
  const { push, log, streams, consumers } = client.services;
  for (const name of [stream, "dead", "open"]) await streams.createStream({ name });
  const route = { deadLetterStream: "dead", deliveriesMax: 1 };
  const settings = { name, streams: stream, url: receiver.url, secret: receiver.secret, timeoutMs: 1_000, ...route };
  await push.setSubscription(settings);
  await log.append({ stream: "dead", close: true });
  await assert.rejects(push.setSubscription(settings), /"dead" is closed/);
  await assert.rejects(consumers.setGroup({ stream, group: name, ...route }), /"dead" is closed/);

  await log.append({ stream, records: [{}] });
  await until(async () => /is closed/.test((await push.getSubscription({ name })).subscription?.reason ?? ""));
  await until(async () =>
    (await runCli(url, ["cluster", "status"])).stdout.includes("1 subscription is blocked: billing"),
  );
  await push.setSubscription({ name, deadLetterStream: "open" });
  await until(async () => (await streams.getStream({ name: "open" })).stream?.highWatermark === 1n);
});
