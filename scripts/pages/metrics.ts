/**
 * The tables of metrics, from their names, labels and help texts.
 * @module
 */
import { pino } from "pino";
import { Registry } from "prom-client";
import { registerClusterMetrics } from "../../src/cluster/monitoring/metrics.ts";
import { systemClock } from "../../src/host/clock.ts";
import { TlsFailures } from "../../src/server/service/auth/tls-failures.ts";
import { ApiMetrics } from "../../src/server/service/metrics/api-metrics.ts";
import { registerArchiveMetrics } from "../../src/server/service/metrics/archive-metrics.ts";
import { registerConsumerMetrics } from "../../src/server/service/metrics/consumer-metrics.ts";
import { registerLifecycleMetrics } from "../../src/server/service/metrics/lifecycle-metrics.ts";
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
import { registerPushMetrics } from "../../src/server/service/metrics/push-metrics.ts";
import { inline, type Parts, table } from "./markdown.ts";

/** Stands for the sources of values. The metrics are registered, but never collected. */
const unused = {} as never;

export function metricParts(): Parts {
  return {
    "API metrics": tableOf((registry) => {
      new ApiMetrics(registry, unused);
      new TlsFailures(registry, systemClock, pino({ enabled: false }));
      registerExposureMetric(registry, unused);
      registerCertificateMetric(registry, unused);
      registerKeySetMetrics(registry, unused);
      registerAuditMetric(registry, unused);
    }),
    "process metrics": tableOf((registry) => {
      registerProcessMetrics(registry, unused);
      registerReadinessMetric(registry, unused);
      registerRuntimeMetrics(registry, unused, unused);
    }),
    "consumer metrics": tableOf((registry) => registerConsumerMetrics(registry, unused)),
    "push metrics": tableOf((registry) => registerPushMetrics(registry, unused)),
    "log metrics": tableOf((registry) => {
      registerLogMetrics(registry, {
        folder: unused,
        streams: unused,
        capacity: unused,
        limits: unused,
        syncSeconds: unused,
        scrubber: unused,
      });
    }),
    "lifecycle metrics": tableOf((registry) => registerLifecycleMetrics(registry, unused)),
    "archive metrics": tableOf((registry) => registerArchiveMetrics(registry, unused)),
    "cluster metrics": tableOf((registry) => registerClusterMetrics(registry, unused)),
  };
}

function tableOf(register: (registry: Registry) => void): string {
  const registry = new Registry();
  register(registry);
  const rows = registry.getMetricsAsArray().map((metric) => {
    const labels = "labelNames" in metric && Array.isArray(metric.labelNames) ? metric.labelNames : [];
    const name = `${metric.name}${labels.length > 0 ? `{${labels.join(", ")}}` : ""}`;
    const [type, typeByName] = [String(metric.type), metric.name.endsWith("_total") ? "counter" : "gauge"];
    return [`\`${name}\`${type === typeByName ? "" : ` (${type})`}`, inline(metric.help)];
  });
  return table(["metric", "meaning"], rows);
}
