/** `top` and `debug` in a cluster with TLS, tokens and a policy. The tests run in order: the last ones kill nodes. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as http from "node:http";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { present } from "../../../src/base/assert.ts";
import type { View } from "../../../src/cluster/diagnosis/view.ts";
import { ClusterService } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { ConsumerService } from "../../../src/wire/gen/tailrace/v1/consumer_pb.ts";
import { DebugService } from "../../../src/wire/gen/tailrace/v1/debug_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import {
  ask,
  audience,
  bearer,
  Credentials,
  issuer,
  RpcCaller,
  storePolicy,
} from "../../protocols/support/secured-node.ts";
import { assertNoSecrets, parseCpuProfile, unpackBundle } from "../../support/bundle.ts";
import { runCli } from "../../support/cli.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { cliCommand } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";

const timeout = 240_000;
const folder = temporaryFolder();
const secrets: Record<string, string> = {};
const secret = (name: string) => (secrets[name] ??= `Secret${Object.keys(secrets).length}Planted${name.length}`);
const base64 = (name: string) => Buffer.from(secret(name)).toString("base64");
let cluster: Cluster;
const urlOf = (at: number) => cluster.node(at).url;
/** Serves the key set, and rejects traces, so that the exporter has something to log. */
const backend = http.createServer((request, response) => {
  request.resume();
  if (request.url?.startsWith("/keys")) response.end(fs.readFileSync(known.keySet));
  else response.writeHead(400).end();
});
let known: Credentials;
let ids: string[];
let admin: RpcCaller;
let asAdmin: string[];
let asObserver: string[];

