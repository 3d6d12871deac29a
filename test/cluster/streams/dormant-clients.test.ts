/** Clients of many streams after a restart, when every group is dormant. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import * as fs from "node:fs";
import { after, before, test } from "node:test";
import { connect, type Tailrace, text } from "../../../src/client/index.ts";
import { StreamState } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { backUp, backupScene, valuesOf } from "../../support/backups.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { useManyStreams } from "../../support/many-streams.ts";
import { startPushReceiver } from "../../support/push-receiver.ts";
import { untilMetric } from "../support/dormancy.ts";

const scene = backupScene();
const options = { timeout: 240_000 };
const ids = ["a", "b", "c"];
/** Each test has streams of its own, so that no earlier test has woken them. */
const prefixes = ["listed/", "followed/", "pushed/", "open/", "closed/"];
const namesBelow = (prefix: string) => [0, 1, 2, 3, 4, 5].map((number) => prefix + number);
let cluster: Cluster;
let client: Tailrace;

before(async () => {
  const key = scene.newPath();
  fs.writeFileSync(key, randomBytes(32).toString("base64"), { mode: 0o600 });
  const args = ["--push-key", key, "--push-allow", "127.0.0.1/32"];
  cluster = await startCluster({ nodes: ids, args });
  await useManyStreams(cluster.urls);
  const writer = connect(cluster.node("a").url);
  await Promise.all(prefixes.flatMap(namesBelow).map((name) => writer.stream(name, { codec: text }).append(name)));
  await Promise.all(namesBelow("closed/").map((name) => writer.services.streams.closeStream({ name })));
  await writer.close();
  await cluster.end("SIGTERM", ids);
  await cluster.start(ids);
  // A follower that lagged at the stop wakes its groups to catch up. They are dormant again some seconds later.
  for (const node of cluster.nodes) await untilMetric(node, "tailrace_groups_queued", 0);
  for (const node of cluster.nodes)
    await untilMetric(node, "tailrace_groups_dormant", prefixes.flatMap(namesBelow).length);
  client = connect(cluster.node("a").url);
}, options);

after(async () => {
  await client?.close();
  await cluster?.close();
});

// This test is first, because the streams that others wake would fall asleep while it counts.
test("a backup has all dormant streams, and elects no leader for the closed ones", options, async () => {
  const [node, place] = [{ url: cluster.node("a").url }, scene.newPath()];
  const dormant = async () => {
    const metrics = await (await fetch(`${node.url}/metrics`)).text();
    return Number(/^tailrace_groups_dormant (\d+)/m.exec(metrics)?.[1]);
  };
  const before = await dormant();
  assert.ok(before >= prefixes.flatMap(namesBelow).length, `only ${before} are dormant`);
  await backUp(node, place, "--streams", "closed/*");
  assert.equal(await dormant(), before);
  await backUp(node, place, "--streams", "open/*,closed/*");
  const restored = await scene.restored(place);
  for (const name of ["open/", "closed/"].flatMap(namesBelow))
    assert.deepEqual(await valuesOf(restored, name), [`0:${name}`]);
  const { cluster: facts } = await restored.services.cluster.getServers({});
  assert.ok(facts?.downgrade?.blockedBy.includes("many_streams"));
  await restored.close();
});

test("a listing describes and previews dormant streams", options, async () => {
  const { streams } = await client.services.streams.listStreams({ prefix: "listed/", previewBytes: 100 });
  assert.deepEqual(
    streams.map(({ name, state, highWatermark, preview }) => [
      name,
      state,
      highWatermark,
      new TextDecoder().decode(preview),
    ]),
    namesBelow("listed/").map((name) => [name, StreamState.UNSPECIFIED, 1n, name]),
  );
});

test("follow(prefix) delivers the records of dormant streams, and then new ones", options, async () => {
  const names = namesBelow("followed/");
  const values: string[] = [];
  for await (const { value } of client.follow("followed/", { codec: text })) {
    values.push(value);
    if (values.length === names.length) await client.stream("followed/3", { codec: text }).append("new");
    if (value === "new") break;
  }
  assert.deepEqual(values.sort(), [...names, "new"]);
});

test("a subscription pushes the records of dormant streams", options, async () => {
  await using endpoint = await startPushReceiver();
  const { url, secret } = endpoint;
  const from = { seconds: 1n };
  await client.services.push.setSubscription({ name: "hook", streams: "pushed/*", url, secret, from });
  const names = namesBelow("pushed/");
  assert.deepEqual((await endpoint.records(names.length)).map(({ value }) => value).sort(), names);
});
