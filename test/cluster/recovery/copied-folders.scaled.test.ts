/** Copies of a node's data folder that are started next to the original's cluster. */

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { connectTo } from "../../../src/cli/common/connection.ts";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { storePolicy } from "../../protocols/support/secured-node.ts";
import { runCli } from "../../support/cli.ts";
import { patientArgs } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { isLong } from "../../support/long.ts";
import { cliCommand, ServerProcess, startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed, finalLog } from "../support/judge.ts";

const timeout = 120_000;
const stream = "orders";

describe("a copy of a node's data folder", () => {
  test("is not admitted after its original is killed, so that no acknowledged record is lost", {
    timeout,
  }, async () => {
    await withCluster({ nodes: 5, start: 3, voters: 3, args: patientArgs }, async (cluster) => {
      const [a, b, c, copy, disguised] = cluster.nodes;
      assert.ok(a && b && c && copy && disguised);
      await append(a, 1);
      await b.end("SIGTERM");
      for (const { data } of [copy, disguised]) fs.cpSync(b.data, data, { recursive: true });
      b.start();
      await b.ready();

      copy.start({ id: "b" });
      // This copy also uses the original's settings, so it advertises the original's address.
      disguised.start({ id: "b", args: ["--advertise-peer", b.peerAddress] });
      for (const one of [copy, disguised]) {
        await until(async () => {
          // On a slow machine the copy may be admitted first. It exits as soon as it discovers the original.
          if (!one.isUp) one.start();
          const answer = await readiness(one);
          return (
            answer.includes(`the node \\"b\\" at ${b.peerAddress} has the original`) && answer.includes("--new-disk-id")
          );
        });
      }
      const { message } = (await (await fetch(`${copy.url}/v1/streams`)).json()) as { message: string };
      assert.match(message, /^Cannot serve the request: The data folder \S+ is a copy/);
      await disguised.end("SIGKILL");
      await eventually(async () => {
        const status = await runCli(a.url, ["cluster", "status"]);
        assert.match(
          status.stdout.toString(),
          /was started on a copy of the data folder of node b, and stays out of the cluster/,
        );
      });

      await c.end("SIGKILL");
      await append(a, 64);
      await Promise.all([a.end("SIGKILL"), b.end("SIGKILL")]);
      c.start();
      // Neither the running copy nor a new one is admitted, although no running node knows the original.
      disguised.start({ args: [] });
      await until(async () => /stays out/.test(await readiness(disguised)));
      assert.match(await readiness(copy), /stays out/);
      a.start();
      b.start();
      const nodes = [a, b, c];
      await Promise.all(nodes.map((node) => node.ready()));
      await append(c, 1);
      await agreed(nodes, stream);
      for (const node of nodes) {
        const records = (await finalLog(node, stream)).filter(({ count }) => count > 0);
        assert.equal(records.length, 66, `records at node ${node.id}`);
      }

      if (!isLong) return;
      // Try both remedies that the error suggests: the copy becomes a new node, or it replaces the original.
      assert.equal(await copy.end("SIGTERM"), 0);
      assert.equal(await disguised.end("SIGTERM"), 0);
      assert.equal(repair(disguised, "--new-disk-id").status, 0);
      const id = fs.readFileSync(`${disguised.data}/id`);
      disguised.start({ id: id.toString("utf8", 33, 33 + (id[32] ?? 0)) });
      await b.end("SIGTERM");
      const shown = repair(copy, "--keep-disk-id");
      assert.equal(shown.status, 1);
      assert.match(shown.stdout, /Records acknowledged only by that node would be lost/);
      assert.equal(repair(copy, "--keep-disk-id", "--accept-loss").status, 0);
      copy.start();
      for (const one of [copy, disguised]) await one.ready();
      await append(copy, 1);
      await agreed([a, c, copy, disguised], stream);
      b.start();
      await until(async () => (await readiness(b)).includes(`at ${copy.peerAddress} has the original`));
    });
  });
});

test("a node that had an access policy reveals nothing to anonymous callers while it is not admitted", {
  timeout,
}, async () => {
  const folder = temporaryFolder();
  const [data, copiedData] = [path.join(folder, "original"), path.join(folder, "copy")];
  await storePolicy(data, { roles: new Map(), rules: [] }, []);
  const [port] = await freePorts("127.0.0.1", 1);
  const startOriginal = () => startNode({ data, args: ["--peer-listen", `127.0.0.1:${port}`] });
  // A node records that it has a policy before it becomes ready.
  const first = await startOriginal();
  assert.equal(await first.end("SIGTERM"), 0);
  fs.cpSync(data, copiedData, { recursive: true });
  const original = await startOriginal();
  const peer = ["--peer-listen", "127.0.0.1:0", "--seeds", `127.0.0.1:${port}`];
  const copy = new ServerProcess([...cliCommand, "serve", "--data", copiedData, "--listen", "127.0.0.1:0", ...peer]);
  await copy.until("it stayed out", () => /this node stays out/.test(copy.output()) || undefined);
  const [, url] = /Listening at (http:[^,"\s]+)/.exec(copy.output()) ?? [];
  const getPage = async (path: string) => {
    const answer = await fetch(`${url}${path}`);
    return [answer.status, await answer.text()] as const;
  };
  assert.deepEqual(await getPage("/readyz"), [503, '{"ready":false}']);
  for (const page of ["/", "/version", "/metrics", "/v1/cluster", "/v1/streams"]) {
    const [status, text] = await getPage(page);
    assert.equal(status, 503, page);
    assert.match(text, /may not know the access policy yet|the node cannot join its cluster/);
  }
  for (const node of [copy, original]) await node.end("SIGTERM");
});

function repair({ data }: ClusterNode, ...flags: string[]) {
  const [command = "", ...rest] = [...cliCommand, "repair", data, ...flags];
  return spawnSync(command, rest, { encoding: "utf8" });
}

/** Appends records, one per batch. */
async function append({ url }: ClusterNode, count: number): Promise<void> {
  const { client, close } = connectTo(url);
  try {
    const records = [{ value: new TextEncoder().encode("order") }];
    for (let i = 0; i < count; i++) await client.log.append({ stream, records }, { timeoutMs: 30_000 });
  } finally {
    close();
  }
}

async function readiness({ url }: ClusterNode): Promise<string> {
  const answer = await fetch(`${url}/readyz`).catch(() => undefined);
  return (await answer?.text()) ?? "";
}
