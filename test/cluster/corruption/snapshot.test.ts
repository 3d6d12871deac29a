/** A corrupt snapshot that no other node can repair. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { segmentsOf } from "../../offline/folders.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { JsonRpcs } from "../../support/fork-cases.ts";
import { startNode } from "../../support/node-process.ts";
import { flipByte } from "../support/spoil.ts";

const kinds = {
  "a standalone node": [],
  "a cluster of one node": ["--peer-listen", "127.0.0.1:0", "--leader-max-wait-ms", "2000"],
};

for (const [kind, args] of Object.entries(kinds)) {
  test(`${kind} says that its copy of a snapshot is corrupt`, { timeout: 120_000 }, async () => {
    const data = temporaryFolder();
    let node = await startNode({ data, args });
    try {
      const rpcs = new JsonRpcs(() => node.url);
      // The trim removes the first segment, and so flushes the second one, which has the snapshot.
      await rpcs.create("doc", ["x".repeat((1 << 20) - 100)], { segmentMaxBytes: 1 << 20 });
      await rpcs.append("doc", ["a"]);
      await rpcs.setSnapshot("doc", 2, "x".repeat(10_000));
      await rpcs.call("StreamService/TrimStream", { name: "doc", logStart: 1 });
      const id = Number((await rpcs.get("doc")).stream.id);
      await node.end("SIGTERM");
      flipByte(path.join(data, segmentsOf(data, id).at(-1) ?? ""), 5_000);
      node = await startNode({ data, args });
      assert.match(await (await fetch(`${node.url}/v1/snapshots/doc`)).text(), /DAMAGED.*corrupt.*tailrace repair/);
    } finally {
      await node.end("SIGKILL");
    }
  });
}
