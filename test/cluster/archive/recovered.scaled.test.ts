import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect } from "../../../src/client/index.ts";
import { archiveArgs, piecesIn, sweeps } from "../../support/archived-streams.ts";
import { fillArchived, run, runOk, valuesOf } from "../../support/backups.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { longTest } from "../../support/long.ts";
import { until } from "../../support/until.ts";

const folder = temporaryFolder();

test("the archived records of a stream that a recovery has emptied outlast a trim, and any node salvages them", {
  timeout: 180_000,
}, async (t) => {
  const [ids, archive, name] = [["a", "b", "c"], path.join(folder, "store"), "orders"] as const;
  fs.mkdirSync(archive);
  const cluster = await startCluster({ nodes: [...ids], folder, args: archiveArgs(archive) });
  t.after(() => cluster.close());
  await using first = connect(cluster.node("a").url);
  await first.services.streams.createStream({ name, settings: { replicationFactor: 1n, segmentMaxBytes: 1n << 20n } });
  await fillArchived(first, name, 10);
  const [values, stranded] = [await valuesOf(first, name), piecesIn(archive)];
  const lost = (await first.services.streams.getStream({ name })).stream?.replicas?.voters[0] ?? "";
  const [one = "", other = ""] = ids.filter((id) => id !== lost).map((id) => cluster.node(id).url);
  await cluster.node(lost).end("SIGKILL");
  await until(async () => (await run(one, ["cluster", "recover", lost, "--accept-loss"])).code === 0);
  await until(() => cluster.nodes.some(({ output }) => /continues with the copy.*from offset 0 on/.test(output)));
  assert.equal((await run(one, ["streams", "resume-retention"])).code, 0);
  await sweeps(archive);

  await using client = connect(one);
  await fillArchived(client, name, 18);
  // One of the two has no replica.
  for (const url of [one, other])
    assert.match((await run(url, ["archive", "check"])).stderr, /"orders".* 8 records at offsets 0 to 7/);
  await client.services.streams.trimStream({ name, logStart: 18n });
  await until(() => piecesIn(archive).join() === stranded.join());
  const { stream } = JSON.parse(await runOk(other, ["archive", "salvage", name, "--json"]));
  assert.deepEqual(await valuesOf(client, stream), values.slice(0, 8));
});

longTest(
  "a recovered stream that is deleted before any survey leaves its archived records",
  {
    timeout: 180_000,
  },
  async () => {
    const [archive, name] = [temporaryFolder(), "orders"];
    await using cluster = await startCluster({ nodes: 3, args: archiveArgs(archive) });
    await using first = connect(cluster.node("a").url);
    await first.services.streams.createStream({
      name,
      settings: { replicationFactor: 1n, segmentMaxBytes: 1n << 20n },
    });
    await fillArchived(first, name, 10);
    const stranded = piecesIn(archive);
    const lost = cluster.node((await first.services.streams.getStream({ name })).stream?.replicas?.voters[0] ?? "");
    const [{ url } = assert.fail()] = cluster.others(lost);
    const owner = path.join(archive, "archive/owner");
    fs.renameSync(owner, `${owner}.away`);
    await lost.end("SIGKILL");
    await until(async () => (await run(url, ["cluster", "recover", lost.id, "--accept-loss"])).code === 0);
    await using client = connect(url);
    await client.services.streams.deleteStream({ name });
    fs.renameSync(`${owner}.away`, owner);
    await sweeps(archive);
    assert.deepEqual(piecesIn(archive), stranded);
    await eventually(async () => {
      assert.match((await run(url, ["cluster", "status"])).stdout, /the archive has 2 stranded objects/);
    });
  },
);
