/** No consumer skips the records that reuse the lost offsets of a shortened stream. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { PushEvents } from "../../src/wire/gen/tailrace/v1/push_pb.ts";
import { lead, votesIn } from "../cluster/support/servers.ts";
import { runOk } from "../support/backups.ts";
import { runCli } from "../support/cli.ts";
import { startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { variantsOf } from "../support/long.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { needsRelease, thirdReleasedCommit } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { until } from "../support/until.ts";
import { assertNoneSkipped, consume, stream } from "./support/consumed.ts";

const timeout = 120_000;
const args = pushArgs(temporaryFolder());
const values = ["kept", "the corrupt record", "lost"] as const;

/** Large batches push the earlier ones from the journal to a segment. */
async function flush(url: string): Promise<void> {
  await using client = connect(url);
  await client.services.push.pauseSubscription({ name: "billing" });
  for (let count = 0; count < 5; count++) {
    await client.services.log.append({ stream, records: [{ value: new Uint8Array(1_000_000) }] });
  }
}

/** Leaves a subscription one beyond the end of another stream. */
async function deliverClose(url: string): Promise<void> {
  await using receiver = await startPushReceiver();
  await using client = connect(url);
  const { push, log } = client.services;
  const name = "closed";
  await push.setSubscription({
    name,
    streams: name,
    url: receiver.url,
    secret: receiver.secret,
    events: PushEvents.CLOSES,
  });
  await log.append({ stream: name, records: [{}], close: true });
  await until(
    async () => receiver.requests.length > 0 && (await push.getSubscription({ name })).subscription?.lag === 0n,
  );
}

/** Overwrites the first `text` in the stream's segment. */
function corrupt(data: string, text: string): void {
  for (const name of fs.readdirSync(data, { recursive: true, encoding: "utf8" })) {
    const file = path.join(data, name);
    if (name.includes("journal") || !fs.statSync(file).isFile()) continue;
    const bytes = fs.readFileSync(file);
    const at = bytes.indexOf(text);
    if (bytes.includes(values[1])) fs.writeFileSync(file, bytes.fill(0, at, at + 4));
  }
}

for (const flags of [["--accept-loss"], ["--alone", "--accept-loss"]]) {
  test(`repair ${flags.join(" ")} moves consumers back, except from an intact close`, { timeout }, async () => {
    await using receiver = await startPushReceiver();
    await using cluster = await startCluster({ nodes: 1, standalone: true, args });
    const node = cluster.node("a");
    await consume(node.url, receiver, values);
    await deliverClose(node.url);
    await flush(node.url);
    await node.end("SIGTERM");
    corrupt(node.data, values[1]);
    const { code, stdout, stderr } = await runCli(node.url, ["repair", node.data, ...flags]);
    assert.equal(code, 0, stderr);
    node.start();
    await node.ready();
    await assertNoneSkipped(node.url, receiver, 1n);
    assert.match(stdout.toString(), /: 3 positions moved back/);
    assert.doesNotMatch(stdout.toString(), /close is lost/);
  });
}

test("the plan of a repair names a close that it loses", { timeout }, async () => {
  await using receiver = await startPushReceiver();
  await using cluster = await startCluster({ nodes: 1, standalone: true, args });
  const node = cluster.node("a");
  await consume(node.url, receiver, values);
  await flush(node.url);
  await runOk(node.url, ["streams", "close", stream]);
  await node.end("SIGTERM");
  corrupt(node.data, values[1]);
  const { stdout } = await runCli("", ["repair", node.data]);
  assert.match(stdout.toString(), /its close is lost, so the stream is open again/);
});

