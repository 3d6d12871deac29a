/** Snapshots through leaders, followers, an observer and nodes without a copy. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, before, test } from "node:test";
import { defaultLimits } from "../../../src/model/limits.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { RpcCaller, rpcProtocols } from "../../protocols/support/secured-node.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { JsonRpcs } from "../../support/fork-cases.ts";
import { variantsOf } from "../../support/long.ts";
import { useManyStreams } from "../../support/many-streams.ts";
import { until } from "../../support/until.ts";

const options = { timeout: 180_000 };
let cluster: Cluster;
const at = (node: string) => new JsonRpcs(() => cluster.node(node).url);
const get = (node: string, name: string, more = {}) => at(node).call("StreamService/GetSnapshot", { name, ...more });

async function save(node: string, name: string, offset: number, value: string): Promise<void> {
  assert.equal((await at(node).call("StreamService/SetSnapshot", { name, offset, value })).message, undefined);
}

before(async () => {
  cluster = await startCluster({ nodes: ["a", "b", "c", { id: "d", role: "observer" }] });
  await useManyStreams(cluster.urls);
}, options);
after(() => cluster.close());

test("each node saves and serves snapshots, also of a closed stream", options, async () => {
  const ids = cluster.nodes.map(({ id }) => id);
  await at("a").create("doc", ["a", "b", "c"], { replicationFactor: 2 });
  await at("a").append("doc", ["d"], { close: true });
  for (const [index, writer] of ids.entries()) {
    const value = btoa(writer);
    await save(writer, "doc", index + 1, value);
    for (const reader of ids) {
      assert.equal((await get(reader, "doc", { atLeastOffset: index + 1 })).value, value);
      assert.equal((await get(reader, "doc", { linearizable: true })).value, value);
      await until(async () => (await get(reader, "doc")).value === value);
    }
  }
});

test("the largest snapshot is forwarded and replicated, in every protocol", options, async () => {
  const name = "large";
  await at("a").create(name, ["a"], { replicationFactor: 2 });
  const { voters } = (await at("a").get(name)).stream.replicas;
  const { url } = cluster.node(["a", "b", "c"].find((id) => !voters.includes(id)) ?? "");
  for (const protocol of variantsOf(rpcProtocols)) {
    const caller = new RpcCaller(url, protocol, { tls: {}, headers: {} });
    const value = randomBytes(defaultLimits.batchMaxBytes).toString("base64");
    const saved = await caller.call(StreamService.method.setSnapshot, { name, offset: 1, value });
    const got = await caller.call(StreamService.method.getSnapshot, { name, linearizable: true });
    caller.close();
    assert.deepEqual(
      [saved.error, got.error, got.answers[0]?.["value"] === value],
      [undefined, undefined, true],
      protocol,
    );
  }
  const body = randomBytes(defaultLimits.batchMaxBytes);
  assert.equal((await fetch(`${url}/v1/snapshots/large?offset=1`, { method: "PUT", body })).status, 200);
  for (const each of cluster.urls)
    await until(async () => body.equals(Buffer.from(await (await fetch(`${each}/v1/snapshots/large`)).arrayBuffer())));
});

test(
  "a replica of a closed stream gets the snapshot that it missed, and serves it without a majority",
  options,
  async () => {
    await at("a").create("closed", ["a"]);
    await at("a").append("closed", ["b"], { close: true });
    await save("c", "closed", 1, btoa("old"));
    await cluster.end("SIGTERM", ["c"]);
    await save("a", "closed", 2, btoa("new"));
    await cluster.start(["c"]);
    assert.equal((await get("c", "closed", { atLeastOffset: 2 })).value, btoa("new"));
    await until(async () => (await get("c", "closed")).value === btoa("new"));
    await cluster.end("SIGKILL", ["a", "b"]);
    assert.equal((await get("c", "closed", { atLeastOffset: 2 })).value, btoa("new"));
    await until(async () => (await get("c", "closed")).stale === true);
  },
);
