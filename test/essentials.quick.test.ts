/** One pass through each main part, with real processes. The system tests try each of them in depth. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { connect, text } from "../src/client/index.ts";
import { ServerState } from "../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { untilDead, untilReported, votesIn } from "./cluster/support/servers.ts";
import { allCallers } from "./protocols/support/callers.ts";
import { ask, askRpc, type Credential, Credentials } from "./protocols/support/secured-node.ts";
import { runCli } from "./support/cli.ts";
import { startCluster } from "./support/cluster.ts";
import { temporaryFolder } from "./support/data-folder.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "./support/runtimes.ts";
import { unless } from "./support/skip.ts";
import { until } from "./support/until.ts";

const folder = temporaryFolder();
before(() => compileForNode());
after(removeCompiled);

for (const { runtime, program } of runtimePrograms) {
  describe(`a node on ${runtime}`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
    test("takes gRPC, gRPC-Web, JSON and the command line on one port, and keeps all after kill -9", async () => {
      await using cluster = await startCluster({ nodes: 1, standalone: true, program });
      const { url } = cluster.node("a");
      let expected = "";
      for (const caller of allCallers(url)) {
        const request = { stream: "s", records: [{ value: btoa(caller.name) }] };
        const { error } = await caller.call("LogService/Append", request).finally(() => caller.close());
        assert.equal(error, undefined, caller.name);
        expected += `${caller.name}\n`;
      }
      const appended = await runCli(url, ["append", "s"], Buffer.from("command line\n"), program);
      assert.equal(appended.code, 0, appended.stderr);

      await cluster.end("SIGKILL");
      await cluster.start();
      const read = await runCli(url, ["read", "s"], undefined, program);
      assert.equal(read.stdout.toString(), `${expected}command line\n`, read.stderr);
    });
  });
}

test("a node with TLS lets each certificate do only what the policy allows", async () => {
  const known = await Credentials.create(path.join(folder, "certs"));
  await using cluster = await startCluster({ nodes: 1, standalone: true, tls: known.authority });
  const { url } = cluster.node("a");
  const admin = await known.certificate("root", { roles: ["admin"] });
  const rules = [
    { subject: "role:admin", allow: ["administer"] },
    { subject: "cert:ana", allow: ["create", "append"], streams: ["ana-*"] },
  ];
  const set = await askRpc(url, "AccessService/SetPolicy", { policy: JSON.stringify({ rules }) }, admin);
  assert.equal(set.status, 200, set.body);

  const append = async (stream: string, caller: Credential) =>
    (await ask(url, { method: "POST", path: `/v1/streams/${stream}/records`, body: "x" }, caller)).status;
  const [ana, bo] = [await known.certificate("ana"), await known.certificate("bo")];
  assert.deepEqual(
    [
      await append("ana-1", ana),
      await append("bo-1", ana),
      await append("ana-1", bo),
      await append("ana-1", known.none),
    ],
    [200, 403, 403, 401],
  );
});

test("three nodes notice by gossip that the leader was killed, and a client continues without a gap", async () => {
  await using cluster = await startCluster({ nodes: 3 });
  for (const node of cluster.nodes) {
    await untilReported(node, "all three are alive", ({ servers }) => {
      return servers.filter(({ state }) => state === ServerState.ALIVE).length === 3;
    });
  }
  await using client = connect(cluster.urls);
  const stream = client.stream("orders", { codec: text });
  await stream.append("before");
  for (const node of cluster.nodes) await until(() => votesIn(node, "orders"));

  const leader = await cluster.leaderOf("orders");
  await leader.end("SIGKILL");
  assert.equal((await stream.append("after")).offset, 1);
  for (const node of cluster.others(leader)) await untilDead(node, leader.id);

  await leader.restart();
  await until(async () => (await runCli(leader.url, ["read", "orders"])).stdout.toString() === "before\nafter\n");
});
