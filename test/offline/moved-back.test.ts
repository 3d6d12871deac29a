import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { systemClock } from "../../src/host/clock.ts";
import { systemHash } from "../../src/host/hash.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { systemRandom } from "../../src/host/random.ts";
import { openToRepair } from "../../src/log/data-folder.ts";
import { resumeLog } from "../../src/replica/sole-voter.ts";
import { fillStream } from "../cluster/support/stored-batches.ts";
import { runOk } from "../support/backups.ts";
import { startCluster } from "../support/cluster.ts";
import { segmentsOf } from "./folders.ts";

test("an only copy keeps its vote if a repair cuts it back to before a move", { timeout: 120_000 }, async () => {
  await using cluster = await startCluster({ nodes: 1 });
  const node = cluster.node("a");
  const id = await fillStream(node.url, "orders");
  await node.end("SIGTERM");
  // A stream that has moved away and back is the next generation on the same disk.
  const folder = await openToRepair({
    path: node.data,
    disk: nodeDisk(),
    clock: systemClock,
    hash: systemHash,
    random: systemRandom,
  });
  await folder.nextGeneration(id);
  await resumeLog(folder.log(id) ?? assert.fail(), { diskId: folder.diskId, generation: 1 });
  await folder.close();

  fs.rmSync(path.join(node.data, segmentsOf(node.data, id)[1] ?? assert.fail()));
  await runOk("", ["repair", node.data, "--accept-loss"]);
  await cluster.start();
  await using client = connect(node.url);
  const { startOffset } = await client.services.log.append({ stream: "orders", records: [{}] });
  assert.equal(startOffset, 4n);
});