before(
  async () => {
    known = await Credentials.create(path.join(folder, "certs"));
    const { authority, server } = known;
    await new Promise<void>((resolve) => backend.listen(0, "127.0.0.1", resolve));
    const host = `127.0.0.1:${(backend.address() as AddressInfo).port}`;
    const rules = [{ subject: `jwt:${issuer}:watcher`, allow: ["observe" as const], streams: [] }];
    ids = [await storePolicy(path.join(folder, "0"), { roles: new Map(), rules }, []), "n2", "n3"];
    const program = [
      "env",
      `TAILRACE_TRACE_ENDPOINT=http://${host}/v1/traces?key=${secret("query of the exporter")}`,
      `TAILRACE_TRACE_HEADERS=authorization=${secret("header of the exporter")}`,
      "TAILRACE_TRACE_SAMPLE_RATIO=1",
      `OTEL_EXPORTER_OTLP_HEADERS=x-key=${secret("standard header of the exporter")}`,
      `AWS_SECRET_ACCESS_KEY=${secret("environment")}`,
      ...cliCommand,
    ];
    const args = [
      ...["--log-level", "trace", "--jwt-audiences", audience],
      ...["--jwt-keys", `http://${host}/keys?key=${secret("query of the key set")}`],
      ...["--jwt-issuers", `${issuer},https://ana:${secret("password in a setting")}@idp.example`],
    ];
    const nodes = ids.map((id, at) => ({ id, data: path.join(folder, `${at}`), serverCertificate: server }));
    cluster = await startCluster({ nodes, voters: 1, start: 2, tls: authority, program, args });
    // The third node advertises a URL that reaches another node, as can happen behind a load balancer.
    await cluster.node(2).restart({ args: [...args, "--advertise-api", urlOf(0)] });
    for (const id of ids) secrets[`key of ${id}`] = keyLine(path.join(folder, "certs", `peer-${id}.key`));
    const root = await authority.make({ kind: "client", name: "root", roles: ["admin"] });
    const { cert, key } = authority.write("root", root);
    asAdmin = ["--ca", authority.ca, "--cert", cert, "--key", key];
    admin = new RpcCaller(urlOf(0), "gRPC", {
      tls: { ca: authority.pem, cert: root.certificate, key: root.key },
      headers: {},
    });
    const token = (await known.token("watcher")).headers["authorization"]?.replace("Bearer ", "") ?? "";
    fs.writeFileSync(path.join(folder, "token"), token);
    asObserver = ["--ca", authority.ca, "--token-file", path.join(folder, "token")];
    Object.assign(secrets, { jwt: token.split(".")[2], "server key": keyLine(server.key), "client key": keyLine(key) });
    await until(async () => {
      const { answers } = await admin.call(ClusterService.method.getServers, {});
      return /"voters":\[("[^"]+",?){3}\]/.test(JSON.stringify(answers));
    });
  },
  { timeout },
);
after(async () => {
  admin?.close();
  backend.close();
  await cluster?.close();
});

test("GetNodeReports asks the other nodes as its caller, who needs `observe`", { timeout }, async () => {
  const path = "/tailrace.v1.DebugService/GetNodeReports";
  const request = { method: "POST", path, type: "application/json", body: "{}" } as const;
  await until(async () => {
    const { reports } = JSON.parse((await ask(urlOf(1), request, await known.token("watcher"))).body);
    return reports?.filter((report: object) => "status" in report && "activity" in report).length === 3;
  });
  assert.equal((await ask(urlOf(1), request, await known.token("stranger"))).status, 403);
});

/** Returns the second Base64 line of a PEM file, which contains the private part of an EC key. */
function keyLine(file: string): string {
  return fs.readFileSync(file, "utf8").split("\n")[2] ?? "";
}

async function top(at: number): Promise<View> {
  const { code, stdout, stderr } = await runCli(urlOf(at), [
    "top",
    "--once",
    "--json",
    "--interval",
    "200ms",
    ...asObserver,
  ]);
  assert.equal(code, 0, stderr);
  return JSON.parse(stdout.toString());
}

let bundles = 0;
async function bundle(url: string, ...args: string[]) {
  const file = path.join(folder, `bundle-${bundles++}.tar.gz`);
  const { code, stdout, stderr } = await runCli(url, ["debug", "bundle", "--output", file, ...args]);
  assert.equal(code, 0, stderr);
  const files = unpackBundle(file);
  const readme = files.get("README.txt") ?? "";
  assert.ok(stdout.toString().startsWith(readme.slice(readme.indexOf("The bundle contains"))), "it prints the README");
  assert.deepEqual(
    [...files.keys()].filter((name) => !readme.includes(`  ${name} `)),
    ["README.txt"],
  );
  assert.equal(fs.statSync(file).mode & 0o777, 0o600);
  return { files, readme };
}

async function append(stream: string): Promise<void> {
  await until(
    async () => !(await admin.call(LogService.method.append, { stream, records: [{ value: "AA==" }] })).error,
  );
}

test("a bundle has all parts of all nodes, and none of the planted secrets", { timeout }, async () => {
  await append("orders");
  const created = await runCli(urlOf(0), ["tokens", "create", "--allow", "read", "--streams", "orders", ...asAdmin]);
  const token = /tailrace_\w+?_([\w-]+)/.exec(created.stdout.toString());
  secrets["access token"] = present(token?.[1], created.stderr);
  const fenced = await admin.call(LogService.method.fence, { stream: "orders", token: base64("fence") });
  assert.equal(fenced.error, undefined);
  const headers = [{ name: secret("header name"), value: base64("header value") }];
  const records = [{ key: base64("record key"), value: base64("record value"), headers }];
  const root = await known.certificate("root", { roles: ["admin"] });
  const credentials = [root, bearer(known.none, token?.[0] ?? ""), bearer(known.none, secret("wrong token"))];
  for (const { url } of cluster.nodes) {
    for (const credential of credentials) {
      const more = { cookie: `session=${secret("cookie")}`, ...credential.headers };
      const caller = new RpcCaller(url, "Connect JSON", { ...credential, headers: more });
      for (const fence of [base64("fence"), base64("old fence")]) {
        const { error } = await caller.call(LogService.method.append, { stream: "orders", records, fence });
        if (credential === root) assert.equal(error === undefined, fence === base64("fence"), error?.message);
      }
      await caller.call(LogService.method.read, { stream: "orders" });
      await caller.call(ConsumerService.method.receiveRecords, { stream: "orders", group: "workers" });
      // Simulates a token that was pasted into the wrong field.
      await caller.call(StreamService.method.deleteStream, { name: token?.[0] ?? "" });
      caller.close();
    }
  }
  // The error for a malformed request quotes the request, so it could leak record data.
  const malformed = [
    `{"stream":"orders","records":["${secret("record without an object")}"]}`,
    `{"stream":"orders","records":[{"value":${secret("value without quotes")}}]}`,
    `{"stream":"orders","records":[{"${secret("field of a record")}":1}]}`,
  ];
  for (const body of malformed) {
    const request = { method: "POST", path: "/tailrace.v1.LogService/Append", type: "application/json", body };
    const { status } = await ask(urlOf(0), request, root);
    assert.equal(status, 400);
  }
  const url = urlOf(2).replace("://", `://ana:${secret("password of --server")}@`);
  const { files, readme } = await bundle(url, "--cpu-profile", "100ms", "--heap", ...asAdmin);
  assert.match(readme, /Nothing is missing/);
  for (const id of ids) {
    const part = (name: string) => files.get(`nodes/${id}/${name}`) ?? "";
    const { nodeId, version, process: facts, volume } = JSON.parse(part("node.json"));
    assert.deepEqual([nodeId, /^0\.\d/.test(version), facts.cpus > 0, volume.freeBytes > 0], [id, true, true, true]);
    assert.match(part("settings.txt"), /^log-level +trace +--log-level$.*^batch-max-bytes /ms);
    assert.match(part("metrics.txt"), /^tailrace_calls_total/m);
    assert.match(part("log.ndjson"), /"audit":.*DeleteStream/);
    assert.match(part("log.ndjson"), /"level":20,.*"rpc":"LogService\/Append"/);
    assert.match(part("heap.txt"), /^\(string\) /m);
    parseCpuProfile(part("cpu.cpuprofile"));
  }
  assert.match(files.get("streams.ndjson") ?? "", /^{"name":"orders",.*"highWatermark":"4"/);
  assert.match(files.get("groups.ndjson") ?? "", /"name":"workers"/);
  assert.match(files.get("nodes/n2/settings.txt") ?? "", /^trace-headers +\*\*\* /m);
  assertNoSecrets(files, secrets);
});

test("a caller that may only observe gets a bundle without logs, profiles or streams, and can't set the log level", {
  timeout,
}, async () => {
  const { files, readme } = await bundle(urlOf(2), "--cpu-profile", "100ms", "--heap", ...asObserver);
  const ofNode = [...files.keys()].filter((name) => name.startsWith("nodes/n2/"));
  assert.deepEqual(ofNode, ["nodes/n2/metrics.txt", "nodes/n2/node.json", "nodes/n2/settings.txt"]);
  for (const name of ["log.ndjson", "cpu.cpuprofile", "heap.txt"]) {
    assert.ok(readme.includes(`nodes/n2/${name}: Cannot administer the cluster`), readme);
  }
  assert.match(readme, /1 of 1 streams.*: you lack permission to read them/);
  assertNoSecrets(files, secrets);
  const { code, stdout } = await runCli(urlOf(2), ["debug", "log-level", "silent", ...asObserver]);
  assert.deepEqual([code, stdout.toString().match(/Cannot administer/g)?.length], [1, 3]);
});

test("the log level can be set on all nodes or on one, and each change is audited", { timeout }, async () => {
  const levels = async (...args: string[]) => {
    const { code, stdout } = await runCli(urlOf(2), ["debug", "log-level", "--json", ...args, ...asAdmin]);
    const rows = stdout
      .toString()
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line));
    assert.equal(code, 0, stdout.toString());
    return ids.map((id) => rows.find(({ node }) => node === id)?.level);
  };
  assert.deepEqual(await levels("silent"), ["silent", "silent", "silent"]);
  await levels("warn", "--node", "n2", "--for", "1h");
  assert.deepEqual(await levels(), ["silent", "warn", "silent"]);
  let audit = "";
  await until(
    async () => {
      audit = (await runCli(urlOf(0), ["read", "_audit", ...asAdmin])).stdout.toString();
      return /"subject":"cert:root".*"DebugService\/SetLogLevel".*"target":"log level warn for 3600 s"/.test(audit);
    },
    () => audit,
  );
  assert.match(audit, /"DebugService\/Profile".*"target":"heap summary"/);
});

