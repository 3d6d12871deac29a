/** Nodes restart one after another behind a load balancer, and clients that never retry notice nothing. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { after, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import * as tls from "node:tls";
import { TestAuthority } from "../../support/certificates.ts";
import { runCli, startCli } from "../../support/cli.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { isLong } from "../../support/long.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../../support/runtimes.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { type Dial, http1Client, http2Client, type PlainClient } from "../support/plain-clients.ts";

const folder = temporaryFolder();
after(removeCompiled);

/** The last stop is announced. In the long tier, a node of each runtime gets a bare SIGTERM before that. */
const stops = isLong ? 4 : 2;

const numbers = (count: number) => Array.from({ length: count }, (_, at) => `${at}\n`).join("");

test("a rollout fails no request, and a piped append goes on", { timeout: 380_000 }, async () => {
  if (isLong) compileForNode();
  const authority = await TestAuthority.create(folder);
  const admin = await authority.make({ kind: "client", name: "admin", roles: ["admin"] });
  const { cert, key } = authority.write("admin", admin);
  const credentials = { ca: authority.pem, cert: admin.certificate, key: admin.key };
  const asAdmin = ["--ca", authority.ca, "--cert", cert, "--key", key];
  const mixed = runtimePrograms.map(({ runtime: id, program }) => (id === "deno" && !hasDeno ? id : { id, program }));
  await withCluster({ nodes: isLong ? mixed : 3, tls: authority }, async (cluster) => {
    /** The nodes that get new connections. Like Fly.io's proxy, the balancer skips one that doesn't accept. */
    let targets: readonly ClusterNode[] = cluster.nodes;
    const connections = new Map<tls.TLSSocket, ClusterNode>();
    const dial: Dial = async (protocol) => {
      for (const node of targets) {
        const socket = tls.connect({
          host: node.host.ipv4,
          port: node.port,
          ALPNProtocols: [protocol],
          ...credentials,
        });
        socket.on("error", () => {}).on("close", () => connections.delete(socket));
        if (!(await once(socket, "secureConnect").catch(() => false))) continue;
        connections.set(socket, node);
        return socket;
      }
      throw new Error("no node accepts connections");
    };

    const failures: string[] = [];
    const counts = new Map<string, number>();
    let isOver = false;
    const repeat = async (name: string, pauseMs: number, step: (at: number) => Promise<unknown>) => {
      counts.set(name, 0);
      for (let at = 0; !isOver; counts.set(name, ++at)) {
        await step(at).catch((error) => failures.push(`${name} at ${new Date().toISOString()}: ${error}`));
        await sleep(pauseMs);
      }
    };
    const untilAllGoOn = () => {
      const before = new Map(counts);
      return until(() => [...counts].every(([name, count]) => count > (before.get(name) ?? 0) + 1));
    };
    const append = (stream: string, pauseMs: number, { post, close }: PlainClient) =>
      repeat(stream, pauseMs, (at) =>
        post("/tailrace.v1.LogService/Append", { stream, records: [{}], expectedOffset: failures[0] ? undefined : at }),
      ).finally(close);
    const consume = (name: string, { post, close }: PlainClient) =>
      repeat(name, 300, async (at) => {
        const stream = `${name}/${at}`;
        await post("/tailrace.v1.StreamService/CreateStream", { name: stream });
        await post("/tailrace.v1.LogService/Read", { stream, waitMs: 100 });
        await post("/tailrace.v1.ConsumerService/CommitCursor", { stream, cursor: "c" });
      }).finally(close);
    /** A node that is up and is not the next to stop, so it has to forward. */
    let bystander = cluster.node(2);
    const forward = async () => {
      const { host, port } = bystander;
      const client = http1Client(async () => tls.connect({ host: host.ipv4, port, ...credentials }));
      await client.post("/tailrace.v1.LogService/Append", { stream: "forwarded", records: [{}] }).finally(client.close);
    };
    const piped = startCli(cluster.node(0).url, ["append", "piped", ...asAdmin]);
    const read = async () => (await runCli(bystander.url, ["read", "piped", ...asAdmin])).stdout.toString();
    await piped.write(Buffer.from("first\n"));
    await until(async () => (await read()) !== "", piped.stderr);
    const load = Promise.all([
      append("busy", 50, http1Client(dial)),
      append("slow", 500, http1Client(dial)),
      append("http2", 50, http2Client(dial)),
      consume("created", http1Client(dial)),
      repeat("forwarded", 100, forward),
      repeat("piped", 200, (at) => piped.write(Buffer.from(`${at}\n`))),
    ]);
    try {
      // The clients always move to the node that stops next.
      for (let at = 0; at < stops; at++) {
        const node = cluster.node(at % 3);
        bystander = cluster.node((at + 2) % 3);
        const others = [cluster.node((at + 1) % 3), bystander];
        await untilAllGoOn();
        const isLast = at === stops - 1;
        targets = [node, ...others];
        if (isLast) {
          // As on Kubernetes: connections still come back for a moment, and all have left before SIGTERM.
          node.announceStop();
          await untilAllGoOn();
          targets = others;
          await until(() => ![...connections.values()].includes(node));
        }
        assert.equal(await node.end("SIGTERM"), 0);
        targets = others;
        if (!isLast) await node.restart();
      }
      await untilAllGoOn();
    } finally {
      isOver = true;
      await load;
      piped.closeInput();
    }
    assert.deepEqual(failures, []);
    const { code, stderr } = await piped.ended;
    assert.equal(code, 0, stderr);
    await eventually(async () => {
      assert.equal(await read(), `first\n${numbers(counts.get("piped") ?? 0)}`);
    });
    assert.match(cluster.node(0).output, /"stepsMs":\{[^}]*"clients":\d+/);
  });
});
