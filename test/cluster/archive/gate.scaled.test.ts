/** The gate `archive` and the archive's commands, on three nodes and in a rolling upgrade from release 1e7a800. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { withClient } from "../../../src/cli/common/connection.ts";
import { connect } from "../../../src/client/index.ts";
import { ServerHealth } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import {
  archiveArgs,
  archiveSegments,
  fillSegments,
  localRetention,
  piecesIn,
  untilEvicted,
} from "../../support/archived-streams.ts";
import { filesIn, run, runOk, valuesOf } from "../../support/backups.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import type { NodeOptions } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { longTest } from "../../support/long.ts";
import { cliCommand } from "../../support/node-process.ts";
import { needsRelease, secondReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until } from "../../support/until.ts";
import { lead } from "../support/servers.ts";

const folder = temporaryFolder();
const timeout = 240_000;
const released = needsRelease(secondReleasedCommit);
const ids = ["a", "b", "c"];
const newFolder = () => fs.mkdtempSync(path.join(folder, "f-"));

async function restart(cluster: Cluster, id: string, changed: Partial<NodeOptions>) {
  await cluster.node(id).restart(changed);
  for (const other of ids) {
    await withClient(cluster.node(other).url, ({ cluster: service }) =>
      until(async () => (await service.getServers({})).servers.every(({ health }) => health === ServerHealth.SERVING)),
    );
  }
}

/** Each way to give a stream a local retention. */
async function assertAllRejected(url: string, why: RegExp): Promise<void> {
  await withClient(url, async ({ streams, log }) => {
    const settings = localRetention;
    await assert.rejects(streams.createStream({ name: "new", settings }), why);
    await assert.rejects(streams.updateStream({ name: "orders", settings }), why);
    await assert.rejects(streams.setDefaults({ prefix: "new/", settings }), why);
    await assert.rejects(log.append({ stream: "appended", records: [{}], settings }), why);
    await assert.rejects(streams.forkStream({ name: "fork", source: "orders", settings }), why);
  });
}

async function valuesAt(url: string): Promise<string[]> {
  await using client = connect(url, { resolver: async function* () {} });
  return await valuesOf(client, "orders");
}