test("a subscription to closes misses nothing in a deleted stream that had lost its close", { timeout }, async () => {
  await using receiver = await startPushReceiver();
  await using cluster = await startCluster({ nodes: 1, standalone: true, args });
  const node = cluster.node("a");
  await using client = connect(node.url);
  const { push, log, streams } = client.services;
  const { url, secret } = receiver;
  const status = async () => (await push.getSubscription({ name: "billing" })).subscription;
  await push.setSubscription({ name: "billing", streams: "*", url, secret, events: PushEvents.CLOSES });
  for (const value of values) await log.append({ stream, records: [{ value: Buffer.from(value) }] });
  await flush(node.url);
  await push.resumeSubscription({ name: "billing" });
  await streams.closeStream({ name: stream });
  await until(async () => receiver.requests.length > 0 && (await status())?.lag === 0n);
  await push.pauseSubscription({ name: "billing" });
  await node.end("SIGTERM");
  corrupt(node.data, values[1]);
  await runOk("", ["repair", node.data, "--accept-loss"]);
  node.start();
  await node.ready();
  await log.append({ stream, records: [{}, {}, {}] });
  await streams.deleteStream({ name: stream });
  // This close is missed, so the count shows when both deletions are known.
  await log.append({ stream: "missed", records: [{}], close: true });
  await streams.deleteStream({ name: "missed" });
  await node.restart();
  await until(async () => Boolean((await status())?.deleted));
  assert.equal((await status())?.deleted, 1n);
});

for (const [what, text, end] of variantsOf([
  ["a record", values[1], 1n],
  ["the first checkpoint", stream, 0n],
] as const)) {
  test(`after repair --alone, a stream that loses ${what} accepts appends`, { timeout }, async () => {
    await using receiver = await startPushReceiver();
    await using cluster = await startCluster({ nodes: 1, standalone: true, args });
    const node = cluster.node("a");
    await consume(node.url, receiver, values);
    await node.end("SIGTERM");
    await runOk("", ["repair", node.data, "--alone"]);
    corrupt(node.data, text);
    await runOk("", ["repair", node.data, "--accept-loss"]);
    node.start();
    await node.ready();
    await assertNoneSkipped(node.url, receiver, end);
  });

  test(`the repair of a member that has lost ${what} moves no consumer`, { timeout }, async () => {
    await using receiver = await startPushReceiver();
    await using cluster = await startCluster({ nodes: 3, args });
    const node = cluster.node("a");
    await consume(node.url, receiver, values);
    await lead(node, stream);
    await flush(node.url);
    await node.end("SIGTERM");
    corrupt(node.data, text);
    const printed = await runOk("", ["repair", node.data, "--accept-loss"]);
    node.start();
    await node.ready();
    await using client = connect(node.url);
    const { consumers, push } = client.services;
    const found = {
      cursor: (await consumers.getCursor({ stream, cursor: "billing" })).cursor?.offset,
      group: (await consumers.receiveRecords({ stream, group: "billing", maxRecords: 1 })).records[0]?.offset,
    };
    assert.deepEqual(found, { cursor: 3n, group: 3n });
    await until(async () => (await push.getSubscription({ name: "billing" })).subscription?.lag === 5n);
    assert.doesNotMatch(printed, /moved back|move those|will be (reused|empty)/);
  });
}

test("cluster recover moves consumers back", { timeout }, async () => {
  await using receiver = await startPushReceiver();
  await using cluster = await startCluster({ nodes: 3, args });
  await using client = connect(cluster.node("a").url);
  await client.services.streams.createStream({ name: stream, settings: { replicationFactor: 1n } });
  await until(async () => (await Promise.all(cluster.nodes.map((node) => votesIn(node, stream)))).includes(true));
  const votes = await Promise.all(cluster.nodes.map((node) => votesIn(node, stream)));
  const holder = cluster.node(votes.indexOf(true));
  const [leader = assert.fail(), sender = assert.fail()] = cluster.others(holder);
  await consume(leader.url, receiver, values);
  await lead(leader, "_meta");
  await lead(sender, "_consumers");
  await holder.end("SIGTERM");
  await until(async () => (await runCli(leader.url, ["cluster", "recover", holder.id, "--accept-loss"])).code === 0);
  await assertNoneSkipped(leader.url, receiver, 0n);
});

test(
  "cluster recover is rejected while a node can't move consumers back",
  needsRelease(thirdReleasedCommit),
  async () => {
    const older = { program: releasedProgram(thirdReleasedCommit) };
    await using cluster = await startCluster({ nodes: ["a", older, "c"] });
    const { url } = cluster.node("a");
    await using client = connect(url);
    await client.services.streams.createStream({ name: stream });
    await client.services.consumers.commitCursor({ stream, cursor: "billing" });
    await cluster.end("SIGTERM", ["c"]);
    const { code, stderr } = await runCli(url, ["cluster", "recover", "c", "--accept-loss"]);
    assert.deepEqual([code, /too old to pause it: b/.test(stderr)], [1, true], stderr);
  },
);