test("top shows the rates of the nodes that it reaches, and GetServers data for the node that it can't reach", {
  timeout,
}, async () => {
  await eventually(async () => {
    const { nodes: rows } = await top(0);
    const shown = ids.map((id) => rows.find((row) => row.id === id));
    assert.deepEqual(
      shown.map((row) => row?.rates !== undefined),
      [true, true, false],
    );
    assert.deepEqual([shown[2]?.state, shown[2]?.holds !== 0], ["alive", true]);
    assert.match(shown[2]?.error ?? "", /the request reached node/);
  });
});

test("the stream whose append waited for paused followers is the slowest", { timeout }, async () => {
  const slowest = async () => {
    const { answers } = await admin.call(DebugService.method.getActivity, {});
    return JSON.parse(JSON.stringify(answers[0]?.["slowStreams"] ?? [])) as { longestAppendMicros: string }[];
  };
  await append("stalled");
  const longestMs = Number((await slowest())[0]?.longestAppendMicros ?? 0) / 1000;
  for (const node of cluster.nodes.slice(1)) node.pause();
  const appended = append("stalled");
  await new Promise((resolve) => setTimeout(resolve, longestMs + 1000));
  for (const node of cluster.nodes.slice(1)) node.resume();
  await appended;
  const [first] = (await top(0)).slowStreams;
  assert.deepEqual([first?.stream, (first?.longestAppendMs ?? 0) > 500], ["stalled", true]);
});

