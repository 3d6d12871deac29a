/** The audit log of a cluster: all nodes write to one stream, regardless of which node leads it. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { ClusterService } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { storedEntries } from "../../protocols/support/audited-node.ts";
import { ask, Credentials, RpcCaller } from "../../protocols/support/secured-node.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import { optionsWithPolicy } from "../support/stored-policy.ts";

test("a cluster of three has one _audit, which records each node's requests once", { timeout: 180_000 }, async () => {
  const folder = temporaryFolder();
  const known = await Credentials.create(path.join(folder, "certs"));
  const secured = await optionsWithPolicy(folder, known, { roles: new Map(), rules: [] }, ["a"]);
  const { nodes } = await startCluster(secured);
  const admin = await known.certificate("root", { roles: ["admin"] });
  const output = () => nodes.map((node) => node.output).join("\n");
  const expected: string[] = [];
  const callEach = async (round: string) => {
    for (const [at, { url }] of nodes.entries()) {
      const client = new RpcCaller(url, "gRPC", admin);
      // All but one of the nodes forward this request.
      const name = `${round}/${at}`;
      // Leaders may change meanwhile.
      await until(async () => {
        const { error } = await client.call(StreamService.method.createStream, { name });
        assert.ok(error === undefined || error.code === "unavailable", error?.message);
        return error === undefined;
      }, output);
      client.close();
      assert.equal((await ask(url, { method: "GET", path: "/v1/streams" }, known.none)).status, 401);
      expected.push(name);
    }
  };
  const entries = async (url: string) => {
    const found = await storedEntries(url, admin);
    return found.filter(({ method, outcome }) => method === "StreamService/CreateStream" && outcome === "ok");
  };
  const everywhere = async () => {
    for (const { url } of nodes) {
      await until(async () => (await entries(url)).length >= expected.length, output);
      const found = await entries(url);
      assert.deepEqual(found.map(({ stream }) => stream).sort(), [...expected].sort());
      assert.equal(new Set(found.map(({ node }) => node)).size, nodes.length);
    }
  };
  await callEach("first");
  await everywhere();

  for (const { url } of nodes) {
    const list = await ask(url, { method: "GET", path: "/v1/streams?prefix=_audit" }, admin);
    const streams: { id: string }[] = JSON.parse(list.body).streams;
    assert.equal(streams.length, 1);
  }

  const [node] = nodes;
  assert.ok(node);
  const client = new RpcCaller(node.url, "gRPC", admin);
  for (const { id } of await serversAt(client)) {
    await until(async () => {
      const { error } = await client.call(ClusterService.method.transferLeadership, { stream: "_audit", to: id });
      return error === undefined;
    }, output);
    await callEach(`led-by-${id}`);
  }
  client.close();
  await everywhere();
  await Promise.all(nodes.map((each) => each.end("SIGKILL")));
});

async function serversAt(client: RpcCaller): Promise<readonly { id: string }[]> {
  const { answers } = await client.call(ClusterService.method.getServers, {});
  return (answers[0]?.["servers"] ?? []) as unknown as { id: string }[];
}
