/**
 * Clusters beyond their former limit, with the streams of `npm run bench -- lifecycle --idle`. The long tier has the real
 * thresholds.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { checkSample, createIdle, userPrefix } from "../../../bench/lifecycle/idle-load.ts";
import { SmallVolume } from "../../durability/support/small-volume.ts";
import { runCli, untilPrints } from "../../support/cli.ts";
import { patientArgs, startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { isLong } from "../../support/long.ts";
import { hasTable, replacementOf, tinyThresholdsProgram } from "../../support/many-streams.ts";
import { cliCommand, startNode } from "../../support/node-process.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { callRpc, metricAt, voters } from "../support/dormancy.ts";

const timeout = isLong ? 3_600_000 : 300_000;
const { streams, program } = isLong
  ? { streams: 40_000, program: cliCommand }
  : { streams: 100, program: tinyThresholdsProgram };

test("packed streams read the same after a kill, the replacement of a node, and a restore", { timeout }, async () => {
  const folder = temporaryFolder();
  const processOptions = () => ({ startMaxMs: timeout });
  await using cluster = await startCluster({ nodes: voters, folder, program, args: patientArgs, processOptions });
  const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
  await createIdle(cluster.nodes, 0, streams);
  await until(() => cluster.nodes.every(({ data }) => hasTable(data)));
  const pages = () => Promise.all(cluster.nodes.map((node) => metricAt(node, "tailrace_catalogue_pages_total")));
  if (!isLong) await until(async () => (await pages()).some((count) => count > 0));

  await b.end("SIGKILL");
  await b.restart();
  await checkSample(b, streams);
  assert.equal((await callRpc(b, "StreamService/ListStreams", { prefix: userPrefix(0) })).streams.length, 20);

  await c.end("SIGKILL");
  fs.rmSync(c.data, { recursive: true });
  await c.restart();
  await until(async () => {
    const { voting, queued } = await replacementOf(c, cluster.nodes);
    return voting > streams && queued === 0;
  });
  const [place, restored] = [path.join(folder, "backups"), path.join(folder, "restored")];
  await succeeds(runCli(b.url, ["backup", place]));
  // Now every majority includes the new replica.
  await a.end("SIGKILL");
  await checkSample(c, streams);
  await cluster.end("SIGKILL");

  await succeeds(runCli("", ["restore", place, restored]));
  const node = await startNode({ data: restored });
  await checkSample(node, streams).finally(() => node.end("SIGKILL"));
});

test("a paged catalogue is trimmed at once, and a start needs no leader to load it", { timeout }, async () => {
  const args = [...patientArgs, "--retention-interval", "1h"];
  await using cluster = await startCluster({ nodes: voters, program: tinyThresholdsProgram, args });
  const a = cluster.node("a");
  await createIdle(cluster.nodes, 0, 20);
  for (let number = 20; number < 120; number++) await createIdle(cluster.nodes, number, number + 1);
  await until(async () => Number((await callRpc(a, "StreamService/GetStream", { name: "_meta" })).stream.logStart) > 0);
  await until(async () => (await metricAt(a, "tailrace_streams")) === 120);

  await cluster.end("SIGTERM");
  a.start();
  await until(async () => (await metricAt(a, "tailrace_streams").catch(() => 0)) === 120);
});

const volume = SmallVolume.mount(1 << 30, 5_200);

test("a follower that lacks inodes limits the cluster's streams, and says so", {
  timeout,
  ...unless(typeof volume !== "string", `cannot mount a volume: ${volume}`),
}, async () => {
  assert.ok(volume instanceof SmallVolume);
  const nodes = ["large", { id: "small", data: path.join(volume.folder, "data") }];
  await using cluster = await startCluster({ nodes, program: tinyThresholdsProgram, args: patientArgs });
  const large = cluster.node("large");
  await createIdle([large], 0, 20);
  await until(async () => (await metricAt(large, "tailrace_streams_max")) < 100);

  const fill = async () => {
    for (let number = 20; number < 200; number++) await createIdle([large], number, number + 1);
  };
  await assert.rejects(fill(), {
    message: /the limit streams_max is \d+$/,
    todo: /^Node small has no inodes for more\. Enlarge the volume/,
  });
  await untilPrints(
    large,
    ["cluster", "status"],
    /On node small, there is room for about \d+ streams, for lack of inodes/,
  );
  await checkSample(cluster.node("small"), 20);
});

async function succeeds(command: ReturnType<typeof runCli>): Promise<void> {
  const { code, stderr } = await command;
  assert.equal(code, 0, stderr);
}