test("the gate opens once all nodes are upgraded and share one archive, and the commands cover them all", {
  timeout,
  ...released,
}, async (t) => {
  const [shared, own] = [newFolder(), newFolder()];
  const nodes = ids.map((id) =>
    id === "c" ? { id, program: releasedProgram(secondReleasedCommit) } : { id, args: archiveArgs(shared) },
  );
  const cluster = await startCluster({ nodes });
  t.after(() => cluster.close());
  const [a = "", b = "", c = ""] = cluster.urls;
  await fillSegments(a, "orders");

  for (const stream of ["_meta", "orders"]) await lead({ id: "c", url: c }, stream);
  await assertAllRejected(b, /these nodes can't: c \(version /);

  await restart(cluster, "c", { program: cliCommand });
  await assertAllRejected(a, /there is no --archive on node c|node "c" has no archive/);
  assert.deepEqual(filesIn(shared), []);

  await restart(cluster, "c", { args: archiveArgs(own) });
  await lead({ id: "a", url: a }, "_meta");
  await assertAllRejected(b, /claim to it is not visible to node c\b/);
  // A second claim, in the folder of c, would make all nodes find one.
  await lead({ id: "c", url: c }, "_meta");
  await assertAllRejected(c, /claim to it is not visible to node c\b/);
  assert.deepEqual(filesIn(own), []);

  await restart(cluster, "c", { args: archiveArgs(shared) });
  await archiveSegments(b, "orders");
  for (const url of [a, b, c]) await untilEvicted(url, "orders");
  await eventually(async () => {
    const status = JSON.parse(await runOk(c, ["archive", "status", "--json"]));
    const bytes = piecesIn(shared).reduce((sum, file) => sum + fs.statSync(file).size, 0);
    const standings = status.nodes.map(({ id, standing }: Record<string, string>) => `${id} ${standing}`);
    assert.deepEqual([status.archivedBytes, standings], [bytes, ["a owned", "b owned", "c owned"]]);
  });
  await lead({ id: "a", url: a }, "orders");
  assert.match(await runOk(b, ["archive", "check"]), /^orders: \d+ objects verified/);

  // Each leader would evict into its own copy.
  fs.cpSync(shared, own, { recursive: true });
  await restart(cluster, "c", { args: archiveArgs(own) });
  await eventually(async () => {
    assert.match((await run(a, ["archive", "status"])).stdout, /^problem on c: --archive is .*, but not on all nodes/m);
  });
  fs.rmSync(path.join(own, "archive/owner"));
  assert.match((await run(c, ["archive", "adopt", "--force"])).stderr, /node c has another location than nodes a, b/);
  assert.equal(fs.existsSync(path.join(own, "archive/owner")), false);

  await restart(cluster, "c", { args: [] });
  await eventually(async () => {
    assert.match(await (await fetch(`${c}/metrics`)).text(), /^tailrace_archive_lag_seconds\S* \d+$/m);
    assert.match((await run(a, ["cluster", "status"])).stdout, /On node c, archived records can't be read/);
  });
  cluster.node("b").pause();
  const { code, stdout } = await run(a, ["archive", "status"]);
  assert.equal(code, 1);
  assert.match(stdout, /^problem on b: No answer.*\nproblem on c: There is no --archive/);
});

longTest(
  "a majority opens the gate, and a node that returns to its failed claim uploads nothing",
  {
    timeout,
  },
  async () => {
    const [shared, own] = [newFolder(), newFolder()];
    const nodes = ids.map((id) => ({ id, args: archiveArgs(id === "c" ? own : shared) }));
    await using cluster = await startCluster({ nodes });
    const [a = "", , c = ""] = cluster.urls;
    for (const name of ["orders", "later"]) await fillSegments(a, name);
    const written = await valuesAt(a);
    await lead({ id: "c", url: c }, "_meta");
    await assertAllRejected(c, /claim to it is not visible to nodes a, b/);

    for (const name of ["_meta", "orders"]) await lead({ id: "a", url: a }, name);
    cluster.node("c").pause();
    await archiveSegments(a, "orders");
    await cluster.node("c").end("SIGKILL");

    await restart(cluster, "c", {});
    await lead({ id: "c", url: c }, "later");
    await withClient(c, ({ streams }) => streams.updateStream({ name: "later", settings: localRetention }));
    await until(() => cluster.node("c").output.includes("is not the location that this cluster has chosen"));
    assert.deepEqual(piecesIn(own), []);
    await eventually(async () => {
      assert.match((await run(a, ["cluster", "status"])).stdout, /On node c, /);
    });

    await restart(cluster, "c", { args: archiveArgs(shared) });
    await untilEvicted(c, "later");
    assert.deepEqual(await valuesAt(c), written);
  },
);

longTest(
  "a rolling upgrade archives nothing until its end, then what the release wrote",
  {
    timeout,
    ...released,
  },
  async (t) => {
    const archive = newFolder();
    const old = { program: releasedProgram(secondReleasedCommit), args: [] };
    const upgraded = { program: cliCommand, args: archiveArgs(archive) };
    const cluster = await startCluster({ nodes: ids, ...old });
    t.after(() => cluster.close());
    const [a = "", b = "", c = ""] = cluster.urls;
    await fillSegments(a, "orders");
    const written = await valuesAt(a);
    assert.equal(written.length, 14);

    for (const id of ["a", "b"]) await restart(cluster, id, upgraded);
    for (const leader of ["c", "a"]) {
      for (const stream of ["_meta", "orders"]) await lead({ id: leader, url: cluster.node(leader).url }, stream);
      await assertAllRejected(b, /these nodes can't: c \(version /);
    }
    // The old node forwards the fields that it doesn't know.
    const set = ["streams", "set", "orders", "--local-retention-bytes", "1MiB", "--retention-age", "365d"];
    assert.match((await run(c, set)).stderr, /these nodes can't: c \(version /);
    // As the leader, it ignores them.
    await lead({ id: "c", url: c }, "orders");
    assert.match((await run(c, set)).stderr, /a local retention: the node is too old/);
    assert.deepEqual(filesIn(archive), []);
    await restart(cluster, "a", old);
    assert.deepEqual(await valuesAt(a), written);

    for (const id of ["a", "c"]) await restart(cluster, id, upgraded);
    await archiveSegments(c, "orders");
    for (const url of [a, b, c]) {
      await untilEvicted(url, "orders");
      assert.deepEqual(await valuesAt(url), written);
    }
    assert.match(await runOk(a, ["archive", "check"]), /^orders: \d+ objects verified/);
  },
);
