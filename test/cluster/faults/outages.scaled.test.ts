/** An outage deletes nothing by itself. For a weekend, the nodes' wall clocks are set ahead while they are down. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect } from "../../../src/client/index.ts";
import { runCli } from "../../support/cli.ts";
import { type Cluster, patientArgs } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { longTest, variantsOf } from "../../support/long.ts";
import { fifthReleasedCommit, needsRelease, releasedCommits } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { withVariables } from "../../support/s3-servers.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { votesIn } from "../support/servers.ts";

const timeout = 180_000;
const args = ["--retention-interval", "1s", ...patientArgs];
const dayS = 86_400n;
const jobs = Array.from({ length: 10 }, () => ({}));

for (const [kind, nodes] of variantsOf([
  ["a cluster", { nodes: 3 }],
  ["a standalone node", { nodes: 1, standalone: true }],
] as const)) {
  test(`after a weekend, ${kind} has its chats and jobs, says why, and ends a fixed lifetime`, {
    timeout,
  }, async () => {
    const { program, setHours } = shiftedProgram();
    await withCluster({ ...nodes, program, args }, async (cluster) => {
      const node = cluster.node("a");
      await create(node, "chat", { idleTtlS: dayS });
      await create(node, "jobs", { retentionAgeS: 2n * dayS });
      await create(node, "offer", { expiresAt: { seconds: BigInt(Math.floor(Date.now() / 1000)) + dayS } });
      assert.equal((await runCli(node.url, ["groups", "set", "jobs", "workers"])).code, 0);
      await cluster.end("SIGKILL");
      setHours(72);
      await cluster.start();
      await untilLogged(cluster, /streams were unavailable for up to 3 d until .* grace period/);
      // A later restart must not forget the outage.
      await cluster.restart();

      await untilAgeingHasRun(node);
      assert.deepEqual(await namesAt(node), ["chat", "jobs"]);
      const group = await runCli(node.url, ["groups", "show", "jobs", "workers", "--json"]);
      assert.equal(JSON.parse(String(group.stdout)).lag, jobs.length);
      const keptForMs = Number((await describe(node, "chat")).keptUntil?.seconds) * 1000 - Date.now() - 72 * 3_600_000;
      assert.ok(keptForMs > 23.9 * 3_600_000 && keptForMs <= 24 * 3_600_000, `the chat is kept for ${keptForMs} ms`);
      assert.match(
        String((await runCli(node.url, ["cluster", "status"])).stdout),
        /unavailable for up to 3 d .*\n?.*catch up/,
      );
    });
  });
}

test("the grace ends: a node that is killed every second or two still deletes what is too old", {
  timeout,
}, async () => {
  await withCluster({ nodes: 1, standalone: true, args }, async (cluster) => {
    const node = cluster.node("a");
    await create(node, "chat", { idleTtlS: 3n });
    await create(node, "jobs", { retentionAgeS: 3n });
    for (let restarts = 0; (await namesAt(node)).includes("chat"); restarts++) {
      assert.ok(restarts < 30, "the idle stream is still there");
      const startedMs = performance.now();
      await until(() => performance.now() > startedMs + 1_500);
      await cluster.end("SIGKILL");
      await cluster.start();
    }
    await until(async () => (await describe(node, "jobs")).logStart > 0n);
  });
});

test("a stream doesn't age while its only node, or the cluster's majority, is down", { timeout }, async () => {
  await withCluster({ nodes: 3, args }, async (cluster) => {
    const [node, holder] = [cluster.node("a"), cluster.node("c")];
    const ageS = 20n;
    const chat = await createOnlyOn(holder, "chat", { idleTtlS: ageS });
    const queue = await createOnlyOn(holder, "jobs", { retentionAgeS: ageS });
    await holder.end("SIGKILL");
    // The streams with a majority go on ageing.
    await create(node, "other", { idleTtlS: ageS + 2n });
    await until(async () => !(await namesAt(node)).includes("other"));

    await create(node, "everywhere", { retentionAgeS: 12n });
    await cluster.end("SIGKILL", ["b"]);
    const lostAtMs = performance.now();
    await until(() => performance.now() > lostAtMs + 13_000);
    await cluster.start(["b", "c"]);
    await untilAgeingHasRun(node, { idle: false });
    assert.equal((await describe(node, "everywhere")).logStart, 0n);
    assert.equal((await describe(node, queue)).logStart, 0n);
    assert.ok(Number((await describe(node, chat)).keptUntil?.seconds) * 1000 > Date.now());
    await until(async () => !(await namesAt(node)).includes(chat) && (await describe(node, queue)).logStart > 0n);
  });
});

longTest(
  "a cluster of 0.4.0 that is stopped on Friday keeps its data if it is upgraded on Monday",
  {
    timeout,
    ...needsRelease(fifthReleasedCommit),
  },
  async () => {
    const { program, setHours } = shiftedProgram();
    await withCluster({ nodes: 3, program: releasedProgram(fifthReleasedCommit), args }, async (cluster) => {
      const node = cluster.node("a");
      await create(node, "chat", { idleTtlS: dayS });
      await create(node, "jobs", { retentionAgeS: 2n * dayS });
      await cluster.end("SIGTERM");
      setHours(72);
      await Promise.all(cluster.nodes.map((each) => each.restart({ program })));
      await untilAgeingHasRun(node);
      assert.equal((await describe(node, "jobs")).logStart, 0n);
      assert.ok(Number((await describe(node, "chat")).keptUntil?.seconds) * 1000 > Date.now() + 95 * 3_600_000);
    });
  },
);

for (const commit of variantsOf(releasedCommits)) {
  test(`the record of outages doesn't rule out a downgrade to ${commit}`, {
    timeout,
    ...needsRelease(commit),
  }, async () => {
    const { program, setHours } = shiftedProgram();
    await withCluster({ nodes: 1, standalone: true, program }, async (cluster) => {
      const node = cluster.node("a");
      await create(node, "jobs", { retentionAgeS: 2n * dayS });
      await cluster.end("SIGTERM");
      setHours(1);
      await cluster.start();
      await untilLogged(cluster, /streams were unavailable/);
      await node.restart({ program: releasedProgram(commit) });
      assert.equal((await describe(node, "jobs")).highWatermark, BigInt(jobs.length));
    });
  });
}

function shiftedProgram() {
  const file = path.join(temporaryFolder(), "hours");
  const setHours = (hours: number) => fs.writeFileSync(file, String(hours));
  setHours(0);
  const source = (name: string) => path.join(import.meta.dirname, name);
  const command = [
    process.execPath,
    "--preload",
    source("../support/shifted-clock.ts"),
    source("../../../src/cli/main.ts"),
  ];
  return { program: withVariables({ SHIFTED_HOURS_FILE: file }, command), setHours };
}

async function create({ url }: ClusterNode, name: string, settings: object): Promise<void> {
  await using client = connect(url);
  await client.services.streams.createStream({ name, settings });
  await client.services.log.append({ stream: name, records: jobs });
}

/** Returns the name of a new stream whose only replica is on this node. */
async function createOnlyOn(holder: ClusterNode, prefix: string, settings: object): Promise<string> {
  for (let count = 0; ; count++) {
    const name = `${prefix}/${count}`;
    await create(holder, name, { ...settings, replicationFactor: 1n });
    if (await votesIn(holder, name)) return name;
  }
}

async function describe({ url }: ClusterNode, name: string) {
  await using client = connect(url);
  return (await client.services.streams.getStream({ name })).stream ?? assert.fail();
}

async function namesAt({ url }: ClusterNode): Promise<string[]> {
  await using client = connect(url);
  const { streams } = await client.services.streams.listStreams({});
  return streams.map(({ name }) => name).filter((name) => !name.startsWith("_") && name !== "probe");
}

/** Resolves once retention, and expiry too unless `idle` is false, have deleted from a new stream. */
async function untilAgeingHasRun(node: ClusterNode, { idle = true } = {}): Promise<void> {
  await create(node, "probe", { retentionAgeS: 1n });
  if (idle) await create(node, "idle-probe", { idleTtlS: 1n });
  await until(async () => (await describe(node, "probe")).logStart > 0n);
  await until(async () => !(await namesAt(node)).includes("idle-probe"));
}

function untilLogged(cluster: Cluster, line: RegExp): Promise<unknown> {
  return until(() => cluster.nodes.every(({ output }) => line.test(output)));
}
