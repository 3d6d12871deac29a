/** The access policy in a cluster, whose nodes forward requests to each other. */

import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import * as http2 from "node:http2";
import * as path from "node:path";
import { test } from "node:test";
import { createAccessToken } from "../../../src/access/access-token.ts";
import type { Rule } from "../../../src/access/rule.ts";
import { clockToleranceMicros } from "../../../src/base/clock-tolerance.ts";
import { systemRandom } from "../../../src/host/random.ts";
import { ClusterService } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { allRpcs, requestOn, rpcRequirements } from "../../protocols/support/all-rpcs.ts";
import { storedEntries } from "../../protocols/support/audited-node.ts";
import { OpenCall } from "../../protocols/support/open-call.ts";
import { rawRequest } from "../../protocols/support/raw-call.ts";
import { Secrets } from "../../protocols/support/secrets.ts";
import { ask, type Credential, Credentials, issuer, RpcCaller } from "../../protocols/support/secured-node.ts";
import { runCli } from "../../support/cli.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { isLong } from "../../support/long.ts";
import { pushArgs } from "../../support/push-node.ts";
import { startPushReceiver } from "../../support/push-receiver.ts";
import { until } from "../../support/until.ts";
import { optionsWithPolicy } from "../support/stored-policy.ts";

const rights: Rule = { subject: "cert:a", allow: ["append", "read"], streams: ["mine", "mine/*"] };

test("C107: a caller with rights on one stream gets the same responses from every node, and sees no other stream's name", {
  timeout: 180_000,
}, async () => {
  const folder = temporaryFolder();
  const known = await Credentials.create(path.join(folder, "certs"));
  const names = ["hidden", "mine", "other"];
  const rules: Rule[] = [rights, { subject: "cert:root", allow: ["read"], streams: ["*"] }];
  const secured = await optionsWithPolicy(folder, known, { roles: new Map(), rules }, names, pushArgs(folder));
  const { nodes } = await startCluster(secured);
  const credential = await known.certificate("a");
  const admin = await known.certificate("root", { roles: ["admin"] });
  await using receiver = await startPushReceiver();
  for (const name of names) {
    const body = JSON.stringify({ streams: name, url: receiver.url, secret: receiver.secret });
    const request = { method: "PUT", path: `/v1/subscriptions/${name}`, body };
    await until(async () => (await ask(nodes[0]?.url ?? "", request, admin)).status < 300);
  }
  const answers: string[] = [];

  for (const node of isLong ? nodes : nodes.slice(0, 2)) {
    const { url } = node;
    const read = async () => (await ask(url, { method: "GET", path: "/v1/streams/mine/records" }, credential)).status;
    await until(
      async () => (await read()) === 200,
      () => node.output,
    );
    const caller = new RpcCaller(url, "gRPC", credential);
    for (const [rpc, method] of allRpcs) {
      const needs = rpcRequirements.get(rpc);
      for (const stream of ["mine", "other"]) {
        const request = needs?.of === "subscription" ? { name: stream } : requestOn(rpc, stream);
        const outcome = await caller.call(method, request);
        answers.push(JSON.stringify(outcome, (_, value) => (typeof value === "bigint" ? String(value) : value)));
        const isAllowed =
          needs?.of === "response" ||
          needs?.of === "caller" ||
          needs?.of === "identity" ||
          (stream === "mine" && ["append", "contribute", "view", "read"].includes(needs?.operation ?? ""));
        const isDenied = outcome.error?.code === "permission_denied";
        assert.equal(isDenied, !isAllowed, `${rpc} of ${stream} at ${url}: ${answers.at(-1)}`);
      }
    }
    const records = [{ value: "AA==" }];
    for (const method of [LogService.method.append, LogService.method.appendStream]) {
      const { error } = await caller.call(method, { stream: "mine", records });
      assert.equal(error, undefined, `${method.name} at ${url}: ${error?.message}`);
    }
    caller.close();
    const administrator = new RpcCaller(url, "gRPC", admin);
    const { error } = await administrator.call(ClusterService.method.transferLeadership, { spread: true });
    assert.equal(error, undefined, `${url}: ${error?.message}`);
    administrator.close();

    const paths = ["/v1/streams/_meta/records", "/v1/streams/hidden/settings", "/v1/cluster", "/metrics", "/"];
    for (const path of paths) {
      assert.equal((await ask(url, { method: "GET", path }, credential)).status, 403, `${path} at ${url}`);
    }
    const list = await ask(url, { method: "GET", path: "/v1/streams?page_size=1" }, credential);
    assert.deepEqual(
      JSON.parse(list.body).streams.map(({ name }: { name: string }) => name),
      ["mine"],
    );
    answers.push(list.body);
  }
  assert.deepEqual(
    answers.filter((answer) => answer.includes("hidden")),
    [],
  );
  await Promise.all(nodes.map((node) => node.end("SIGKILL")));
});

