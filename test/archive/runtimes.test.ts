/** Nodes on Node and on Deno use a bucket. The other tests of the archive run on Bun. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, test } from "node:test";
import { withClient } from "../../src/cli/common/connection.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { MemoryBucket } from "../support/memory-bucket.ts";
import { startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import {
  archiveArgs,
  evict,
  fill,
  isDownload,
  range,
  readOffsets,
  segmentRecords,
} from "./support/archived-streams.ts";

const folder = temporaryFolder();
after(removeCompiled);

for (const { runtime, program } of runtimePrograms.filter(({ runtime }) => runtime !== "bun")) {
  const options = { ...unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), timeout: 120_000 };
  test(`a node on ${runtime} archives a stream, and reads it back`, options, async () => {
    if (runtime === "node") compileForNode();
    const bucket = await MemoryBucket.start();
    const data = path.join(folder, runtime);
    const node = await startNode({ data, program: bucket.program([], program), args: archiveArgs(bucket.place) });
    await withClient(node.url, async (client) => {
      await fill(client, "cold");
      await evict(client, "cold");
      assert.deepEqual(await readOffsets(client, "cold"), range(0, segmentRecords));
    });
    assert.ok(bucket.requests.some(({ line }) => isDownload(line)));
    assert.equal(await node.end("SIGTERM"), 0, node.output());
  });
}
