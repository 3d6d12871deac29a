/**
 * A cluster moves to another certificate authority by the commands of docs/reference/certificates.md, while clients
 * append.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import * as fs from "node:fs";
import * as https from "node:https";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { startCluster } from "../../support/cluster.ts";
import type { ClusterNode, NodeOptions } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { cliCommand } from "../../support/node-process.ts";

const folder = temporaryFolder();
const certs = path.join(folder, "certs");
const read = (name: string) => fs.readFileSync(path.join(certs, name), "utf8");
/** With two nodes, every append depends on the connection between them. */
const ids = ["n1", "n2"] as const;

/** Runs a command exactly as docs/reference/certificates.md shows it. */
async function run(command: string): Promise<void> {
  const tailrace = `tailrace() { ${cliCommand.map((word) => `'${word}'`).join(" ")} "$@"; }`;
  await promisify(execFile)("bash", ["-ec", `${tailrace}\n${command}`], { cwd: folder });
}

test("a cluster moves to another authority without a failed append", { timeout: 180_000 }, async () => {
  const page = fs.readFileSync(
    fileURLToPath(new URL("../../../docs/reference/certificates.md", import.meta.url)),
    "utf8",
  );
  const [, chapter = ""] = /^## Move to another authority\n(.*?)^## /ms.exec(page) ?? [];
  const commands = [...chapter.matchAll(/^\d\. [^`]*(?:`ca\.crt`[^`]*)?`([^`]+)`/gm)].map(
    ([, command = ""]) => command,
  );
  const [makeNext = "", trustBoth = "", renew = "", trustNext = ""] = commands;
  assert.match(renew, /certs\/server\.crt/);

  await run(["tailrace certs init", ...ids.slice(1).map((id) => `tailrace certs issue peer ${id}`)].join("\n"));
  await using cluster = await startCluster({ nodes: ids.map(optionsOf) });
  const { nodes } = cluster;
  /** Changes files, and waits until each node has reloaded them, for both client and peer connections. */
  const change = async (command: string) => {
    const uses = nodes.flatMap((node) =>
      ["client connections", "connections between nodes"].map((connections) => ({ node, connections })),
    );
    const before = uses.map(reloads);
    await run(command);
    for (const [at, { node, connections }] of uses.entries()) {
      const isUsed = () => reloads({ node, connections }) > (before[at] ?? 0) || undefined;
      await node.process.until(`new ${connections} used the changed files`, isUsed);
    }
  };

  let load = new Load(nodes);
  await run(makeNext);
  await change(trustBoth);
  load.useFiles();
  const renewed = ["server", "client-admin", ...ids.map((id) => `peer-${id}`)];
  await change(renewed.map((name) => renew.replace("certs/server.crt", `certs/${name}.crt`)).join("\n"));
  load.useFiles();
  await change(trustNext);
  load.useFiles();
  await load.appends(10);
  await load.stop();

  // Existing connections between nodes stay open. Restart a node to check that a new connection works too.
  assert.equal(await cluster.node(0).end("SIGTERM"), 0);
  await cluster.node(0).restart({ ca: read("ca.crt") });
  load = new Load(nodes);
  await load.appends(10);
  await load.stop();
  for (const node of nodes) assert.equal(await node.end("SIGTERM"), 0);
});

function optionsOf(id: string): Partial<NodeOptions> {
  const file = (name: string) => path.join(certs, name);
  return {
    id,
    serverCertificate: { cert: file("server.crt"), key: file("server.key") },
    peerCertificate: { cert: file(`peer-${id}.crt`), key: file(`peer-${id}.key`), ca: file("ca.crt") },
    clientCa: file("ca.crt"),
    ca: read("ca.crt"),
  };
}

/** How often a node has reloaded changed files. */
function reloads({ node, connections }: { node: ClusterNode; connections: string }): number {
  return node.output.split(`New ${connections} use the changed `).length - 1;
}

/**
 * Appends through each node, with a new connection for each append. Any failure is fatal except a 503, because a
 * cluster on a slow machine may briefly have no leader.
 */
class Load {
  #files: https.AgentOptions = {};
  #appended = 0;
  #isStopping = false;
  readonly #running: Promise<unknown>;

  constructor(nodes: readonly ClusterNode[]) {
    this.useFiles();
    this.#running = Promise.all(nodes.map(({ url }) => this.#append(`${url}/v1/streams/s/records`)));
    // `appends` and `stop` report the error.
    this.#running.catch(() => {});
  }

  /** Reloads the client's certificate files for later connections. */
  useFiles(): void {
    this.#files = { ca: read("ca.crt"), cert: read("client-admin.crt"), key: read("client-admin.key") };
  }

  /** Resolves after this many more appends. */
  async appends(count: number): Promise<void> {
    const end = this.#appended + count;
    while (this.#appended < end) await Promise.race([pause(), this.#running]);
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#running;
  }

  async #append(url: string): Promise<void> {
    while (!this.#isStopping) {
      const { status, body } = await post(url, this.#files);
      assert.ok(status === 200 || status === 503, body);
      if (status === 200) this.#appended++;
      await pause();
    }
  }
}

function post(url: string, tls: https.AgentOptions): Promise<{ status: number | undefined; body: string }> {
  return new Promise((resolve, reject) => {
    const options = { ...tls, method: "POST", agent: false, headers: { "content-type": "text/plain" } };
    const request = https.request(url, options, (answer) => {
      let body = "";
      answer.setEncoding("utf8").on("data", (text: string) => {
        body += text;
      });
      answer.on("error", reject);
      answer.on("end", () => resolve({ status: answer.statusCode, body }));
    });
    request.on("error", reject);
    request.end("a");
  });
}

function pause(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, 100));
}
