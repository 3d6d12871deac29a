/** docs/metrics.md lists each tailrace metric with its labels, and no other. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { pino } from "pino";
import { Registry } from "prom-client";
import { systemClock } from "../../src/host/clock.ts";
import { TlsFailures } from "../../src/server/service/auth/tls-failures.ts";
import { ApiMetrics } from "../../src/server/service/metrics/api-metrics.ts";
import { registerClusterMetrics } from "../../src/server/service/metrics/cluster-metrics.ts";
import { registerConsumerMetrics } from "../../src/server/service/metrics/consumer-metrics.ts";
import { registerLogMetrics } from "../../src/server/service/metrics/log-metrics.ts";
import {
  registerAuditMetric,
  registerCertificateMetric,
  registerExposureMetric,
  registerKeySetMetrics,
  registerProcessMetrics,
  registerReadinessMetric,
  registerRuntimeMetrics,
} from "../../src/server/service/metrics/process-metrics.ts";

const page = fs.readFileSync(new URL("../../docs/metrics.md", import.meta.url), "utf8");

/** The test registers the metrics, but never collects them. */
function never(): never {
  throw new Error("a metric was collected");
}

const unused = {} as never;

test("docs/metrics.md has all metrics, with their labels", () => {
  const registry = new Registry();
  new ApiMetrics(registry, {
    calls: never,
    connections: never,
    connectionsMax: 0,
    busiestClientConnections: never,
    clientConnectionsMax: 0,
  });
  new TlsFailures(registry, systemClock, pino({ enabled: false }));
  registerProcessMetrics(registry, never);
  registerReadinessMetric(registry, never);
  registerExposureMetric(registry, never);
  registerCertificateMetric(registry, never);
  registerKeySetMetrics(registry, never);
  registerAuditMetric(registry, never);
  registerLogMetrics(registry, {
    folder: unused,
    streams: unused,
    limits: unused,
    syncSeconds: unused,
    scrubber: unused,
  });
  registerConsumerMetrics(registry, unused);
  registerRuntimeMetrics(registry, systemClock, never)();
  registerClusterMetrics(registry, unused);
  const registered = registry.getMetricsAsArray().map((metric) => {
    const labels = "labelNames" in metric && Array.isArray(metric.labelNames) ? metric.labelNames : [];
    return `${metric.name}${labels.length > 0 ? `{${labels.join(", ")}}` : ""}`;
  });
  const named = [...page.matchAll(/^\| `(tailrace_[^`]*)` \|/gm)].map(([, name]) => name);
  assert.deepEqual(named.sort(), registered.sort());
});
