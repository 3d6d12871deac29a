/** A repaired only voter merges its catalogue with an observer's, and installs the result with its pages. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { encodeMetaChange } from "../../../src/catalogue/change.ts";
import { connect, text } from "../../../src/client/index.ts";
import { stateless } from "../../../src/log/state/log-state.ts";
import { BatchKind } from "../../../src/model/batch.ts";
import { decodeStoredCheckpoint } from "../../../src/replica/checkpoints.ts";
import { resumeLog } from "../../../src/replica/sole-voter.ts";
import { votersIn } from "../../../src/wire/own-log.ts";
import { runOk, valuesOf } from "../../support/backups.ts";
import { openFolder } from "../../support/data-folder.ts";
import { isLong } from "../../support/long.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";

/** Records the features that more than 10,000 streams would have used. */
async function usePages(data: string): Promise<void> {
  const folder = await openFolder(data);
  const meta = folder.log(0) ?? assert.fail();
  await resumeLog(meta, votersIn(meta.note)[0] ?? assert.fail());
  meta.attach(stateless);
  for (const feature of ["many_streams", "packed_streams"] as const)
    await meta.append({
      kind: BatchKind.records,
      recordCount: 1,
      payload: encodeMetaChange({ kind: "featureUsed", feature }),
    });
  await folder.close();
}

test("an only voter gets a catalogue in pages back from its observer", { timeout: 120_000 }, () =>
  withCluster({ nodes: ["a", { id: "kept", role: "observer" }] }, async (cluster) => {
    const voter = cluster.node("a");
    await using client = connect(voter.url);
    await voter.end("SIGTERM");
    await usePages(voter.data);
    voter.start();
    await voter.ready();
    // In the second round, both nodes begin with pages.
    const names = isLong ? ["first", "second"] : ["first"];
    for (const name of names) {
      await client.stream(name, { codec: text }).append(name);
      for (const stream of [name, "_meta"]) await agreed(cluster.nodes, stream);
      await until(() => fs.readFileSync(path.join(voter.data, "members"), "utf8").includes("kept"));
      await cluster.end("SIGKILL");
      fs.rmSync(path.join(voter.data, "journal"), { recursive: true });
      await runOk("", ["repair", voter.data, "--accept-loss"]);
      for (const node of cluster.nodes) node.start();
      await Promise.all(cluster.nodes.map((node) => node.ready()));
      await until(() => !fs.existsSync(path.join(voter.data, "repaired")));
    }
    for (const name of names) assert.deepEqual(await valuesOf(client, name), [`0:${name}`]);
    await cluster.end("SIGTERM");
    const folder = await openFolder(cluster.node("kept").data);
    const checkpoint = await folder
      .log(0)
      ?.lastCheckpoint()
      .finally(() => folder.close());
    assert.equal(checkpoint && decodeStoredCheckpoint(checkpoint).catalogue?.isPaged, true);
  }),
);
