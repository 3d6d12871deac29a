/** deploy/observability/otel-collector.yaml, run by a Collector that is built from the modules in collector/go.mod. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { createHash } from "node:crypto";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { startCluster } from "../support/cluster.ts";
import { ServerProcess } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { checkForwardedAppend, untilAllAppend } from "./support/forwarded-append.ts";
import { startReceiver } from "./support/receiver.ts";

const sources = fileURLToPath(new URL("collector/", import.meta.url));
const configuration = fileURLToPath(new URL("../../deploy/observability/otel-collector.yaml", import.meta.url));
const hash = createHash("sha256");
for (const file of ["go.mod", "main.go"]) hash.update(fs.readFileSync(path.join(sources, file)));
const program = path.join(os.homedir(), ".cache", `tailrace-otelcol-${hash.digest("hex").slice(0, 12)}`, "otelcol");
const canRun = fs.existsSync(program) || spawnSync("go", ["version"]).status === 0;

test("a trace of one forwarded, replicated append is collected from three processes through a real OTLP receiver", {
  ...unless(canRun, "Go is not installed, so the OpenTelemetry Collector can't be built"),
  timeout: 1_800_000,
}, async () => {
  if (!fs.existsSync(program)) build();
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

/** Builds the Collector, which takes minutes but is cached. Compiler optimizations are off to shorten the build. */
function build(): void {
  const go = ["go", "build", "-p", "1", "-gcflags=all=-N -l", "-ldflags=-s -w", "-o", program, "."];
  const env = { ...process.env, CGO_ENABLED: "0" };
  const { status, stderr } = spawnSync("nice", go, { cwd: sources, env, encoding: "utf8" });
  assert.equal(status, 0, `Cannot build the OpenTelemetry Collector:\n${stderr}`);
}