test("with a dead node, top shows its lag, and the bundle and log-level name it", { timeout }, async () => {
  await cluster.node(1).end("SIGKILL");
  await append("stalled");
  let view: View | undefined;
  await until(
    async () => {
      view = await top(2);
      return view.laggingFollowers.some(({ node, reason }) => node === "n2" && reason === "not following");
    },
    () => JSON.stringify(view),
  );
  assert.match(view?.nodes.find(({ id }) => id === "n2")?.error ?? "", /cannot connect/);
  const { files, readme } = await bundle(urlOf(2), ...asAdmin);
  assert.match(readme, /Missing:\n {2}nodes\/n2\/: cannot connect/);
  assert.ok(files.has("nodes/n3/log.ndjson"));
  const { code, stdout } = await runCli(urlOf(2), ["debug", "log-level", "info", ...asAdmin]);
  assert.deepEqual(
    [code, /^n2 +\? +cannot connect/m.test(stdout.toString()), /^n3 +info/m.test(stdout.toString())],
    [1, true, true],
  );
});

test("without a leader, top and the bundle still work", { timeout }, async () => {
  await cluster.node(0).end("SIGKILL");
  await until(async () => (await top(2)).cluster.leader === null);
  const { files } = await bundle(urlOf(2), ...asAdmin);
  assert.match(files.get("cluster.txt") ?? "", /leader none.*\nproblem: /);
  assert.match(files.get("nodes/n3/node.json") ?? "", /"nodeId": "n3"/);
  assert.ok(files.has("nodes/n3/log.ndjson") && files.has("nodes/n3/metrics.txt"));
});
