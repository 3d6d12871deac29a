/**
 * Every operation, on every front that serves it, is tried by the owner of a prefix, by another user, and with narrower
 * scopes. Only the owner succeeds. The others change nothing, and learn nothing.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, afterEach, test } from "node:test";
import { present } from "../../../src/base/assert.ts";
import { routes as durableRoutes } from "../../../src/server/front/durable-streams/routes.ts";
import { routes as restRoutes } from "../../../src/server/front/rest/routes.ts";
import { clientOperations } from "../../../src/server/service/operations/all.ts";
import { runOk } from "../../support/backups.ts";
import { type Cluster, type ClusterOptions, startCluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { longTest, variantsOf } from "../../support/long.ts";
import { cliCommand } from "../../support/node-process.ts";
import { pushArgs } from "../../support/push-node.ts";
import { startPushReceiver } from "../../support/push-receiver.ts";
import { needsRelease, thirdReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until } from "../../support/until.ts";
import { ask, askRpc, audience, Credentials, issuer } from "../support/secured-node.ts";
import { clusterCases, userCases } from "./support/cases.ts";
import { type Front, fronts, routesOf } from "./support/fronts.ts";
import { checkMatrix, checkOwnerRejected, checkStrangers, type MatrixOptions, policyChange } from "./support/matrix.ts";
import { operator, policyOf, Scene } from "./support/scene.ts";

const timeout = 480_000;
const folder = temporaryFolder();
const known = await Credentials.create(path.join(folder, "certs"));
const admin = await known.certificate("root", { roles: ["admin"] });
const receiver = await startPushReceiver();
const args = ["--jwt-keys", known.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience, ...pushArgs(folder)];
const userRule = policyOf({ "*": "users/{sub}/*" });
const opened: Scene[] = [];

afterEach(() => {
  for (const scene of opened.splice(0)) scene.close();
});
after(() => receiver[Symbol.asyncDispose]());

test("the matrix has a case for every operation and route", () => {
  const scene = new Scene("REST", known, receiver.url);
  const cases = [...userCases(scene, scene.home), ...clusterCases(scene, {})];
  assert.deepEqual(
    [...new Set(cases.map(([rpc]) => rpc))].sort(),
    clientOperations.map(({ method }) => method.name).sort(),
  );

  const sent = fronts.flatMap((front) => cases.flatMap(([rpc, , request]) => routesOf(front, rpc, request)));
  const untried = Object.entries({ ...restRoutes, "/v1/stream/{name}": durableRoutes })
    .flatMap(([route, byMethod]) => Object.keys(byMethod).map((method) => `${method} ${route}`))
    .filter((route) => !sent.some(({ name }) => new RegExp(`^${route.replace("{name}", "[^?]+")}(\\?|$)`).test(name)));
  // These need no permission. Each request to /v1/events uses a session.
  assert.deepEqual(untried, ["POST /v1/session", "DELETE /v1/session"]);
});

test("users are kept apart on one node, and after a restore", { timeout }, async () => {
  await using cluster = await start({ nodes: 1, standalone: true });
  await admitUsers(cluster.node(0));
  const node = cluster.node(0);
  const scenes = await created(newScenes(), node);
  const [backups, data] = [path.join(folder, "backups"), path.join(folder, "restored")];
  const { authority } = known;
  const { cert, key } = authority.write(
    "root",
    await authority.make({ kind: "client", name: "root", roles: ["admin"] }),
  );
  await runOk(node.url, ["backup", backups, "--ca", authority.ca, "--cert", cert, "--key", key]);
  await checkMatrix(scenes);

  await runOk("", ["restore", backups, data, "--node-id", node.id]);
  await node.restart({ data });
  for (const scene of scenes) scene.connect(node);
  await checkMatrix(variantsOf(scenes), { isOwnerScoped: true });
});

test("users are kept apart without a majority, through a follower, and through a node without a copy", {
  timeout,
}, async () => {
  await using cluster = await start({ nodes: 2 });
  await admitUsers(cluster.node(0));
  const node = cluster.node("a");
  const scenes = await created(newScenes(variantsOf(fronts)), node);
  const states = () => Promise.all(scenes.map((scene) => scene.state()));
  const [before, policy] = [await states(), await policyChange(present(scenes[0], "there is a front"))];

  await cluster.end("SIGKILL");
  node.start();
  const observer = await known.token(operator);
  const metrics = () => ask(node.url, { method: "GET", path: "/metrics" }, observer).catch(() => undefined);
  await until(async () => (await metrics())?.status === 200);
  // The node may have missed changes of the policy.
  const notReady: MatrixOptions = { excuses: ({ code }) => code === "unavailable" };
  await Promise.all(
    scenes.map(async (scene) => {
      scene.connect(node);
      await checkStrangers(scene, policy, notReady);
      await checkOwnerRejected(scene, notReady);
    }),
  );
  // On a slow machine, the load of all fronts causes elections that outlast the default wait.
  const program = ["env", "TAILRACE_LEADER_MAX_WAIT_MS=30000", ...cliCommand];
  await node.end("SIGKILL");
  for (const each of cluster.nodes) each.start({ program });
  await cluster.ready();
  for (const scene of scenes) scene.connect(node);
  assert.deepEqual(await states(), before);

  await avoidLeaders(cluster, scenes, 2);
  await checkMatrix(scenes);

  const single = newScenes(variantsOf(fronts));
  for (const { chat } of single)
    await scenes[0]?.call("SetDefaults", { prefix: chat, settings: { replicationFactor: 1 } });
  await created(single, node);
  await avoidLeaders(cluster, single, 1);
  await checkMatrix(single, { isOwnerScoped: true });
});

longTest(
  "beside an older node only plain rules work, and everything after its upgrade",
  {
    timeout,
    ...needsRelease(thirdReleasedCommit),
  },
  async () => {
    const program = releasedProgram(thirdReleasedCommit);
    const ids = ["a", "b"];
    const runs = ids.flatMap((leader) => ids.map((called) => ({ leader, called, scenes: newScenes() })));
    const homes = opened.flatMap(({ sub, home, neighbour, neighbourHome }) => [
      [sub, `${home}*`],
      [neighbour, `${neighbourHome}*`],
    ]);
    await using cluster = await start({ nodes: ["a", { id: "b", program }] });
    assert.equal((await setPolicy(cluster.node("a"), policyOf(Object.fromEntries(homes)))).status, 200);
    const older = cluster.node("b");
    const excuses: MatrixOptions["excuses"] = ({ code, text }, { rpc, isScoped }) => {
      // The older node lacks some RPCs and fields.
      if (code === "unimplemented")
        return /Quota|Stranded|Finalize|KeepAlive|Snapshot|AppendMany|ResumeRetention|ListIdleLogs/.test(rpc);
      if (rpc.endsWith("Snapshot") && /\/v1\/snapshots|SNAPSHOT_NOT_FOUND/.test(text)) return code === "not_found";
      if (rpc === "KeepAlive" && text.includes("/v1/keep-alive")) return code === "not_found";
      if (/Invalid (order|preview_bytes)/.test(text)) return true;
      if (isScoped) return ["unauthenticated", "failed_precondition", "unavailable"].includes(code);
      if (code === "ok" && rpc === "ListStreams") return !text.includes('"preview"');
      if (code === "ok") return rpc === "GetSnapshot" || (rpc.includes("Quota") && text === "{}");
      return code === "failed_precondition" && ["FinalizeUpgrade", "SetQuota", "SetSnapshot"].includes(rpc);
    };

    for (const { leader, called, scenes } of runs) {
      await created(scenes, cluster.node(called));
      await lead(cluster.node(leader), scenes);
      for (const node of cluster.nodes) {
        const { status, body } = await setPolicy(node, userRule);
        assert.equal(status, 400, body);
        assert.match(body, node === older ? /invalid_argument/ : /failed_precondition/);
      }
      await Promise.all(scenes.map((scene) => checkOwnerRejected(scene, { isOwnerScoped: true, excuses })));
      await checkMatrix(scenes, { excuses });
    }

    await older.restart({ program: cliCommand });
    await admitUsers(older);
    await checkMatrix(await created(newScenes(), older), { isOwnerScoped: true });
  },
);

function start(options: ClusterOptions): Promise<Cluster> {
  const archive = fs.mkdtempSync(path.join(folder, "archive-"));
  return startCluster({ ...options, tls: known.authority, args: [...args, "--archive", archive] });
}

/** Sets the rule and a quota for each user. */
async function admitUsers(node: ClusterNode): Promise<void> {
  await until(async () => (await setPolicy(node, userRule)).status === 200);
  const quota = { prefix: "users/{sub}/chats/", maxStreams: 100, maxBytes: 1e9 };
  const { status, body } = await askRpc(node.url, "StreamService/SetQuota", { quota }, admin);
  assert.equal(status, 200, body);
}

