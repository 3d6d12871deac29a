/** GetNodeReports, with a node of the previous release if this clone has it. The tests run in order: the last ones end nodes. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { withClient } from "../../../src/cli/common/connection.ts";
import { findingsOf } from "../../../src/cluster/diagnosis/findings.ts";
import { assembleReports } from "../../../src/cluster/diagnosis/overview.ts";
import type { NodeReport } from "../../../src/wire/gen/tailrace/v1/debug_pb.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { eventually } from "../../support/eventually.ts";
import { startNode } from "../../support/node-process.ts";
import { hasReleased, secondReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until } from "../../support/until.ts";

const timeout = 120_000;
const folder = temporaryFolder();
let cluster: Cluster;

before(
  async () => {
    cluster = await startCluster({
      folder,
      nodes: [
        { id: "a", region: "eu" },
        { id: "b", region: "eu" },
        { id: "old", region: "us", ...olderProgram() },
        { id: "watcher", region: "asia", role: "observer" },
      ],
    });
  },
  { timeout },
);
after(() => cluster?.close());

function olderProgram(): { program?: string[] } {
  if (!hasReleased(secondReleasedCommit)) return {};
  return { program: releasedProgram(secondReleasedCommit) };
}

async function reportsAt(url: string): Promise<NodeReport[]> {
  return (await withClient(url, ({ debug }) => debug.getNodeReports({}))).reports;
}

/** Asks the observer until its reports meet the condition. */
async function reportsWhen(isMet: (reports: NodeReport[]) => boolean): Promise<NodeReport[]> {
  let reports: NodeReport[] = [];
  await until(
    async () => {
      reports = await reportsAt(cluster.node("watcher").url);
      return isMet(reports);
    },
    () => [...reports.map(({ nodeId, failure }) => `${nodeId}: ${failure}`), ...findingsIn(reports)].join("\n"),
  );
  return reports;
}

/** Leaves out the finding about versions, which is true if the older node has another one. */
function findingsIn(reports: readonly NodeReport[]): string[] {
  const findings = findingsOf(assembleReports(reports), Date.now());
  return findings.map(({ what }) => what).filter((what) => !what.startsWith("Nodes run versions"));
}

const isComplete = (reports: readonly NodeReport[]) => reports.filter(({ failure }) => failure === "").length === 4;
const reportOf = (id: string, reports: readonly NodeReport[]) => reports.find(({ nodeId }) => nodeId === id);

test("a standalone node reports itself, with the size of its volume", { timeout }, async () => {
  const node = await startNode({ data: path.join(folder, "standalone") });
  try {
    const [report, ...others] = await reportsAt(node.url);
    const { blocks, bsize } = fs.statfsSync(folder);
    assert.deepEqual([report?.failure, report?.status?.servers.length, others], ["", 1, []]);
    assert.equal(report?.activity?.diskSizeBytes, BigInt(blocks * bsize));
  } finally {
    await node.end("SIGKILL");
  }
});

test("an observer reports itself first, then each node as it sees itself, also an older one", { timeout }, async () => {
  const reports = await reportsWhen((all) => isComplete(all) && findingsIn(all).length === 0);
  assert.deepEqual(
    reports.map(({ nodeId, status }) => [nodeId, status?.servers.find(({ isSelf }) => isSelf)?.id]),
    ["watcher", "a", "b", "old"].map((id) => [id, id]),
  );
  assert.ok(reports.every(({ activity }) => activity !== undefined && activity.residentBytes > 0n));
});

test("the nodes that are asked don't count these calls", { timeout }, async () => {
  const calls = async () => reportOf("a", await reportsWhen(isComplete))?.activity?.calls;
  assert.equal(await calls(), await calls());
});

test("a node that hangs delays the reports by the limit, and not at all once it is dead", { timeout }, async () => {
  await reportsWhen(isComplete);
  cluster.node("b").pause();
  const hung = reportOf("b", await reportsAt(cluster.node("watcher").url));
  assert.match(hung?.failure ?? "", /^no response within 1500 ms/);
  assert.deepEqual([hung?.status, hung?.activity, hung?.isRefused], [undefined, undefined, false]);
  await eventually(async () => {
    const reports = await reportsWhen((all) => reportOf("b", all)?.failure === "the node is dead");
    assert.match(findingsIn(reports).join("\n"), /^Voter b is down: dead/m);
  });
});

test("a killed node is reported as refusing, and the others answer without a majority", { timeout }, async () => {
  await cluster.node("old").end("SIGKILL");
  await reportsWhen((all) => reportOf("old", all)?.isRefused === true && reportOf("a", all)?.failure === "");
  await reportsWhen((all) => findingsIn(all).some((what) => what.startsWith("The cluster has no majority: 1 of 3")));
});
