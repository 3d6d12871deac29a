/** Live readers are served by the node that they called. Their number doesn't change what it asks of other nodes. */
import assert from "node:assert/strict";
import * as fs from "node:fs/promises";
import { test } from "node:test";
import { Forward } from "../../../src/peer/forward.ts";
import { appendLines } from "../../support/events.ts";
import { liveForms, marked, readLive } from "../../support/live-readers.ts";
import { watchCalls } from "../../support/method-calls.ts";
import { Metrics } from "../../support/metrics.ts";
import { until } from "../../support/until.ts";
import { temporaryFolder } from "../support/node.ts";
import { newCluster, ServedNode } from "../support/served-node.ts";

const stream = "live";
const warmUpRecords = 2;
const records = 10;

const cases = [
  { name: "a node that follows with a copy calls no other node", holders: ["a", "b", "c"], callsMax: 0 },
  // The spare calls are for polls that expire on a slow machine.
  { name: "a node without a copy has one poll for all of them", holders: ["c"], callsMax: records + 3 },
];

for (const { name, holders, callsMax } of cases) {
  test(`live readers of every form: ${name}`, { timeout: 120_000 }, async () => {
    const cluster = await newCluster(await temporaryFolder(), ["a", "b", "c"], { forwardMaxMs: 60_000 });
    const nodes = await Promise.all(cluster.ids.map((id) => ServedNode.start(cluster, id)));
    cluster.place = () => holders;
    await appendLines(nodes[0]?.url ?? "", stream, "old");
    await until(() => nodes.every((node) => node.has(stream) === holders.includes(node.id)));
    await until(() => nodes.some((node) => node.has(stream) && node.leads(stream)));
    const leader = nodes.find((node) => node.has(stream) && node.leads(stream)) ?? assert.fail();
    const { url } = nodes.find((node) => node !== leader) ?? assert.fail();
    const readers = [1, 2, 3].flatMap(() => liveForms.map((form) => readLive(form, { url, stream, offset: 1 })));
    const sent: number[] = [];
    const deliver = async (count: number) => {
      for (let left = count; left > 0; left--) {
        await until(async () => (await Metrics.of(url)).get("tailrace_open_calls") >= readers.length);
        await appendLines(leader.url, stream, marked(sent.length));
        sent.push(sent.length);
        await until(() => readers.every(({ marks }) => marks.length === sent.length));
      }
    };
    const calls: unknown[] = [];
    let stop = () => {};
    const beganMs = performance.now();
    try {
      await deliver(warmUpRecords);
      stop = watchCalls(Forward.prototype, "call", ([, path]) => calls.push(path));
      await deliver(records);
    } finally {
      stop();
      for (const reader of readers) await reader.close();
      for (const node of nodes) await node.kill();
      await fs.rm(cluster.path, { recursive: true });
    }
    for (const { marks, form } of readers) assert.deepEqual(marks, sent, form);
    // The cache time of Durable Streams needs the stream's settings, once a second.
    const described = calls.filter((call) => String(call).endsWith("/GetStream")).length;
    assert.ok(described <= 1 + (performance.now() - beganMs) / 1000, `${described} descriptions`);
    assert.ok(
      calls.length - described <= callsMax,
      `${calls.length} calls for ${records} records: ${[...new Set(calls)]}`,
    );
  });
}
