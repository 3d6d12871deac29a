/** Access tokens in a cluster: any node creates, accepts and revokes them. */

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { tokensCutOffMaxMs } from "../../../src/server/service/auth/access-tokens.ts";
import { AccessService } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { Reason } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { ask, bearer, type Credential, Credentials, explain, RpcCaller } from "../../protocols/support/secured-node.ts";
import { startCli } from "../../support/cli.ts";
import { startCluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import { optionsWithPolicy } from "../support/stored-policy.ts";

const rights = { subject: "cert:a", allow: ["append", "read"] as const, streams: ["mine"] };

test("an access token works at once on every node, and is rejected by all nodes after it is revoked", {
  timeout: 180_000,
}, async () => {
  const folder = temporaryFolder();
  const known = await Credentials.create(path.join(folder, "certs"));
  const secured = await optionsWithPolicy(folder, known, { roles: new Map(), rules: [rights] }, ["mine"]);
  const { nodes } = await startCluster(secured);
  const [first, second, third] = nodes;
  assert.ok(first && second && third);
  const creator = await known.certificate("a");
  const read = async ({ url }: ClusterNode, credential: Credential) =>
    (await ask(url, { method: "GET", path: "/v1/streams/mine/records" }, credential)).status;
  for (const node of nodes) {
    await until(
      async () => (await read(node, creator)) === 200,
      () => node.output,
    );
  }
  const create = async ({ url }: ClusterNode) => {
    const caller = new RpcCaller(url, "gRPC", creator);
    const { answers, error } = await caller.call(AccessService.method.createToken, {
      allow: ["append", "read"],
      streams: ["mine"],
    });
    caller.close();
    const token = answers[0]?.["token"];
    assert.ok(typeof token === "string", error?.message);
    return { id: token.split("_")[1] ?? "", credential: bearer(known.none, token) };
  };
  const tail = async ({ url }: ClusterNode, credential: Credential) => {
    const caller = new RpcCaller(url, "gRPC", credential);
    const frames = caller.answers(LogService.method.tail, [{ streams: [{ stream: "mine" }], heartbeatMs: 500 }]);
    await frames.next();
    const ended = (async () => {
      try {
        for await (const _ of frames);
      } catch (error) {
        return { reason: explain(error).detail?.reason, atMs: performance.now() };
      } finally {
        caller.close();
      }
      return undefined;
    })();
    return { ended };
  };

  for (const node of nodes) {
    const { credential } = await create(node);
    for (const other of nodes) {
      assert.equal(await read(other, credential), 200, other.output);
      // Only one node holds the stream. The others forward the append to it, with the caller's identity.
      const append = { method: "POST", path: "/v1/streams/mine/records", body: "a" };
      assert.equal((await ask(other.url, append, credential)).status, 200, other.output);
    }
  }

  const { id, credential } = await create(first);
  const { ended } = await tail(second, credential);
  const revoker = new RpcCaller(third.url, "gRPC", creator);
  assert.equal((await revoker.call(AccessService.method.revokeToken, { id })).error, undefined);
  revoker.close();
  const revokedAtMs = performance.now();
  const end = await ended;
  assert.equal(end?.reason, Reason.UNAUTHENTICATED);
  assert.ok(end.atMs - revokedAtMs < tokensCutOffMaxMs, `the tail ended after ${end.atMs - revokedAtMs} ms`);
  for (const node of nodes) await until(async () => (await read(node, credential)) === 401);

  // An isolated node can't learn of a revocation.
  const { credential: left } = await create(first);
  const isolatedTail = await tail(first, left);
  for (const node of [second, third]) node.pause();
  assert.equal((await isolatedTail.ended)?.reason, Reason.NOT_READY);
  assert.equal(await read(first, left), 503);
  const tokenFile = path.join(folder, "token");
  writeFileSync(tokenFile, left.headers["authorization"]?.replace("Bearer ", "") ?? "");
  const reader = startCli(first.url, [
    ...["read", "mine", "--follow", "--count", "1"],
    ...["--ca", known.authority.ca, "--token-file", tokenFile],
  ]);
  await until(() => reader.stderr().includes("Connecting again"));
  for (const node of [second, third]) node.resume();
  const { code, stdout, stderr } = await reader.ended;
  assert.deepEqual([code, stdout.toString()], [0, "a\n"], stderr);
  assert.match(stderr, /can't reach the cluster.*\. Connecting again\.\n.*connected again, continuing at offset 0\n$/);
  await Promise.all(nodes.map((node) => node.end("SIGKILL")));
});
