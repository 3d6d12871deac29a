/** The path to which `tailrace serve` sends its spans, for each way to name the collector. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { temporaryFolder } from "../../support/data-folder.ts";
import { startNode } from "../../support/node-process.ts";
import { startReceiver } from "./support/receiver.ts";
import { callerSpan, restAppend } from "./support/traces.ts";

for (const [variable, path] of [
  ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "/"],
  ["OTEL_EXPORTER_OTLP_ENDPOINT", "/v1/traces"],
  ["TAILRACE_TRACE_ENDPOINT", "/v1/traces"],
]) {
  test(`a URL without a path in ${variable} gets the path ${path}`, { timeout: 120_000 }, async () => {
    const receiver = await startReceiver();
    const node = await startNode({ data: temporaryFolder(), wrapper: ["env", `${variable}=${receiver.url}`] });
    await restAppend(node.url, "orders", callerSpan().headers);
    await node.end("SIGTERM");
    await receiver.close();
    assert.deepEqual([...new Set(receiver.requests.map((request) => request.path))], [path]);
  });
}
