/**
 * A cluster with one node each on Bun, Node and Deno. Each accepts every request, and each may lead. Node and Deno are
 * also tested with TLS and access tokens, which other tests cover on Bun.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { ask } from "../protocols/support/secured-node.ts";
import { TestAuthority } from "../support/certificates.ts";
import { runCli } from "../support/cli.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, type RuntimeProgram, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-runtimes-"));
before(() => compileForNode());
after(() => {
  removeCompiled();
  fs.rmSync(folder, { recursive: true, force: true });
});

test("nodes on Bun, Node and Deno form one cluster, and any two continue without the third", {
  ...unless(hasDeno, "npm did not install Deno"),
  timeout: 180_000,
}, async () => {
  const ports = await freePorts("127.0.0.1", 3);
  const seeds = ports.map((port) => `127.0.0.1:${port}`);
  const start = ({ runtime, program }: RuntimeProgram, peer: string | undefined): Promise<NodeProcess> => {
    const args = [
      "--peer-listen",
      peer ?? "",
      "--seeds",
      seeds.join(","),
      "--bootstrap-expect",
      "3",
      "--node-id",
      runtime,
    ];
    return startNode({ data: path.join(folder, runtime), program, args });
  };
  const nodes = await Promise.all(runtimePrograms.map((program, i) => start(program, seeds[i])));
  const append = async (node: NodeProcess, line: string) => {
    const { code, stderr } = await runCli(node.url, ["append", "shared"], Buffer.from(`${line}\n`));
    assert.equal(code, 0, stderr);
  };
  const lines: string[] = [];
  for (const [i, node] of nodes.entries()) {
    lines.push(`by ${runtimePrograms[i]?.runtime}`);
    await append(node, lines.at(-1) ?? "");
  }
  for (const [i, killed] of nodes.entries()) {
    await killed.end("SIGKILL");
    const [one] = nodes.filter((node) => node !== killed);
    assert.ok(one);
    lines.push(`without ${runtimePrograms[i]?.runtime}`);
    await append(one, lines.at(-1) ?? "");
    const program = runtimePrograms[i];
    assert.ok(program);
    nodes[i] = await start(program, seeds[i]);
  }
  for (const node of nodes) {
    const read = await runCli(node.url, ["read", "shared", "--consistency", "linearizable"]);
    assert.equal(read.stdout.toString(), lines.map((line) => `${line}\n`).join(""), node.output());
  }
  for (const node of nodes) assert.equal(await node.end("SIGTERM"), 0, node.output());
});

test("nodes on Node and Deno use TLS with each other, and accept access tokens and cookies", {
  ...unless(hasDeno, "npm did not install Deno"),
  timeout: 180_000,
}, async () => {
  const authority = await TestAuthority.create(path.join(folder, "certs"));
  const server = await authority.server();
  const admin = authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
  const ports = await freePorts("127.0.0.1", 2);
  const seeds = ports.map((port) => `127.0.0.1:${port}`);
  const start = async ({ runtime, program }: RuntimeProgram, at: number) => {
    const peer = await authority.peer(runtime);
    const args = [
      ...[
        "--node-id",
        runtime,
        "--peer-listen",
        seeds[at] ?? "",
        "--seeds",
        seeds.join(","),
        "--bootstrap-expect",
        "2",
      ],
      ...["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca],
      ...["--peer-cert", peer.cert, "--peer-key", peer.key, "--peer-ca", authority.ca],
    ];
    return startNode({ data: path.join(folder, `${runtime}-secured`), program, args, ca: authority.pem });
  };
  // With two nodes, every append depends on the connection between them.
  const nodes = await Promise.all(runtimePrograms.filter(({ runtime }) => runtime !== "bun").map(start));
  const tokens = async (...args: string[]) => {
    const files = ["--ca", authority.ca, "--cert", admin.cert, "--key", admin.key];
    const { code, stdout, stderr } = await runCli(nodes[0]?.url ?? "", ["tokens", ...args, ...files]);
    assert.equal(code, 0, stderr);
    return stdout.toString().trim();
  };
  const token = await tokens("create", "--allow", "append,read,create", "--streams", "*");
  const records = "/v1/streams/secured/records";
  const call = (node: NodeProcess, method: string, target: string, headers: Record<string, string>) =>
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
  for (const node of nodes) assert.equal(await node.end("SIGTERM"), 0, node.output());
});
