import { collectDefaultMetrics, type Registry } from "prom-client";
import type { LoopDelay } from "../../../host/loop-delay.ts";
import { Distribution, scrapedMetrics, secondsBuckets } from "../../../metrics/scraped-metrics.ts";

/** The metrics that prom-client has for every process. */
export function registerDefaultMetrics(registry: Registry): void {
  collectDefaultMetrics({ register: registry });
  if (process.versions["bun"] === undefined) return;
  // Replace the heap space metrics. To collect the default ones, Bun walks all objects, which stalls the node for 30 ms
  // or more, and then reports its whole heap as the old space.
  for (const part of ["total", "used", "available"] as const) {
    const name = `nodejs_heap_space_size_${part}_bytes`;
    registry.removeSingleMetric(name);
    const help = `Process heap space size ${part} from Node.js in bytes.`;
    scrapedMetrics(registry).gauges(name, help, ["space"], () => {
      const usage = memoryUsage();
      if (usage === undefined) return [];
      const { heapTotal: total, heapUsed: used } = usage;
      return [[{ space: "old" }, { total, used, available: Math.max(0, total - used) }[part]]];
    });
  }
}

/** Undefined if the process has no file descriptor left. The other metrics must still show that. */
function memoryUsage(): NodeJS.MemoryUsage | undefined {
  try {
    return process.memoryUsage();
  } catch {
    return undefined;
  }
}

/** @param isReady Whether `/readyz` returns 200. */
export function registerReadinessMetric(registry: Registry, isReady: () => boolean): void {
  const help = "1 if /readyz returns 200; otherwise 0";
  scrapedMetrics(registry).gauge("tailrace_ready", help, () => (isReady() ? 1 : 0));
}

/** @param count The number of ways in which the node is open to anyone who can reach its ports. */
export function registerExposureMetric(registry: Registry, count: () => number): void {
  const help = "Security warnings about unauthenticated access to this node's ports; the node's log lists them";
  scrapedMetrics(registry).gauge("tailrace_exposures", help, count);
}

/** @param certificates When each certificate in use expires, in milliseconds since 1970. */
export function registerCertificateMetric(
  registry: Registry,
  certificates: () => readonly { readonly name: string; readonly endMs: number }[],
): void {
  const help = "Expiry time of each certificate in use, in seconds since 1970, by the flag that configures it";
  scrapedMetrics(registry).gauges("tailrace_certificate_expiry_timestamp_seconds", help, ["certificate"], () =>
    certificates().map(({ name, endMs }) => [{ certificate: name }, endMs / 1_000]),
  );
}

/** @param status The status of the key set of --jwt-keys. */
export function registerKeySetMetrics(
  registry: Registry,
  statuses: () => readonly { readonly failures: number; readonly failure: string | undefined }[],
): void {
  const { counter, gauge } = scrapedMetrics(registry);
  const help = "Times that the key set of --jwt-keys could not be read or used";
  counter("tailrace_jwt_key_set_failures_total", help, () =>
    statuses().reduce((sum, { failures }) => sum + failures, 0),
  );
  const failingHelp = "1 if the last read of the key set of --jwt-keys failed; otherwise 0";
  gauge("tailrace_jwt_key_set_failing", failingHelp, () =>
    Number(statuses().some(({ failure }) => failure !== undefined)),
  );
}

/** @param dropped The number of entries that were not stored in the stream `_audit`. */
export function registerAuditMetric(registry: Registry, dropped: () => number): void {
  const help = "Audit entries that are only in the node's log, because the stream _audit could not be written";
  scrapedMetrics(registry).counter("tailrace_audit_entries_dropped_total", help, dropped);
}

export function registerProcessMetrics(registry: Registry, lostLogLines: () => number): void {
  const help = "Lines of the node's own log that were dropped because its output was not read or the disk was full";
  scrapedMetrics(registry).counter("tailrace_lost_log_lines_total", help, lostLogLines);
}

/**
 * Registers the memory limit and the event loop delay. prom-client's own lag metric won't do: each runtime measures it
 * differently, and it resets at each scrape, so two scrapers steal each other's samples.
 */
export function registerRuntimeMetrics(registry: Registry, loop: LoopDelay, memoryLimitBytes: () => number): void {
  const { gauge, histogram } = scrapedMetrics(registry);
  const delays = new Distribution(secondsBuckets);
  histogram("tailrace_event_loop_delay_seconds", "Event loop delay, measured by how late a 50 ms timer fires", delays);
  const limitHelp = "Memory that the process may use: the limit of its control group, or the machine's memory";
  gauge("tailrace_memory_limit_bytes", limitHelp, memoryLimitBytes);
  loop.sampled = (delayMs) => delays.add(delayMs / 1000);
}
