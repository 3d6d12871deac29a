/** JWTs with a scope between nodes, and beside the last release without scopes. */

import assert from "node:assert/strict";
import { before, test } from "node:test";
import { clockToleranceMicros } from "../../../src/base/clock-tolerance.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { OpenCall } from "../../protocols/support/open-call.ts";
import {
  askRpc,
  audience,
  bearer,
  type Credential,
  Credentials,
  issuer,
  RpcCaller,
} from "../../protocols/support/secured-node.ts";
import { startCluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { signToken } from "../../support/key-server.ts";
import { cliCommand } from "../../support/node-process.ts";
import { needsRelease, thirdReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until } from "../../support/until.ts";

const timeout = 180_000;
const folder = temporaryFolder();
const policy = JSON.stringify({ rules: [{ subject: `jwt:${issuer}:*`, allow: ["read", "append"], streams: ["*"] }] });
const append = { stream: "a", records: [{ value: "AA==" }] };
let known: Credentials;
let admin: Credential;
let args: string[];

before(async () => {
  known = await Credentials.create(folder);
  admin = await known.certificate("root", { roles: ["admin"] });
  args = ["--jwt-keys", known.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience];
});

async function scoped(streams: readonly string[], lastsS = 3_600, sub = "ana"): Promise<Credential> {
  const exp = Math.ceil(Date.now() / 1_000 - clockToleranceMicros / 1e6) + lastsS;
  const scope = streams.map((stream) => ({ allow: ["read", "append"], streams: [stream] }));
  const claims = { iss: issuer, aud: audience, sub, exp, tailrace_scope: scope };
  const header = { crit: ["tailrace_scope"], tailrace_scope: true };
  return bearer(known.none, await signToken(known.signingKey, claims, header));
}

async function untilServed({ url }: ClusterNode, method: string, request: object, credential = admin): Promise<string> {
  let last = { status: 0, body: "" };
  const isServed = async () => {
    last = await askRpc(url, method, request, credential);
    return last.status === 200;
  };
  await until(isServed, () => last.body);
  return last.body;
}

test("no node accepts a scope or a rule for each user until all are upgraded, and the first one rules out a downgrade", {
  ...needsRelease(thirdReleasedCommit),
  timeout,
}, async () => {
  const program = releasedProgram(thirdReleasedCommit);
  await using cluster = await startCluster({ nodes: [{ program }, "b"], tls: known.authority, args });
  const [older, newer] = [cluster.node("a"), cluster.node("b")];
  await untilServed(newer, "AccessService/SetPolicy", { policy });
  await untilServed(newer, "LogService/Append", append);
  for (const node of [older, newer])
    await untilServed(node, "LogService/Append", append, await known.token('50% "ü", x'));
  const token = await scoped(["a"]);
  assert.equal((await askRpc(older.url, "LogService/Append", append, token)).status, 401);
  const { body } = await askRpc(newer.url, "LogService/Append", append, token);
  assert.match(body, /Cannot accept a token with a scope.*these nodes can't: a /);
  const perUser = { policy: policy.replace('["*"]', '["users/{sub}/*"]'), expectedVersion: 1 };
  const ana = await known.token("ana");
  for (const node of [older, newer]) {
    const rejection = await askRpc(node.url, "AccessService/SetPolicy", perUser, admin);
    assert.match(rejection.body, node === older ? /invalid_argument/ : /these nodes can't: a /);
    assert.equal((await askRpc(node.url, "StreamService/DeleteStream", { name: "a" }, ana)).status, 403);
  }

  await older.restart({ program: cliCommand });
  for (const node of [newer, older]) await untilServed(node, "LogService/Append", append, token);
  assert.match(await untilServed(newer, "ClusterService/GetServers", {}), /"scopes"/);
  await untilServed(older, "AccessService/SetPolicy", perUser);
  for (const name of ["users/ana/a", "users/bob/a"]) await untilServed(older, "StreamService/CreateStream", { name });
  await untilServed(older, "LogService/Read", { stream: "users/ana/a" }, ana);
  assert.equal((await askRpc(older.url, "LogService/Read", { stream: "users/bob/a" }, ana)).status, 403);
});

test("with a node down, the others forward the largest scope, and renew each tab's read for each other", {
  timeout,
}, async () => {
  await using cluster = await startCluster({
    nodes: ["a", { role: "observer" }, { role: "observer" }],
    tls: known.authority,
    args,
  });
  const [voter, observer] = [cluster.node("a"), cluster.node("b")];
  await untilServed(voter, "AccessService/SetPolicy", { policy });
  for (const stream of ["a", "b"]) await untilServed(observer, "LogService/Append", { ...append, stream });
  await cluster.node("c").end("SIGKILL");
  const patterns = Array.from({ length: 99 }, (_, at) => `u/{sub}/${"x/".repeat(24)}${at}`);
  await untilServed(observer, "LogService/Append", append, await scoped(["a", ...patterns], 3_600, "u".repeat(200)));

  for (const token of [await scoped(["a", "new"], 600), await scoped(["other"])]) {
    await untilServed(voter, "AccessService/GetCaller", {}, token);
  }
  const caller = new RpcCaller(observer.url, "gRPC", await scoped(["a", "b"], 10));
  const tail = (stream: string) => OpenCall.start(caller, LogService.method.tail, { streams: [{ stream }] });
  const [lasting, ending] = await Promise.all([tail("a"), tail("b")]);
  assert.equal((await ending.ended).error?.code, "unauthenticated");
  await untilServed(voter, "LogService/Append", { stream: "a", records: [{ value: btoa("later") }] });
  await until(() => JSON.stringify(lasting.answers).includes(btoa("later")));
  caller.close();
});
