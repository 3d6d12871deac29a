/**
 * Requests that one node forwards to another. The node that executes a request applies its own policy, which may be
 * newer than the forwarding node's.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs/promises";
import { after, before, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { clusterOperations, streamOperations } from "../../../src/access/operations.ts";
import type { Policy } from "../../../src/access/policy.ts";
import { present } from "../../../src/base/assert.ts";
import { systemClock } from "../../../src/host/clock.ts";
import { forwardedHeader } from "../../../src/protocol/forwarded-headers.ts";
import { OpenCalls } from "../../../src/server/service/auth/open-calls.ts";
import { Permissions } from "../../../src/server/service/auth/permissions.ts";
import { metaName } from "../../../src/stream/meta-log.ts";
import { lifecycle } from "../../../src/wire/features.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { allRpcs, requestOn, rpcRequirements } from "../../protocols/support/all-rpcs.ts";
import { OpenCall } from "../../protocols/support/open-call.ts";
import { type Credential, Credentials, issuer, RpcCaller } from "../../protocols/support/secured-node.ts";
import { until } from "../../support/until.ts";
import { temporaryFolder } from "../support/node.ts";
import { newCluster, ServedNode, type TestCluster } from "../support/served-node.ts";

const subject = `jwt:${issuer}:alice`;
const everything: Policy = {
  roles: new Map(),
  rules: [
    { subject, allow: streamOperations, streams: ["*"] },
    { subject, allow: clusterOperations, streams: [] },
  ],
};
const nothing: Policy = { roles: new Map(), rules: [] };
const records = [{ value: "AA==" }];

let cluster: TestCluster;
let credential: Credential;
const nodes: TestedNode[] = [];

interface TestedNode {
  readonly node: ServedNode;
  readonly permissions: Permissions;
  readonly caller: RpcCaller;
  /** Clock skew of this node. It affects only the expiry of credentials. */
  readonly ahead: { micros: number };
}

before(async () => {
  const folder = await temporaryFolder();
  const known = await Credentials.create(folder);
  credential = await known.token("alice");
  cluster = await newCluster(folder, ["a", "b"]);
  await Promise.all(
    cluster.ids.map(async (id) => {
      const ahead = { micros: 0 };
      const nowMicros = () => systemClock.nowMicros() + ahead.micros;
      const permissions = new Permissions();
      permissions.use(everything);
      const openCalls = new OpenCalls({ ...systemClock, nowMicros }, permissions);
      const tokens = known.verifier(systemClock);
      const node = await ServedNode.start(cluster, id, 1, { tokens, permissions, openCalls });
      nodes.push({ node, permissions, ahead, caller: new RpcCaller(node.url, "gRPC", credential) });
    }),
  );
});
after(async () => {
  for (const { caller } of nodes) caller.close();
  await Promise.all(nodes.map(({ node }) => node.kill()));
  await fs.rm(cluster.path, { recursive: true });
});

/** The node that leads a stream, and the other one. */
async function rolesFor(stream: string) {
  await until(() => nodes.some(({ node }) => node.leads(stream)));
  const leader = present(
    nodes.find(({ node }) => node.leads(stream)),
    "a node leads it",
  );
  return {
    leader,
    follower: present(
      nodes.find((each) => each !== leader),
      "the other doesn't",
    ),
  };
}

async function createStream(name: string): Promise<void> {
  const created = await nodes[0]?.caller.call(StreamService.method.createStream, { name });
  assert.equal(created?.error, undefined, created?.error?.message);
}