async function setPolicy({ url }: ClusterNode, policy: string) {
  const current = JSON.parse((await askRpc(url, "AccessService/GetPolicy", {}, admin)).body);
  return await askRpc(url, "AccessService/SetPolicy", { policy, expectedVersion: current.policy?.version }, admin);
}

/** A scene for each front. */
function newScenes(chosen: readonly Front[] = fronts): Scene[] {
  const scenes = chosen.map((front) => new Scene(front, known, receiver.url));
  opened.push(...scenes);
  return scenes;
}

async function created(scenes: Scene[], node: ClusterNode): Promise<Scene[]> {
  for (const scene of scenes) scene.connect(node);
  await Promise.all(scenes.map((scene) => scene.create()));
  return scenes;
}

/** Connects each scene to the node that doesn't lead its chat. */
async function avoidLeaders(cluster: Cluster, scenes: readonly Scene[], copies: number): Promise<void> {
  for (const scene of scenes) {
    await scene.view("chat");
    const { leader, voters } = (await scene.call("GetStream", { name: scene.chat })).stream.replicas;
    assert.equal(voters.length, copies);
    scene.connect(present(cluster.others(cluster.node(leader))[0], "there are two nodes"));
  }
}

/** Makes the node the leader of the catalogue, the consumers and the chats. */
async function lead({ id, url }: ClusterNode, scenes: readonly Scene[]): Promise<void> {
  for (const stream of ["_meta", "_consumers", ...scenes.map(({ chat }) => chat)]) {
    await until(async () => {
      const { status, body } = await askRpc(url, "ClusterService/TransferLeadership", { stream, to: id }, admin);
      return status === 200 && JSON.parse(body).failed === undefined;
    });
  }
}
