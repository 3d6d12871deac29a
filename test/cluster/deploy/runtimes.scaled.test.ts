/**
 * A cluster with one node each on Bun, Node and Deno. Each accepts every request, and each may lead. Node and Deno are
 * also tested with TLS and access tokens, which other tests cover on Bun.
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { ask } from "../../protocols/support/secured-node.ts";
import { TestAuthority } from "../../support/certificates.ts";
import { runCli } from "../../support/cli.ts";
import { startCluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { variantsOf } from "../../support/long.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../../support/runtimes.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";

const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-runtimes-"));
const onEachRuntime = runtimePrograms.map(({ runtime, program }) => ({ id: runtime, program }));
before(() => compileForNode());
after(() => {
  removeCompiled();
  fs.rmSync(folder, { recursive: true, force: true });
});

test("nodes on Bun, Node and Deno form one cluster, and any two continue without the third", {
  ...unless(hasDeno, "npm did not install Deno"),
  timeout: 300_000,
}, async () => {
  await using cluster = await startCluster({ nodes: onEachRuntime });
  const { nodes } = cluster;
  const append = async (node: ClusterNode, line: string) => {
    const { code, stderr } = await runCli(node.url, ["append", "shared"], Buffer.from(`${line}\n`));
    assert.equal(code, 0, stderr);
  };
  const lines: string[] = [];
  for (const node of nodes) {
    lines.push(`by ${node.id}`);
    await append(node, lines.at(-1) ?? "");
  }
  // Without the first node, which runs on Bun, one of the other runtimes must lead.
  for (const killed of variantsOf(nodes)) {
    await killed.end("SIGKILL");
    const [one] = nodes.filter((node) => node !== killed);
    assert.ok(one);
    lines.push(`without ${killed.id}`);
    await append(one, lines.at(-1) ?? "");
    await killed.restart();
  }
  for (const node of nodes) {
    const read = await runCli(node.url, ["read", "shared", "--consistency", "linearizable"]);
    assert.equal(read.stdout.toString(), lines.map((line) => `${line}\n`).join(""), node.output);
  }
  for (const node of nodes) assert.equal(await node.end("SIGTERM"), 0, node.output);
});

test("nodes on Node and Deno use TLS with each other, and accept access tokens and cookies", {
  ...unless(hasDeno, "npm did not install Deno"),
  timeout: 300_000,
}, async () => {
  const authority = await TestAuthority.create(path.join(folder, "certs"));
  const admin = authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
  // With two nodes, every append depends on the connection between them.
  await using cluster = await startCluster({ nodes: onEachRuntime.filter(({ id }) => id !== "bun"), tls: authority });
  const { nodes } = cluster;
  const tokens = async (...args: string[]) => {
    const files = ["--ca", authority.ca, "--cert", admin.cert, "--key", admin.key];
    const { code, stdout, stderr } = await runCli(nodes[0]?.url ?? "", ["tokens", ...args, ...files]);
    assert.equal(code, 0, stderr);
    return stdout.toString().trim();
  };
  const token = await tokens("create", "--allow", "append,read,create", "--streams", "*");
  const records = "/v1/streams/secured/records";
  const call = (node: ClusterNode, method: string, target: string, headers: Record<string, string>) =>
    ask(
      node.url,
      { method, path: target, ...(method === "GET" ? {} : { body: "a" }) },
      { tls: { ca: authority.pem }, headers },
    );
  const authorization = `Bearer ${token}`;
  const cookies: string[] = [];
  for (const node of nodes) {
    // On a slow machine, it may take a moment until the node knows that the token is valid.
    await until(async () => (await call(node, "POST", records, { authorization })).status === 200);
    const session = await call(node, "POST", "/v1/session", { authorization });
    cookies.push(String(session.headers["set-cookie"]).split(";")[0] ?? "");
  }
  const statuses = () =>
    Promise.all(
      nodes.map(async (node, at) => {
        const cookie = { cookie: cookies[at] ?? "", "sec-fetch-site": "same-origin" };
        return (await call(node, "GET", records, cookie)).status;
      }),
    );
  assert.deepEqual(await statuses(), [200, 200]);
  await tokens("revoke", token);
  await until(async () => (await statuses()).every((status) => status === 401));
  for (const node of nodes) assert.equal(await node.end("SIGTERM"), 0, node.output);
});