test("each change is denied by the node that executes it, though the client's node would allow it", async () => {
  await createStream("s");
  const changes: readonly [rpc: string, leaderOf: string, request: JsonObject][] = [
    ["LogService/Append", "s", { stream: "s", records }],
    ["LogService/AppendStream", "s", { stream: "s", records }],
    ["LogService/Fence", "s", { stream: "s", token: "AA==" }],
    ["StreamService/UpdateStream", "s", { name: "s", settings: { retentionAgeS: 9 } }],
    ["StreamService/SetSnapshot", "s", { name: "s", offset: 1 }],
    ["StreamService/GetSnapshot", "s", { name: "s", linearizable: true }],
    ["StreamService/TrimStream", "s", { name: "s", logStart: 0 }],
    ["StreamService/CreateStream", metaName, { name: "new" }],
    ["StreamService/ForkStream", metaName, { name: "new", source: "s" }],
    ["StreamService/DeleteStream", metaName, { name: "s" }],
  ];
  for (const [rpc, stream, request] of changes) {
    const { leader, follower } = await rolesFor(stream);
    leader.permissions.use(nothing);
    const method = present(allRpcs.get(`/tailrace.v1.${rpc}`), rpc);
    const { error } = await follower.caller.call(method, request);
    leader.permissions.use(everything);
    assert.deepEqual([rpc, error?.code], [rpc, "permission_denied"], error?.message);
  }
});

test("an open AppendStream call ends when the policy of the node that stores the records changes", async () => {
  await createStream("open");
  const { leader, follower } = await rolesFor("open");
  const request = { stream: "open", records };
  const call = await OpenCall.start(follower.caller, LogService.method.appendStream, request);
  leader.permissions.use(nothing);
  call.send(request);
  assert.equal((await call.ended).error?.code, "permission_denied");
  leader.permissions.use(everything);
  assert.equal(call.answers.length, 1);
});

test("a forwarded request without a caller has no rights", async () => {
  await createStream("mine");
  const { leader } = await rolesFor("mine");
  const headers = { [forwardedHeader]: "x" };
  const caller = new RpcCaller(present(cluster.peerUrls.get(leader.node.id), "it has a peer port"), "gRPC", {
    tls: {},
    headers,
  });
  for (const [rpc, method] of allRpcs) {
    const needs = rpcRequirements.get(rpc);
    if (needs?.of !== "request" && needs?.of !== "parts" && needs?.of !== "cluster") continue;
    const { error } = await caller.call(method, requestOn(rpc, "mine"));
    assert.deepEqual([rpc, error?.code], [rpc, "unauthenticated"], error?.message);
  }
  caller.close();
});

test("only the node that the client called ends an AppendStream call when its token expires", async () => {
  await createStream("late");
  const { leader, follower } = await rolesFor("late");
  leader.ahead.micros = 24 * 3600e6;
  const request = { stream: "late", records };
  const call = await OpenCall.start(follower.caller, LogService.method.appendStream, request);
  for (let count = 2; count <= 3; count++) {
    call.send(request);
    await until(() => call.answers.length === count);
  }
  leader.ahead.micros = 0;
  call.isOver = true;
  call.send(request);
  assert.equal((await call.ended).error, undefined);
});

test("a listing omits a stream if the node that holds it denies the caller access", async () => {
  const { leader, follower } = await rolesFor(metaName);
  cluster.place = () => [leader.node.id];
  await createStream("one-copy");
  cluster.place = () => cluster.ids;
  const list = () => follower.caller.call(StreamService.method.listStreams, { prefix: "one-copy" });
  const [page] = (await list()).answers;
  assert.equal((page?.["streams"] as unknown[] | undefined)?.length, 1);
  leader.permissions.use(nothing);
  assert.deepEqual(await list(), { answers: [{}] });
  leader.permissions.use(everything);
});

test("the leader denies a close by a contributor, though the client's node would allow it", async () => {
  for (const name of ["first", "chat"]) await createStream(name);
  // In this cluster, only the catalogue's leader can record the first use of a close.
  await (await rolesFor(metaName)).leader.caller.call(StreamService.method.closeStream, { name: "first" });
  await until(() => nodes.every(({ node }) => node.local.catalogue.facts.features?.includes(lifecycle)));
  const { leader, follower } = await rolesFor("chat");
  leader.permissions.use({ ...nothing, rules: [{ subject, allow: ["contribute"], streams: ["*"] }] });
  for (const method of [LogService.method.append, LogService.method.appendStream]) {
    for (const close of [false, true]) {
      const { error } = await follower.caller.call(method, { stream: "chat", records, close });
      assert.equal(error?.code, close ? "permission_denied" : undefined);
    }
  }
  leader.permissions.use(everything);
});
