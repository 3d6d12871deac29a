import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import type { View } from "../../src/cluster/diagnosis/view.ts";
import { unpackBundle } from "../support/bundle.ts";
import { runCli } from "../support/cli.ts";
import { restartingNode, temporaryFolder } from "./support.ts";

const folder = temporaryFolder();
const node = restartingNode(path.join(folder, "data"));

test("with 10,000 streams, an update of top stays small, and a bundle lists them all", {
  timeout: 900_000,
}, async () => {
  for (let first = 0; first < 10_000; first += 100) {
    await Promise.all(Array.from({ length: 100 }, (_, at) => node.append(`s/${first + at}`, "a")));
  }
  const { slowStreams } = await node.client().debug.getActivity({});
  assert.equal(slowStreams.length, 20);
  await node.client().consumers.commitCursor({ stream: "s/9999", cursor: "late", offset: 0n });
  const { stdout, stderr } = await runCli(node.url(), ["top", "--once", "--json", "--interval", "200ms"]);
  assert.ok(stdout.length < 4000, stderr);
  const view: View = JSON.parse(stdout.toString());
  assert.equal(view.cluster.streams, 10_000);
  assert.deepEqual(view.laggingConsumers, [{ stream: "s/9999", kind: "cursor", name: "late", records: 1 }]);

  const file = path.join(folder, "bundle.tar.gz");
  assert.match((await runCli(node.url(), ["debug", "bundle", "-o", file])).stdout.toString(), /Nothing is missing/);
  assert.equal(unpackBundle(file).get("streams.ndjson")?.trimEnd().split("\n").length, 10_000);
});
