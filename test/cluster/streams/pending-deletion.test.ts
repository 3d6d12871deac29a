/** A deletion is recorded, but the cluster's leader can't reach the stream's leader to complete it. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { startCli } from "../../support/cli.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { callRpc } from "../support/dormancy.ts";
import { separateHosts, whyNoCuts } from "../support/hosts.ts";
import { isGone, rest } from "../support/rest-calls.ts";
import { catalogueLeader } from "../support/servers.ts";

const options = { ...unless(whyNoCuts === undefined, whyNoCuts ?? ""), timeout: 150_000 };
const [completes, nameTaken, gone] = [/^503 .*will complete/, /^503 .*still being deleted/, /^404 .*being deleted/];
const rpc = (name: string) => `POST tailrace.v1.${name}`;
const requests: readonly (readonly [RegExp, string, object?])[] = [
  [completes, "DELETE v1/streams/s"],
  [completes, "DELETE v1/stream/s"],
  [nameTaken, "PUT v1/streams/s", { replicationFactor: 1 }],
  [nameTaken, "PUT v1/stream/s"],
  [nameTaken, "POST v1/streams/s/records", {}],
  [nameTaken, rpc("LogService/Append"), { stream: "s", records: [{ value: btoa("1") }] }],
  [nameTaken, "POST v1/forks?source=other&name=s"],
  [gone, "POST v1/stream/s", {}],
  [gone, "POST v1/forks?source=s&name=fork"],
  [gone, "PATCH v1/streams/s", { retentionAgeS: 1000 }],
  [gone, "PUT v1/snapshots/s?offset=1", {}],
  [gone, "DELETE v1/streams/s/records?before=0"],
  [gone, "POST v1/keep-alive?stream=s"],
  [gone, rpc("StreamService/CloseStream"), { name: "s" }],
  [gone, rpc("LogService/Fence"), { stream: "s", token: btoa("t") }],
  [gone, rpc("ConsumerService/CommitCursor"), { stream: "s", cursor: "c", offset: 1 }],
  [gone, rpc("ConsumerService/SetGroup"), { stream: "s", group: "g" }],
  [gone, rpc("ConsumerService/ReceiveRecords"), { stream: "s", group: "g" }],
];

async function send(node: ClusterNode, line: string, body?: object): Promise<string> {
  const [method = "", target] = line.split(" ");
  const headers = { "content-type": "application/json" };
  const response = await fetch(`${node.url}/${target}`, { method, headers, body: body ? JSON.stringify(body) : null });
  return `${response.status} ${await response.text()}`;
}

test("a node that knows of a pending deletion accepts no change, and says that it will complete", options, () =>
  withCluster({ nodes: 3, network: separateHosts }, async (cluster) => {
    await rest(cluster.node("a"), "POST", "streams/other/records", "1");
    const leader = cluster.node(await catalogueLeader(cluster.node("a")));
    const [holder = assert.fail(), third = assert.fail()] = cluster.others(leader);
    // With one replica, the cut can't move the stream's leadership. A stream usually begins at its writer.
    for (const [stream, node] of [
      ["other", third],
      ["s", holder],
    ] as const) {
      const settings = { replicationFactor: 1, contentType: "application/json" };
      await until(async () => {
        await rest(node, "DELETE", `streams/${stream}`);
        await callRpc(node, "LogService/Append", { stream, settings, records: [{ value: btoa("1") }] });
        return (await cluster.leaderOf(stream)) === node;
      });
    }
    const writer = startCli(third.url, ["append", "s"]);
    await writer.write(Buffer.from("2\n"));
    await until(async () => (await rest(third, "GET", "streams/s")).highWatermark === "2");
    const links = cluster.linksBetween([leader], [holder]);
    await cluster.hosts.cut(links);

    assert.match(
      await send(third, "DELETE v1/streams/s")
        .finally(() => writer.write(Buffer.from("3\n")))
        .finally(writer.closeInput),
      completes,
    );
    assert.match((await writer.ended).stderr, /being deleted/);
    const wrong = [leader, third].flatMap((node) =>
      requests.map(async ([expected, line, body]) => {
        const answer = await send(node, line, body);
        return expected.test(answer) ? [] : `${node.id}: ${line}: ${answer}`;
      }),
    );
    assert.deepEqual((await Promise.all(wrong)).flat(), []);
    assert.equal((await rest(third, "GET", "streams/s")).state, "STREAM_STATE_DELETING");

    await cluster.hosts.heal(links);
    await until(() => isGone(leader, "s"));
    assert.equal((await rest(third, "POST", "streams/s/records", "new")).startOffset, "0");
  }),
);
