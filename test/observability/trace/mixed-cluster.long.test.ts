import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { needsRelease, unpackReleased } from "../../support/released.ts";
import { until } from "../../support/until.ts";
import { untilAllAppend } from "./support/forwarded-append.ts";
import { startReceiver } from "./support/receiver.ts";
import { callerSpan, restAppend } from "./support/traces.ts";

const folder = temporaryFolder();
const options = { ...needsRelease(), timeout: 180_000 };

test("a node of the released version serves traced calls and acknowledges traced batches", options, async () => {
  unpackReleased(folder);
  const receiver = await startReceiver();
  const traced = { args: ["--trace-endpoint", receiver.url] };
  const released = { program: [process.execPath, path.join(folder, "src/cli/main.ts")] };
  const cluster = await startCluster({ nodes: [traced, traced, released] });
  try {
    await untilAllAppend(cluster);
    const succeeded = (name: string) =>
      receiver.spans.some(
        (span) =>
          span.name === name &&
          span.attributes["tailrace.peer"] === "c" &&
          span.error === undefined &&
          (name !== "forward" || span.attributes["rpc.method"] === "LogService/Append"),
      );
    // Some of the streams are led by the released node, and some by the others.
    const streams = Array.from({ length: 9 }, (_, at) => `s${at}`);
    for (const [at, stream] of streams.entries()) await restAppend(cluster.node(at % 3).url, stream);
    await until(async () => {
      for (const stream of streams) {
        assert.equal((await restAppend(cluster.node(0).url, stream, callerSpan().headers)).status, 200);
      }
      return succeeded("forward") && succeeded("replica.send");
    });
  } finally {
    await cluster.close();
    await receiver.close();
  }
});