test("a tail continues through every node when its client presents a newer token to any of them", {
  timeout: 180_000,
}, async () => {
  const folder = temporaryFolder();
  const known = await Credentials.create(path.join(folder, "certs"));
  const subjects = ["fresh", "stale"].map((sub) => ({ ...rights, subject: `jwt:${issuer}:${sub}` }));
  const secured = await optionsWithPolicy(folder, known, { roles: new Map(), rules: subjects }, []);
  const { nodes } = await startCluster(secured);
  const admin = await known.certificate("admin", { roles: ["admin"] });
  const [first, ...others] = nodes.map(({ url }) => new RpcCaller(url, "gRPC", admin));
  assert.ok(first);
  // Only one node has the stream, and the other nodes read it from that node.
  const created = await first.call(StreamService.method.createStream, {
    name: "mine/1",
    settings: { replicationFactor: 1 },
  });
  assert.equal(created.error, undefined, created.error?.message);

  // Nodes accept a token for a minute after its expiry, to allow for clock skew.
  const exp = Math.floor(Date.now() / 1_000 - clockToleranceMicros / 1e6) + 15;
  const open = async (sub: string) => {
    const token = await known.token(sub, { exp });
    const callers = nodes.map(({ url }) => new RpcCaller(url, "gRPC", token));
    const request = { streams: [{ stream: "mine/1" }] };
    return await Promise.all(callers.map((caller) => OpenCall.start(caller, LogService.method.tail, request)));
  };
  const [lasting, ending] = await Promise.all([open("fresh"), open("stale")]);
  const session = { method: "POST", path: "/v1/session" };
  assert.equal((await ask(nodes[1]?.url ?? "", session, await known.token("fresh"))).status, 204);
  for (const { ended } of ending) assert.equal((await ended).error?.code, "unauthenticated");
  const appended = await first.call(LogService.method.append, { stream: "mine/1", records: [{ value: "AA==" }] });
  assert.equal(appended.error, undefined, appended.error?.message);
  for (const { answers } of lasting) await until(() => answers.some((answer) => "batch" in answer));
  for (const caller of [first, ...others]) caller.close();
  await Promise.all(nodes.map((node) => node.end("SIGKILL")));
});

test("no node leaks secrets from forwarded requests, or from outsiders' requests to its peer port", {
  timeout: 180_000,
}, async () => {
  const folder = temporaryFolder();
  const known = await Credentials.create(path.join(folder, "certs"));
  const rules = [{ ...rights, subject: `jwt:${issuer}:a` }];
  const log = ["--log-level", "trace"];
  const secured = await optionsWithPolicy(folder, known, { roles: new Map(), rules }, ["mine", "other"], log);
  const { nodes } = await startCluster(secured);
  const admin = await known.certificate("root", { roles: ["admin"] });
  const secrets = new Secrets();
  const token = secrets.addToken(await known.token("a", { jti: secrets.next() }));
  const withSecrets = ({ tls, headers }: Credential) => ({ tls, headers: { ...secrets.nextHeaders(), ...headers } });
  const answers: string[] = [];
  const callAll = async (url: string, credential: Credential) => {
    const caller = new RpcCaller(url, "gRPC", withSecrets(credential));
    for (const [rpc, method] of allRpcs) {
      const isAppend = method.input.fields.some(({ name }) => name === "records");
      for (const stream of ["mine", "other"]) {
        const records = isAppend ? { records: [secrets.nextRecord()] } : {};
        const { error } = await caller.call(method, { ...requestOn(rpc, stream), ...records });
        answers.push(error?.message ?? "");
      }
    }
    caller.close();
  };

  const [first] = nodes;
  assert.ok(first);
  const { body } = await ask(first.url, { method: "GET", path: "/v1/cluster" }, admin);
  const servers: { peerAddress: string }[] = JSON.parse(body).servers;
  assert.equal(servers.length, nodes.length);
  const { certificate: cert, key } = await known.authority.make({ kind: "peer", nodeId: "n2", hosts: [] });
  const node = { tls: { ...known.none.tls, cert, key }, headers: {} };
  for (const { url } of nodes) await callAll(url, token);
  for (const [at, { peerAddress }] of servers.entries()) {
    const url = `https://${peerAddress}`;
    // Simulates a token that was pasted into a URL path by mistake.
    const { text } = createAccessToken(systemRandom);
    secrets.add(text.slice(-20));
    const read = { method: "GET", path: `/${text}` };
    assert.equal((await rawRequest(url, read, http2.connect(url, node.tls))).status, 404);
    // Every peer port rejects outsiders alike, but only some nodes forward what a peer sends.
    for (const credential of at === 0 ? [token, admin, node] : [node]) await callAll(url, credential);
  }

  const metrics = await Promise.all(nodes.map(({ url }) => ask(url, { method: "GET", path: "/metrics" }, admin)));
  const stored = await storedEntries(first.url, admin);
  assert.ok(stored.length > 0);
  await Promise.all(nodes.map((each) => each.end("SIGTERM")));
  const logs = nodes.flatMap((each) => each.process.output().split("\n"));
  assert.equal(logs.filter((line) => line.includes("from the peer port")).length, nodes.length);
  secrets.assertHiddenIn({
    logs,
    metrics: metrics.map((answer) => answer.body),
    audit: stored.map((entry) => JSON.stringify(entry)),
    answers,
  });
});

