/** Streams that begin at an offset, and `tailrace copy` into three nodes. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, text } from "../../../src/client/index.ts";
import { backupScene } from "../../support/backups.ts";
import { startCli } from "../../support/cli.ts";
import { type Cluster, patientArgs, startCluster } from "../../support/cluster.ts";
import { until } from "../../support/until.ts";

const options = { timeout: 120_000 };
const scene = backupScene();
let cluster: Cluster;
before(async () => {
  cluster = await startCluster({ nodes: 3, args: patientArgs });
}, options);
after(() => cluster?.close());

test("each node creates a stream at its start offset, where readers and groups begin", options, async () => {
  const startOffset = 2n ** 48n;
  for (const { id: name, url } of cluster.nodes) {
    await using tailrace = connect(url, { resolver: async function* () {} });
    const { streams, consumers } = tailrace.services;
    const { stream } = await streams.createStream({ name, startOffset });
    assert.deepEqual([stream?.logStart, stream?.highWatermark], [startOffset, startOffset]);
    assert.equal((await tailrace.stream(name, { codec: text }).append("a")).offset, 2 ** 48);
    const { records } = await consumers.receiveRecords({ stream: name, group: "g", waitMs: 20_000 });
    assert.equal(records[0]?.offset, startOffset);

    assert.equal((await streams.createStream({ name, startOffset })).created, false);
    await assert.rejects(streams.createStream({ name, startOffset: 1n }), /began at another offset/);
    await assert.rejects(streams.createStream({ name: "far", startOffset: startOffset + 1n }), /start_offset/);
  }
});

test("a copy continues when the target's node is killed, and stores each record once", options, async () => {
  const { url } = await scene.start();
  await using source = connect(url);
  await using target = connect(cluster.urls.slice(1));
  const names = ["copied/a", "copied/b", "copied/c"];
  const values = Array.from({ length: 300 }, (_, at) => `${at}`);
  for (const name of names) {
    await source.stream(name, { codec: text }).appendAll(values.map((value) => ({ value })));
    await source.services.streams.trimStream({ name, logStart: 10n });
    await source.services.streams.updateStream({ name, settings: { batchMaxBytes: 100n } });
  }

  const copy = startCli(cluster.urls.join(), ["copy", "copied/*", "--from", url, "--release"]);
  const listed = async () => (await target.services.streams.listStreams({ prefix: "copied/" })).streams;
  await until(async () => (await listed()).some(({ highWatermark }) => highWatermark > 10n), copy.stderr);
  await cluster.node(0).end("SIGKILL");

  const { code, stderr } = await copy.ended;
  assert.equal(code, 0, stderr);
  for (const name of names) {
    const stream = target.stream(name, { codec: text });
    await stream.append("300");
    const read = [];
    for await (const { offset, value } of stream.read()) read.push([offset, value]);
    assert.deepEqual(read, [...values, "300"].map((value) => [Number(value), value]).slice(10));
  }
});
