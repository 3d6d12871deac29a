/** Which clusters are finalized from their start, and so need only a majority for the first use of a feature. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { clusterOf, createMeta } from "../../../src/membership/meta-creation.ts";
import { metaGroup } from "../../../src/stream/meta-log.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { ask, askRpc, Credentials, RpcCaller } from "../../protocols/support/secured-node.ts";
import { run, runOk } from "../../support/backups.ts";
import { patientArgs, startCluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { openFolder, temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { cliCommand } from "../../support/node-process.ts";
import { fourthReleasedCommit, needsRelease, thirdReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { needsIsolation } from "../../support/skip.ts";
import { until } from "../../support/until.ts";

const timeout = 180_000;
const withRelease = { timeout, ...needsRelease(thirdReleasedCommit) };
const folder = temporaryFolder();
const withQuotas = releasedProgram(fourthReleasedCommit);
const released = releasedProgram(thirdReleasedCommit);
const levels = ["level_1", "level_2", "level_3"];

test("three new nodes lose their leader, and each first use succeeds at once", { timeout }, async () => {
  const known = await Credentials.create(path.join(folder, "certs"));
  const admin = await known.certificate("root", { roles: ["admin"] });
  await using cluster = await startCluster({ nodes: 3, tls: known.authority, args: patientArgs });
  let { url } = cluster.node("a");
  const rpc = async (name: string, message: object) => {
    const { status, body } = await askRpc(url, name, message, admin);
    assert.equal(status, 200, body);
    return JSON.parse(body);
  };
  await rpc("LogService/Append", { stream: "a", records: [{}] });
  const before = (await rpc("ClusterService/GetServers", {})).cluster;
  await cluster.node(before.leader).end("SIGKILL");
  url = cluster.node(before.leader === "a" ? "b" : "a").url;

  const due = { name: "tailrace-due", value: btoa("2100-01-01T00:00:00Z") };
  await rpc("LogService/Append", { stream: "a", records: [{ headers: [due] }], close: true });
  await rpc("StreamService/CreateStream", { name: "brief", settings: { idleTtlS: 600 } });
  await rpc("StreamService/ForkStream", { name: "fork", source: "a" });
  assert.equal((await ask(url, { method: "PUT", path: "/v1/stream/put" }, admin)).status, 201);
  await rpc("ConsumerService/SetGroup", { stream: "a", group: "g", deadLetterStream: "brief" });
  await rpc("AccessService/CreateToken", { allow: ["view"], streams: ["a"] });
  await rpc("AccessService/SetPolicy", { policy: JSON.stringify({ rules: [] }) });

  const { blockedBy } = (await rpc("ClusterService/GetServers", {})).cluster.downgrade;
  assert.deepEqual(before.downgrade.blockedBy, levels);
  assert.deepEqual(blockedBy.sort(), [
    "forks",
    ...levels,
    "lifecycle",
    "policy",
    "push",
    "route_setters",
    "token_signers",
    "tokens",
    "view",
  ]);
});

test("a forwarded append doesn't show a stream's settings to a mere writer", { timeout }, async () => {
  const known = await Credentials.create(path.join(folder, "writer-certs"));
  const [admin, writer] = [await known.certificate("root", { roles: ["admin"] }), await known.certificate("writer")];
  await using cluster = await startCluster({ nodes: ["a", { role: "observer" }], tls: known.authority });
  const { url } = cluster.node("b");
  const policy = JSON.stringify({ rules: [{ subject: "cert:writer", allow: ["append"], streams: ["*"] }] });
  await askRpc(url, "AccessService/SetPolicy", { policy }, admin);
  const settings = { recordMaxBytes: 4321, contentType: "application/json" };
  await askRpc(url, "StreamService/CreateStream", { name: "a", settings }, admin);
  const client = new RpcCaller(url, "gRPC", writer);
  for (const method of [LogService.method.append, LogService.method.appendStream]) {
    for (const value of ["x", "x".repeat(5000)]) {
      const { error } = await client.call(method, { stream: "a", records: [{ value: btoa(value) }] });
      assert.match(error?.message ?? "", /doesn't accept the value|over the stream's limit/);
    }
  }
  client.close();
});

test("the first policy names a node that doesn't respond", { timeout }, async () => {
  await using cluster = await startCluster({ nodes: ["a", { role: "observer" }] });
  const { url } = cluster.node("a");
  await cluster.node("b").end("SIGKILL");
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: "{}" };
  const servers = async () => (await fetch(`${url}/tailrace.v1.ClusterService/GetServers`, request)).text();
  await until(async () => /STATE_(SUSPECT|DEAD)/.test(await servers()));
  const { stderr } = await run(url, ["acl", "allow", "anonymous", "administer"]);
  assert.match(stderr, /node b doesn't respond.*without the policy/);
  assert.doesNotMatch(stderr, /node a /);
});

test("a node with an open peer port that missed the first policy exits", { timeout, ...needsIsolation() }, async () => {
  const known = await Credentials.create(path.join(folder, "open-certs"));
  const admin = await known.certificate("root", { roles: ["admin"] });
  await using cluster = await startCluster({ nodes: ["a", { role: "observer" }], start: 1, tls: known.authority });
  const open = cluster.node("b");
  const reachable = ["--peer-listen", `0.0.0.0:${open.peerPort}`, "--advertise-peer", open.peerAddress];
  await open.restart({ clientCa: undefined, args: [...reachable, "--tls-mode", "optional"] });
  open.pause();
  const { status, body } = await askRpc(
    cluster.node("a").url,
    "AccessService/SetPolicy",
    { policy: '{"rules":[]}' },
    admin,
  );
  assert.equal(status, 200, body);
  open.resume();
  await until(
    () => !open.isUp,
    () => open.output,
  );
  const why = /can't enforce the access policy.*Remove --tls-mode optional/;
  assert.match(open.output, why);
  assert.doesNotMatch(open.output, /internal error/);
  await assert.rejects(open.restart(), why);
  await open.restart({ args: reachable });
});

test("a new standalone node is finalized with its peer port, and no older node can join", withRelease, async () => {
  await using cluster = await startCluster({ nodes: [{ standalone: true }, "b"], voters: 1, start: 1 });
  const [node, old] = [cluster.node("a"), cluster.node("b")];
  assert.deepEqual(await blockersAt(node), []);
  await node.restart({ standalone: false });
  assert.deepEqual(await blockersAt(node), levels);

  old.start({ program: released });
  await until(
    () => old.output.includes("founded or finalized by a newer version"),
    () => old.output,
  );
  await old.end("SIGKILL");
  await old.restart({ program: cliCommand });

  const [backup, data] = [path.join(folder, "backup"), path.join(folder, "restored")];
  await runOk(node.url, ["backup", backup]);
  await runOk("", ["restore", backup, data, "--node-id", "a"]);
  await cluster.end("SIGKILL");
  await node.restart({ data });
  assert.deepEqual(await blockersAt(node), levels);
});

test("the restored backup of a new standalone node is finalized with its peer port", { timeout }, async () => {
  await using cluster = await startCluster({ nodes: 1, standalone: true });
  const [node, backup, data] = [cluster.node("a"), path.join(folder, "backup-2"), path.join(folder, "restored-2")];
  await runOk(node.url, ["backup", backup]);
  await runOk("", ["restore", backup, data, "--node-id", "a"]);
  await node.restart({ data, standalone: false });
  assert.deepEqual(await blockersAt(node), levels);
});

test("two founders finalize a cluster that crashed in mid-bootstrap", { timeout }, async () => {
  await using cluster = await startCluster({ nodes: 3 });
  await cluster.end("SIGKILL");
  const survivors = [cluster.node("b"), cluster.node("c")];
  for (const node of survivors) await keepOnlyFirstBatch(node);
  await Promise.all(survivors.map((node) => node.restart()));
  for (const node of survivors) await until(async () => (await blockersAt(node)).includes("level_3"));
});

test("an upgraded standalone node is not finalized with its peer port", withRelease, async () => {
  await using cluster = await startCluster({ nodes: 1, standalone: true, program: released });
  await cluster.node("a").restart({ standalone: false, program: cliCommand });
  assert.deepEqual(await blockersAt(cluster.node("a")), []);
});

test("a cluster with an older founder is finalized only by the command", withRelease, async () => {
  await using cluster = await startCluster({ nodes: ["a", "b", { program: released }] });
  const [{ url }, old] = [cluster.node("a"), cluster.node("c")];
  const finalize = ["cluster", "finalize"];
  assert.match((await run(url, finalize)).stderr, /Cannot finalize the upgrade: .* c \(version /);
  assert.match((await run(old.url, finalize)).stderr, /this node runs an older version/);
  await old.restart({ program: cliCommand });
  await eventually(async () => {
    assert.match(
      (await run(url, ["cluster", "status"])).stdout,
      /^not finalized: .*\n\ndowngrade to 0\.1\.0: possible$/m,
    );
  });
  assert.match(await runOk(url, finalize), /rules out a downgrade/);
  assert.deepEqual(await blockersAt(cluster.node("a")), levels);
});

async function blockersAt({ url }: ClusterNode): Promise<readonly string[]> {
  return JSON.parse(await (await fetch(`${url}/v1/cluster`)).text()).cluster.downgrade.blockedBy ?? [];
}

/** Puts a stopped founder back to the moment before the first election. */
async function keepOnlyFirstBatch({ data }: ClusterNode): Promise<void> {
  const opened = await openFolder(data);
  const { firstBatch } = (await clusterOf(opened)) ?? assert.fail();
  await opened.remove(metaGroup);
  await createMeta(opened, firstBatch);
  await opened.close();
}