test("a policy can block one node's certificate, which the status reports, but not the certificates of a majority", {
  timeout: 180_000,
}, async () => {
  const folder = temporaryFolder();
  const known = await Credentials.create(path.join(folder, "certs"));
  const secured = await optionsWithPolicy(folder, known, { roles: new Map(), rules: [rights] }, ["mine"]);
  const { nodes } = await startCluster(secured);
  const { authority } = known;
  const admin = authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
  const flags = ["--ca", authority.ca, "--cert", admin.cert, "--key", admin.key];
  const run = async (at: number, ...args: string[]) => {
    const { stdout, stderr } = await runCli(nodes[at]?.url ?? "", [...args, ...flags]);
    return stdout.toString() + stderr;
  };
  await until(async () => /3 voters/.test(await run(0, "cluster", "status")));
  const [second, third] = ["n2", "n3"].map((id) => {
    const { serialNumber } = new X509Certificate(readFileSync(path.join(folder, "certs", `peer-${id}.crt`)));
    return `serial:${serialNumber}`;
  });
  const both = path.join(folder, "both.json");
  writeFileSync(both, JSON.stringify({ blocked: [second, third], rules: [] }));
  const noMajority = "and the cluster would have no majority of its voters. Renew the certificate on each node";
  await eventually(async () => {
    assert.match(await run(0, "acl", "set", both), new RegExp(`the peer certificate of n2, n3, ${noMajority}`));
    assert.match(
      await run(1, "acl", "block", `${second}`),
      /the peer certificate of n2, and this node would be cut off/,
    );
  });
  // A block is rejected while a voter is slow to respond.
  await eventually(async () => {
    assert.match(await run(0, "acl", "block", `${third}`), /has version 2/);
  });
  await eventually(async () => {
    assert.match(await run(0, "acl", "block", `${second}`), /the cluster would have no majority of its voters/);
  });
  const rejected = new RegExp(`the peer certificate of (n2|n2, n3|n3, n2), ${noMajority}`);
  for (const at of [0, 2]) {
    let status = "";
    await until(
      async () => {
        status = await run(at, "cluster", "status");
        return /Other nodes reject node n3, because the access policy blocks its certificate \(serial:/.test(status);
      },
      () => status,
    );
    assert.doesNotMatch(status, /Start it again|See (its|that node's) log/);
  }
  await eventually(async () => {
    assert.match(await run(0, "acl", "block", `${second}`), rejected);
  });
  assert.match(await run(0, "acl", "unblock", `${third}`), /has version 3/);
  await Promise.all(nodes.map((node) => node.end("SIGKILL")));
});

test("through any node, a writer without view learns no setting, and its close is audited once", {
  timeout: 180_000,
}, async () => {
  const folder = temporaryFolder();
  const known = await Credentials.create(path.join(folder, "certs"));
  const rules: Rule[] = [{ subject: "cert:a", allow: ["append", "configure"], streams: ["mine"] }];
  const { nodes } = await startCluster(await optionsWithPolicy(folder, known, { roles: new Map(), rules }, ["other"]));
  const [writer, admin] = [await known.certificate("a"), await known.certificate("root", { roles: ["admin"] })];
  const firstUrl = nodes[0]?.url ?? "";
  const creation = { method: "PUT", path: "/v1/streams/mine", body: '{"idleTtlS":4321}' };
  await until(async () => (await ask(firstUrl, creation, admin)).status < 300);
  const records = [{ headers: [{ name: "tailrace-due", value: btoa("2099-01-01T00:00:00Z") }] }];
  for (const { url } of nodes) {
    const caller = new RpcCaller(url, "gRPC", writer);
    for (const call of [
      () => caller.call(LogService.method.append, { stream: "mine", records }),
      () => caller.call(LogService.method.appendStream, { stream: "mine", records }),
      () => caller.call(StreamService.method.updateStream, { name: "mine", settings: { idleTtlS: 60 } }),
    ]) {
      await until(async () => {
        const { error } = await call();
        assert.doesNotMatch(error?.message ?? "", / 4321 /);
        return error?.code === "invalid_argument";
      });
    }
    caller.close();
  }
  const close = { method: "POST", path: "/v1/streams/mine/records?close=true" };
  for (const { url } of nodes) await until(async () => (await ask(url, close, writer)).status === 200);
  const closes = async () =>
    (await storedEntries(firstUrl, admin)).filter(
      ({ target, outcome }) => target === "close" && /^(ok|duplicate)$/.test(outcome),
    );
  await until(async () => new Set((await closes()).map(({ node }) => node)).size === nodes.length);
  assert.equal((await closes()).length, nodes.length);
  await Promise.all(nodes.map((node) => node.end("SIGKILL")));
});
