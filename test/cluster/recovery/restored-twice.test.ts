import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { runCli } from "../../support/cli.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { votesIn } from "../support/servers.ts";

const folder = temporaryFolder();
const page = async ({ url }: ClusterNode, name: string) =>
  await fetch(`${url}/${name}`).then(
    (response) => response.text(),
    () => "",
  );
const append = ({ url }: ClusterNode) => fetch(`${url}/v1/streams/orders/records`, { method: "POST", body: "x" });
const rpc = ({ url }: ClusterNode, method: string, request: object) =>
  fetch(`${url}/tailrace.v1.${method}`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(request),
  });
const cursor = { stream: "orders", cursor: "billing" };
const group = { stream: "orders", group: "mail" };
const changes = {
  "ConsumerService/SetCursor": { ...cursor, offset: "0" },
  "ConsumerService/CommitCursor": { ...cursor, offset: "1" },
  "ConsumerService/DeleteCursor": cursor,
  "ConsumerService/SetGroup": group,
  "ConsumerService/ReceiveRecords": group,
  "ConsumerService/DeleteGroup": group,
  "LogService/Append": { stream: "appended", records: [{}] },
  "StreamService/CreateStream": { name: "created" },
  "StreamService/DeleteStream": { name: "orders" },
};

test("nodes that each restored one backup reject changes and say why, until one is left", {
  timeout: 180_000,
}, async () => {
  await withCluster({ nodes: 3, voters: 1, start: 1, folder }, async (cluster) => {
    const { nodes } = cluster;
    const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
    const place = path.join(folder, "backups");
    assert.ok((await append(a)).ok);
    assert.ok((await rpc(a, "ConsumerService/SetCursor", { ...cursor, offset: "1" })).ok);
    assert.ok((await rpc(a, "ConsumerService/SetGroup", group)).ok);
    assert.equal((await runCli(a.url, ["backup", place])).code, 0);
    await a.end("SIGKILL");
    fs.rmSync(a.data, { recursive: true });
    for (const { id, data } of nodes) {
      assert.equal((await runCli(a.url, ["restore", place, data, "--node-id", id])).code, 0);
    }

    for (const node of nodes) node.start();
    for (const node of nodes) {
      await until(async () => /^tailrace_seeds_in_other_clusters 2$/m.test(await page(node, "metrics")));
      await until(async () => /"ready":false,"reason":"2 seeds belong to other/.test(await page(node, "readyz")));
      const rejected = await append(node);
      assert.equal(rejected.status, 503);
      assert.match(await rejected.text(), /2 seeds belong to other clusters.*restored on several nodes/);
    }
    for (const [method, request] of Object.entries(changes)) {
      assert.match(await (await rpc(b, method, request)).text(), /"unavailable".*seeds belong to other/, method);
    }
    assert.match(await (await rpc(b, "ConsumerService/GetCursor", cursor)).text(), /"offset":"1"/);
    assert.match(await (await rpc(b, "ConsumerService/ListGroups", {})).text(), /"mail"/);
    assert.doesNotMatch(await page(b, "v1/streams"), /"name":"(appended|created)"/);
    // A reader may create its stream first, in case it is missing.
    assert.ok((await rpc(b, "StreamService/CreateStream", { name: "orders" })).ok);
    const { client, close } = connectTo(b.url);
    const appends = async function* () {
      yield { stream: "orders", records: [{}] };
    };
    const pipelined = async () => {
      for await (const response of client.log.appendStream(appends()))
        assert.fail(`appended at ${response.appended?.startOffset}`);
    };
    await assert.rejects(pipelined().finally(close), /seeds belong to other clusters/);
    const { code, stdout } = await runCli(a.url, ["cluster", "status"]);
    assert.equal(code, 1);
    assert.match(stdout.toString(), /^problem: Node a is degraded: 2 seeds belong to other clusters: node "b" at /m);

    for (const node of [b, c]) {
      await node.end("SIGKILL");
      fs.rmSync(node.data, { recursive: true });
    }
    for (const node of [b, c]) node.start();
    await Promise.all(nodes.map((node) => node.ready()));
    for (const node of nodes) await until(() => votesIn(node, "orders"));
    await until(async () => (await page(a, "readyz")).trim() === '{"ready":true}');
    assert.ok((await append(a)).ok);
  });
});