test("no quota is set beside a node that would ignore it", withRelease, async () => {
  await using cluster = await startCluster({ nodes: ["a", { program: released }] });
  const { code, stderr } = await run(cluster.node("a").url, ["quotas", "set", "users/", "--streams", "1"]);
  assert.notEqual(code, 0);
  assert.match(stderr, /Cannot set the quota of "users\/\*".*these nodes can't: b/);
});

test("no quota for each stream is set beside a node that would misread it", {
  timeout,
  ...needsRelease(fourthReleasedCommit),
}, async () => {
  await using cluster = await startCluster({ nodes: ["a", { program: withQuotas }] });
  const setAt = async (id: string) =>
    (await run(cluster.node(id).url, ["quotas", "set", "c/{name}", "--bytes", "1MB"])).stderr;
  assert.match(await setAt("a"), /Cannot set the quota of "c\/\{name\}".*these nodes can't: b/);
  assert.match(await setAt("b"), /unknown variable/);
});

test("a close with a reason is not forwarded to a leader that would ignore it", withRelease, async () => {
  await using cluster = await startCluster({ nodes: [{ program: released }, { role: "observer" }] });
  const { url } = cluster.node("b");
  await runOk(url, ["streams", "create", "s"]);
  const { stderr } = await run(url, ["streams", "close", "s", "--reason", "failed"]);
  assert.match(stderr, /Cannot close stream "s" with a reason.*these nodes can't: a/);
  assert.match(await runOk(url, ["streams", "close", "s", "--json"]), /"wasClosed":false,"closeReason":"done"/);
});
