/** The background scrub finds corruption that no reader has met. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { forge, framesIn, rewrite } from "../../offline/folders.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { JsonRpcs } from "../../support/fork-cases.ts";
import { Metrics } from "../../support/metrics.ts";
import { startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";
import { flipByte } from "../support/spoil.ts";
import { assertValues, changeBatch, fillStream, flipBit, readByRest, values } from "../support/stored-batches.ts";

const timeout = 120_000;
const found = "tailrace_scrub_corruptions_total";

/** Whether a node's files hold the record at `offset` of a stream, unchanged. */
function hasRecord(data: string, id: number, offset: number): boolean {
  const folder = path.join(data, `groups/${id}`);
  try {
    const segments = fs
      .readdirSync(folder, { recursive: true, encoding: "utf8" })
      .filter((name) => name.endsWith(".log"));
    return segments.some((name) => fs.readFileSync(path.join(folder, name)).includes(values[offset] ?? ""));
  } catch {
    // The node is replacing the log.
    return false;
  }
}

test("a replica repairs records and snapshots that nobody reads, even if the checksums match", {
  timeout,
}, async () => {
  await withCluster({ nodes: 3, args: ["--scrub-bytes-per-s", "none"] }, async (cluster) => {
    const node = cluster.node("c");
    const changes = { flipped: flipBit, "with-checksums": forge, "with-digest": rewrite };
    const ids = new Map<string, number>();
    for (const [stream, change] of Object.entries(changes)) {
      const id = await fillStream(node.url, stream);
      ids.set(stream, id);
      await changeBatch(node.data, { id, offset: 1 }, change);
      assert.ok(!hasRecord(node.data, id, 1));
    }
    const rpcs = new JsonRpcs(() => node.url);
    await rpcs.create("saved", ["a"]);
    for (const at of [1, 2, 3, 4, 9]) await rpcs.setSnapshot("saved", 1, values[at] ?? "");
    const savedId = Number((await rpcs.get("saved")).stream.id);
    await changeBatch(node.data, { id: savedId, offset: 1 }, forge);
    await node.end("SIGTERM");
    node.start({ args: [] });
    await node.ready();
    await until(() => [...ids.values(), savedId].every((id) => hasRecord(node.data, id, 1)));
    assert.equal((await Metrics.of(node.url)).get(found), ids.size + 1);
    for (const stream of ids.keys()) await agreed(cluster.nodes, stream);
    await until(async () => (await Metrics.of(node.url)).get("tailrace_logs_corrupt") === 0);
    for (const stream of ids.keys()) assertValues(await readByRest(node.url, stream), stream);
  });
});

test("a standalone node reports an altered record and a corrupt frame, and no longer serves the record", {
  timeout,
}, async () => {
  const data = temporaryFolder();
  let node = await startNode({ data });
  try {
    const id = await fillStream(node.url, "altered");
    await changeBatch(data, { id, offset: 1 }, forge);
    await node.end("SIGTERM");
    flipByte(path.join(data, "journal/0"), (framesIn(data, "journal/0")[1]?.position ?? 0) + 20);
    node = await startNode({ data });
    const { url } = node;
    await until(async () => (await Metrics.of(url)).get("tailrace_scrub_passes_total") > 0);
    const metrics = await Metrics.of(url);
    const names = [found, "tailrace_logs_corrupt", "tailrace_journal_corrupt"];
    assert.deepEqual(
      names.map((name) => metrics.get(name)),
      [2, 1, 1],
    );
    await eventually(() => {
      assert.match(node.output(), /altered\W+\(id \d+\) is corrupt .* does not match the chain of digests/);
    });
    await assert.rejects(readByRest(url, "altered", "1"), /500: .*does not match the chain of digests/);
  } finally {
    await node.end("SIGKILL");
  }
});
