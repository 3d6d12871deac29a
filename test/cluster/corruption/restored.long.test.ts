import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { segmentsOf } from "../../offline/folders.ts";
import { runCli } from "../../support/cli.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import { votesIn } from "../support/servers.ts";
import { assertValues, fillStream, readByRest } from "../support/stored-batches.ts";

const folder = temporaryFolder();

test("a replica of a restored stream is rebuilt if its log can't be opened", { timeout: 180_000 }, async () => {
  await withCluster({ nodes: 3, voters: 1, start: 1, folder }, async (cluster) => {
    const [a, c] = [cluster.node("a"), cluster.node("c")];
    const place = path.join(folder, "backups");
    const id = await fillStream(a.url, "orders");
    assert.equal((await runCli(a.url, ["backup", place])).code, 0);
    await a.end("SIGKILL");
    fs.rmSync(a.data, { recursive: true });
    assert.equal((await runCli(a.url, ["restore", place, a.data, "--node-id", a.id])).code, 0);
    for (const node of cluster.nodes) node.start();
    await Promise.all(cluster.nodes.map((node) => node.ready()));
    for (const node of cluster.nodes) await until(() => votesIn(node, "orders"));
    await agreed(cluster.nodes, "orders");

    await c.end("SIGTERM");
    fs.rmSync(path.join(c.data, segmentsOf(c.data, id)[0] ?? ""));
    c.start();
    await until(() => /is corrupt on this node: copying it again/.test(c.output));
    await c.ready();
    await until(() => votesIn(c, "orders"));
    assertValues(await readByRest(c.url, "orders"), "orders");
  });
});
