/** The gate `many_streams`, with real processes and release 1e7a800. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { appendBatch } from "../../../src/client/append/append.ts";
import { defaultThresholds } from "../../../src/model/thresholds.ts";
import { startCluster } from "../../support/cluster.ts";
import { openFolder, temporaryFolder } from "../../support/data-folder.ts";
import { longTest } from "../../support/long.ts";
import { createStreams, useManyStreams } from "../../support/many-streams.ts";
import { cliCommand, type NodeProcess, startNode } from "../../support/node-process.ts";
import { needsRelease, secondReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { payloadOf, streamsOf } from "../../support/streams.ts";
import { until } from "../../support/until.ts";
import { appendValue, callRpc, metricAt, untilMetric, valuesAt, voters } from "../support/dormancy.ts";
import { SteadyWriter } from "../support/steady-writer.ts";

const { fewStreamsMax } = defaultThresholds;

const folder = temporaryFolder();
const timeout = 480_000;
const released = needsRelease(secondReleasedCommit);

async function rpc(url: string, name: string, message: object) {
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(message) };
  const response = await fetch(`${url}/tailrace.v1.StreamService/${name}`, request);
  return { status: response.status, ...JSON.parse(await response.text()) };
}

longTest(
  "the release starts with 10,000 streams, but never after stream 10,001",
  { timeout, ...released },
  async () => {
    const [program, data] = [releasedProgram(secondReleasedCommit), path.join(folder, "standalone")];
    const opened = await openFolder(data, undefined, undefined, { journalFileBytes: 64 << 20 });
    const streams = await streamsOf(opened);
    await createStreams(streams, fewStreamsMax);
    streams.stop();
    await opened.close();
    const run = async (node: NodeProcess, ...calls: readonly (readonly [string, string])[]) => {
      try {
        for (const [method, name] of calls) assert.equal((await rpc(node.url, method, { name })).status, 200);
      } finally {
        await node.end("SIGTERM");
      }
    };

    await run(await startNode({ data, program }), ["GetStream", "s9999"]);
    const raised = await startNode({ data, args: ["--streams-max", "10001"] });
    await run(raised, ["CreateStream", "one-more"], ["DeleteStream", "one-more"]);
    await assert.rejects(startNode({ data, program }), /Cannot read the catalogue of streams in _meta/);
  },
);

test("streams become dormant only after the upgrade and the gate, and then get the replicas of a new factor", {
  timeout,
  ...released,
}, async () => {
  const ids = ["a", "b", "c"];
  const cluster = await startCluster({
    nodes: ["a", "b", { program: releasedProgram(secondReleasedCommit) }],
    folder,
  });
  try {
    const last = cluster.node("c");
    await appendValue(last, "idle", "old");
    await last.restart({ program: cliCommand });
    assert.equal(await metricAt(last, "tailrace_groups_dormant"), 0);
    await useManyStreams(cluster.urls);
    await cluster.restart();
    await untilMetric(last, "tailrace_groups_dormant", 1);
    await appendValue(last, "idle", "new", { expectedOffset: "1" });
    await callRpc(last, "StreamService/DeleteStream", { name: "idle" });

    const url = cluster.node("a").url;
    const votersOf = async (name: string) => (await rpc(url, "GetStream", { name })).stream?.replicas?.voters ?? [];
    // Each node gets one of these streams, so two of the marks are forwarded.
    for (const name of ids) await rpc(url, "CreateStream", { name, settings: { replicationFactor: 1 } });
    assert.deepEqual((await Promise.all(ids.map(votersOf))).flat().sort(), ids);
    for (const name of ids)
      assert.equal((await rpc(url, "UpdateStream", { name, settings: { replicationFactor: 3 } })).status, 200);
    for (const name of ids) await until(async () => (await votersOf(name)).length === 3);
  } finally {
    await cluster.close();
  }
});

longTest(
  "a rolling upgrade from the release ends with dormant streams, and fails no append",
  {
    timeout,
    ...released,
  },
  async (t) => {
    const program = releasedProgram(secondReleasedCommit);
    const root = fs.mkdtempSync(path.join(folder, "upgrade-"));
    const cluster = await startCluster({ nodes: voters, folder: root, program });
    t.after(() => cluster.close());
    const idle = Array.from({ length: 12 }, (_, at) => `idle/${at}`);
    for (const name of idle) await appendValue(cluster.node("a"), name, "old");
    const writers = voters.map((id) => {
      const { client, close } = connectTo(cluster.node(id).url);
      const stream = `from/${id}`;
      const append = (producer: { id: Buffer; sequence: number }) =>
        appendBatch(client, { stream, payload: payloadOf(`${producer.sequence}`), producer });
      return new SteadyWriter(stream, append, close);
    });
    const roll = async (afterEach: (id: string) => Promise<void>) => {
      for (const id of voters) {
        await cluster.node(id).restart({ program: cliCommand, args: ["--streams-max", "20000"] });
        await Promise.all(writers.map((writer) => writer.appendMore()));
        await afterEach(id);
      }
    };
    await roll(async (id) => assert.equal(await metricAt(cluster.node(id), "tailrace_groups_dormant"), 0));
    await useManyStreams(cluster.urls);
    await roll(async () => {});
    for (const id of voters) await untilMetric(cluster.node(id), "tailrace_groups_dormant", idle.length);

    for (const writer of writers) await writer.stop();
    for (const { stream, acknowledged } of writers) {
      const { highWatermark } = await callRpc(cluster.node("b"), "LogService/Read", {
        stream,
        consistency: "CONSISTENCY_LINEARIZABLE",
      });
      assert.equal(highWatermark, `${acknowledged}`);
    }
    for (const name of idle) {
      assert.deepEqual(await valuesAt(cluster.node("c"), name), ["old"]);
      await appendValue(cluster.node("b"), name, "new", { expectedOffset: "1" });
    }
  },
);
