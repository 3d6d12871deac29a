/** A node whose majority is near catches up over a slow link, without any tuning. Prints its share of the link's rate. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { LagReason, ServerState } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { runCli } from "../../support/cli.ts";
import type { Cluster } from "../../support/cluster.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { needsRelease, releasedCommit, secondReleasedCommit, unpackReleased } from "../../support/released.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { switchedHosts, whyNoSlowLinks } from "../support/hosts.ts";
import { agreed } from "../support/judge.ts";
import { lead, untilReported } from "../support/servers.ts";
import { appendRandom, lagOf, type SlowLink, slowDown, suspectsAny } from "../support/slow-link.ts";
import { storedEnds } from "../support/stored-ends.ts";
import { passed } from "../support/under-load.ts";

const options = { ...unless(whyNoSlowLinks === undefined, whyNoSlowLinks ?? ""), timeout: 400_000 };
const recordBytes = 100_000;
/** The rate is measured for about this long, after the first twenty round trips. */
const measuredMs = 30_000;
const pollMs = 500;

const cases = [
  { role: "observer", kbitPerSecond: 2000, roundTripMs: 20 },
  { role: "voter", kbitPerSecond: 256, roundTripMs: 20 },
  { role: "voter", kbitPerSecond: 2000, roundTripMs: 1500 },
  { role: "observer", kbitPerSecond: 256, roundTripMs: 1500 },
] as const;

for (const { role, ...link } of cases) {
  const name = `${role} at ${link.kbitPerSecond} kbit/s and ${link.roundTripMs} ms`;
  test(`${name}: it catches up, shows as behind, serves small streams, and isn't suspected`, options, async () => {
    const nodes = role === "voter" ? 3 : 4;
    await withCluster({ nodes, voters: 3, start: 3, network: switchedHosts }, async (cluster) => {
      const [near, far] = [cluster.node("a"), cluster.node(role === "voter" ? "c" : "d")];
      for (const stream of ["large", "small"]) await appendRandom(near, stream, { count: 1, bytes: 10 });
      if (role === "voter") await far.end("SIGTERM");
      const count = Math.ceil(((20 * link.roundTripMs + measuredMs) * link.kbitPerSecond) / 8 / recordBytes);
      await appendRandom(near, "large", { count, bytes: recordBytes });
      await slowDown(cluster, far, link);
      // The voter restarts behind the link, and the observer joins the cluster over it.
      far.start({ role });
      await untilReported(near, "the far node is alive", ({ servers }) =>
        servers.some(({ id, state }) => id === far.id && state === ServerState.ALIVE),
      );
      await until(async () => {
        await passed(pollMs);
        const lag = await lagOf(cluster, far);
        return lag?.stream === "large" && lag.batches !== undefined && lag.reason !== LagReason.NOT_FOLLOWING;
      });

      const [share] = await Promise.all([watchCatchUp(cluster, far, link), checkMeanwhile(cluster, far)]);
      console.log(`${name}: ${Math.round(100 * share)} % of the link's rate`);
      await agreed(cluster.nodes, "large");
      assert.match(far.output, /This node is \d+ batches behind node .* in stream .*large/);
      await until(() => far.output.includes("This node has caught up"));
    });
  });
}

test("a voter behind a slow link is ready only when it has stored the few batches it missed", options, async () => {
  await withCluster({ nodes: 3, network: switchedHosts }, async (cluster) => {
    const [near, far] = [cluster.node("a"), cluster.node("c")];
    await appendRandom(near, "short", { count: 1, bytes: 10 });
    await far.end("SIGTERM");
    await appendRandom(near, "short", { count: 20, bytes: recordBytes });
    await slowDown(cluster, far, { kbitPerSecond: 2000, roundTripMs: 20 });
    far.start();
    await far.ready();
    await far.end("SIGKILL");
    assert.deepEqual(await storedEnds(far.data), [21]);
  });
});

