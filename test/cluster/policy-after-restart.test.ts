/** Nodes that may not know the access policy, and calls that wait while their caller loses its rights. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { after, before, describe, test } from "node:test";
import { bearer, type Credential } from "../protocols/support/secured-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { until } from "../support/until.ts";
import { RestartableCluster } from "./support/restartable-cluster.ts";

const timeout = 180_000;
const folder = temporaryFolder();

describe("a cluster that blocks an administrator", () => {
  let cluster: RestartableCluster;
  let blocked: Credential;
  let reader: Credential;
  before(
    async () => {
      cluster = await RestartableCluster.start(folder, () => ({ args: ["--leader-max-wait-ms", "9000"] }));
      blocked = await cluster.known.certificate("thief", { roles: ["admin"] });
      reader = await cluster.known.certificate("reader");
      const rules = [
        { subject: "cert:reader", allow: ["read"], streams: ["*"] },
        { subject: "cert:reader", allow: ["observe"] },
      ];
      const policy = JSON.stringify({ blocked: ["cert:thief"], rules });
      assert.equal((await cluster.rpc(0, "StreamService/CreateStream", { name: "kept" })).status, 200);
      assert.equal((await cluster.rpc(0, "AccessService/SetPolicy", { policy })).status, 200);
      for (const at of [0, 1, 2]) await until(async () => (await statuses(at, blocked)).metrics === 403);
    },
    { timeout },
  );
  after(() => cluster.kill(0, 1, 2));

  async function statuses(at: number, credential: Credential) {
    const get = async (path: string) => (await cluster.ask(at, { method: "GET", path }, credential)).status;
    return {
      metrics: await get("/metrics"),
      log: (await cluster.rpc(at, "DebugService/GetRecentLog", {}, credential)).status,
      list: await get("/v1/streams"),
      records: await get("/v1/streams/kept/records"),
      health: await get("/healthz"),
      seesReason: (await cluster.ask(at, { method: "GET", path: "/readyz" }, credential)).body.includes("reason"),
    };
  }

  const closed = { metrics: 503, log: 503, list: 503, records: 503, health: 200, seesReason: false };

  test("an append that waits for a leader fails when its token is revoked", { timeout }, async () => {
    const settings = { replicationFactor: 1 };
    await cluster.rpc(0, "StreamService/CreateStream", { name: "solo", settings });
    const append = { method: "POST", path: "/v1/streams/solo/records", body: "a" };
    assert.ok((await cluster.ask(0, append)).status < 300);
    const { servers } = JSON.parse((await cluster.rpc(0, "ClusterService/GetServers", {})).body);
    const holds = servers.map((server: { holds: string }) => Number(server.holds));
    const holder = Number(servers[holds.indexOf(Math.max(...holds))].id.slice(1));
    const other = (holder + 1) % 3;
    const created = await cluster.rpc(other, "AccessService/CreateToken", { allow: ["append"], streams: ["solo"] });
    const { token, accessToken } = JSON.parse(created.body);
    await cluster.kill(holder);
    await until(async () => (await cluster.rpc(other, "AccessService/ListTokens", {})).status === 200);

    const waiting = cluster.ask(other, append, bearer(cluster.known.none, token));
    await until(async () =>
      /^tailrace_open_calls [1-9]/m.test((await cluster.ask(other, { method: "GET", path: "/metrics" })).body),
    );
    assert.equal((await cluster.rpc(other, "AccessService/RevokeToken", { id: accessToken.id })).status, 200);
    await cluster.start(holder);
    assert.equal((await waiting).status, 401);
    await cluster.ready(holder);
  });

  test("nodes that restart without a majority let nobody around the policy", { timeout }, async () => {
    await cluster.kill(0, 1, 2);
    fs.rmSync(cluster.data(1), { recursive: true });
    await cluster.start(0);
    await cluster.start(1);
    // The wiped node restarts before it has heard from a leader, with a catalogue that may lack the policy.
    await cluster.logs(1, "Joined the cluster");
    assert.deepEqual(await statuses(1, blocked), closed);
    await cluster.kill(1);
    await cluster.start(1, { authenticates: false });
    await cluster.logs(0, "Serving at");
    await cluster.logs(1, "Serving at");

    assert.deepEqual(await statuses(0, blocked), closed);
    assert.deepEqual(await statuses(0, reader), { ...closed, metrics: 200, seesReason: true });
    assert.deepEqual(await statuses(1, cluster.known.none), closed);
    const status = JSON.parse((await cluster.rpc(0, "ClusterService/GetServers", {}, reader)).body).cluster;
    assert.notDeepEqual(status.downgrade, { version: "0.1.0" }, "the policy rules out a downgrade");
    const deleting = cluster.ask(0, { method: "DELETE", path: "/v1/streams/kept" }, blocked);

    await cluster.start(2);
    assert.equal((await deleting).status, 503);
    await cluster.ready(0);
    assert.equal((await statuses(0, blocked)).metrics, 403);
    assert.equal((await statuses(0, reader)).records, 200);
  });
});
