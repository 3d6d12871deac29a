/** deploy/observability/otel-collector.yaml, run by a Collector that is built from the modules in collector/go.mod. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import { startCluster } from "../../support/cluster.ts";
import { ServerProcess } from "../../support/node-process.ts";
import { needs } from "../../support/skip.ts";
import { collector as download } from "../../tools/downloads.ts";
import { checkForwardedAppend, untilAllAppend } from "./support/forwarded-append.ts";
import { startReceiver } from "./support/receiver.ts";

const configuration = fileURLToPath(new URL("../../../deploy/observability/otel-collector.yaml", import.meta.url));
const program = download.path("otelcol");

test("a trace of one forwarded, replicated append is collected from three processes through a real OTLP receiver", {
  ...needs(download),
  timeout: 180_000,
}, async () => {
  const backend = await startReceiver();
  const listen = `127.0.0.1:${(await freePorts("127.0.0.1", 1))[0]}`;
  const env = { COLLECTOR_LISTEN: listen, TRACES_BACKEND: backend.url, TRACES_AUTHORIZATION: "Bearer of-the-test" };
  const collector = new ServerProcess([program, "--config", configuration], { env });
  try {
    await collector.until("it was ready", () => collector.output().includes("Everything is ready") || undefined);
    await using cluster = await startCluster({ nodes: 3, args: ["--trace-endpoint", `http://${listen}`] });
    await untilAllAppend(cluster);
    await checkForwardedAppend(cluster, backend);
    assert.equal(backend.requests[0]?.headers.authorization, "Bearer of-the-test");
    assert.doesNotMatch(collector.output(), /\t(warn|error)\t/);
  } finally {
    await collector.end("SIGKILL");
    await backend.close();
  }
});
