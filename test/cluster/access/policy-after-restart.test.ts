/** Nodes that may not know the access policy, and calls that wait while their caller loses its rights. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { after, before, describe, test } from "node:test";
import {
  ask,
  askRpc,
  bearer,
  type Credential,
  Credentials,
  type RestRequest,
} from "../../protocols/support/secured-node.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";

const timeout = 180_000;
const known = await Credentials.create(temporaryFolder());
const admin = await known.certificate("root", { roles: ["admin"] });

describe("a cluster that blocks an administrator", () => {
  let cluster: Cluster;
  let blocked: Credential;
  let reader: Credential;
  before(
    async () => {
      const args = ["--leader-max-wait-ms", "9000"];
      cluster = await startCluster({ nodes: ["n0", "n1", "n2"], tls: known.authority, args });
      blocked = await known.certificate("thief", { roles: ["admin"] });
      reader = await known.certificate("reader");
      const rules = [
        { subject: "cert:reader", allow: ["read"], streams: ["*"] },
        { subject: "cert:reader", allow: ["observe"] },
      ];
      const policy = JSON.stringify({ blocked: ["cert:thief"], rules });
      assert.equal((await rpc(0, "StreamService/CreateStream", { name: "kept" })).status, 200);
      assert.equal((await rpc(0, "AccessService/SetPolicy", { policy })).status, 200);
      for (const at of [0, 1, 2]) await until(async () => (await statuses(at, blocked)).metrics === 403);
    },
    { timeout },
  );
  after(() => cluster.close());

  const rest = (at: number, request: RestRequest, credential = admin) => ask(cluster.node(at).url, request, credential);
  const rpc = (at: number, name: string, message: object, credential = admin) =>
    askRpc(cluster.node(at).url, name, message, credential);

  async function statuses(at: number, credential: Credential) {
    const get = async (path: string) => (await rest(at, { method: "GET", path }, credential)).status;
    return {
      metrics: await get("/metrics"),
      log: (await rpc(at, "DebugService/GetRecentLog", {}, credential)).status,
      list: await get("/v1/streams"),
      records: await get("/v1/streams/kept/records"),
      health: await get("/healthz"),
      seesReason: (await rest(at, { method: "GET", path: "/readyz" }, credential)).body.includes("reason"),
    };
  }

  const closed = { metrics: 503, log: 503, list: 503, records: 503, health: 200, seesReason: false };

  test("an append that waits for a leader fails when its token is revoked", { timeout }, async () => {
    const settings = { replicationFactor: 1 };
    await rpc(0, "StreamService/CreateStream", { name: "solo", settings });
    const append = { method: "POST", path: "/v1/streams/solo/records", body: "a" };
    assert.ok((await rest(0, append)).status < 300);
    const { servers } = JSON.parse((await rpc(0, "ClusterService/GetServers", {})).body);
    const holds = servers.map((server: { holds: string }) => Number(server.holds));
    const holder = Number(servers[holds.indexOf(Math.max(...holds))].id.slice(1));
    const other = (holder + 1) % 3;
    const created = await rpc(other, "AccessService/CreateToken", { allow: ["append"], streams: ["solo"] });
    const { token, accessToken } = JSON.parse(created.body);
    await cluster.node(holder).end("SIGKILL");
    await until(async () => (await rpc(other, "AccessService/ListTokens", {})).status === 200);

    const waiting = rest(other, append, bearer(known.none, token));
    await until(async () =>
      /^tailrace_open_calls [1-9]/m.test((await rest(other, { method: "GET", path: "/metrics" })).body),
    );
    assert.equal((await rpc(other, "AccessService/RevokeToken", { id: accessToken.id })).status, 200);
    cluster.node(holder).start();
    assert.equal((await waiting).status, 401);
    await cluster.node(holder).ready();
  });

  test("nodes that restart without a majority let nobody around the policy", { timeout }, async () => {
    await cluster.end("SIGKILL");
    fs.rmSync(cluster.node(1).data, { recursive: true });
    cluster.node(0).start();
    cluster.node(1).start();
    // The wiped node restarts before it has heard from a leader, with a catalogue that may lack the policy.
    await cluster.node(1).process.untilPrinted("Joined the cluster");
    assert.deepEqual(await statuses(1, blocked), closed);
    await cluster.node(1).end("SIGKILL");
    cluster.node(1).start({ clientCa: undefined });
    await cluster.node(0).process.untilPrinted("Serving at");
    await cluster.node(1).process.untilPrinted("Serving at");

    assert.deepEqual(await statuses(0, blocked), closed);
    assert.deepEqual(await statuses(0, reader), { ...closed, metrics: 200, seesReason: true });
    assert.deepEqual(await statuses(1, known.none), closed);
    const status = JSON.parse((await rpc(0, "ClusterService/GetServers", {}, reader)).body).cluster;
    assert.notDeepEqual(status.downgrade, { version: "0.1.0" }, "the policy rules out a downgrade");
    const deleting = rest(0, { method: "DELETE", path: "/v1/streams/kept" }, blocked);

    cluster.node(2).start();
    assert.equal((await deleting).status, 503);
    await cluster.node(0).ready();
    assert.equal((await statuses(0, blocked)).metrics, 403);
    assert.equal((await statuses(0, reader)).records, 200);
  });
});