// After a crash, the new leader reports an old commit index until a second voter has all its batches.
for (const signal of ["SIGTERM", "SIGKILL"] as const) {
  test(`a voter that starts alone after ${signal} of the others is ready only with all batches`, options, async () => {
    await withCluster({ nodes: 3, network: switchedHosts }, async (cluster) => {
      const [near, far] = [cluster.node("a"), cluster.node("c")];
      await appendRandom(near, "short", { count: 1, bytes: 10 });
      await far.end("SIGTERM");
      await appendRandom(near, "short", { count: 5, bytes: recordBytes });
      for (const node of cluster.others(far)) await node.end(signal);
      await slowDown(cluster, far, { kbitPerSecond: 1000, roundTripMs: 20 });
      far.start();
      await until(() => far.output.includes("not ready yet: the cluster has no leader"));
      near.start();
      await far.ready();
      await far.end("SIGKILL");
      assert.deepEqual(await storedEnds(far.data), [6]);
    });
  });
}

for (const commit of [releasedCommit, secondReleasedCommit]) {
  const skip = needsRelease(commit);
  test(`large batches are replicated to and from a node of ${commit}`, { ...skip, timeout: 200_000 }, async () => {
    const folder = fs.mkdtempSync(path.join(temporaryFolder(), "released-"));
    unpackReleased(folder, commit);
    await withCluster({ nodes: 3, start: 0 }, async (cluster) => {
      const [old, current] = [cluster.node("a"), cluster.node("b")];
      old.start({ program: [process.execPath, path.join(folder, "src", "cli", "main.ts")] });
      for (const node of cluster.others(old)) node.start();
      await Promise.all(cluster.nodes.map((node) => node.ready()));
      await appendRandom(current, "large", { count: 1, bytes: 10 });
      for (const leader of [old, current]) {
        await lead(leader, "large");
        await appendRandom(leader, "large", { count: 12, bytes: 900_000 });
        await agreed(cluster.nodes, "large");
      }
    });
  });
}

/** Resolves with the share of the link's rate that records got, once the node has caught up. */
async function watchCatchUp(cluster: Cluster, far: ClusterNode, link: SlowLink): Promise<number> {
  const fromMs = performance.now() + 20 * link.roundTripMs;
  const steps: { readonly atMs: number; readonly batches: number }[] = [];
  for (let batches = Number.POSITIVE_INFINITY; batches > 0;) {
    const before = batches;
    await until(async () => {
      await passed(pollMs);
      assert.ok(!(await suspectsAny(cluster.node("a"))), "a near node suspects the far one");
      const lag = await lagOf(cluster, far);
      // While the stream changes its leader, no node reports an observer's lag.
      if (lag === undefined && (await isReady(far))) batches = 0;
      else if (lag?.stream === "large") batches = Number(lag.batches ?? batches);
      return batches < before;
    });
    if (performance.now() > fromMs && Number.isFinite(before)) steps.push({ atMs: performance.now(), batches });
  }
  const [first, last] = [steps[0], steps.at(-1)];
  assert.ok(first && last);
  return (8 * recordBytes * first.batches) / (last.atMs - first.atMs) / link.kbitPerSecond;
}

/** Checks what must hold while the large stream fills the link. */
async function checkMeanwhile(cluster: Cluster, far: ClusterNode): Promise<void> {
  const near = cluster.node("a");
  await appendRandom(near, "small", { count: 3, bytes: 100 });
  await until(async () => {
    await passed(pollMs);
    const lag = await lagOf(cluster, far);
    assert.ok(lag || !(await isReady(far)), "the small stream has waited for the large one");
    return lag?.stream === "large" && lag.streams === 1n;
  });
  const row = new RegExp(`^${far.id} .* alive .* large: \\d+ batches`, "m");
  await until(async () => row.test((await runCli(near.url, ["cluster", "status"])).stdout.toString()));
}

async function isReady({ url }: ClusterNode): Promise<boolean> {
  return (await fetch(`${url}/readyz`)).ok;
}
