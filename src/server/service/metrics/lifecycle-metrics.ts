/**
 * Metrics of streams that are rejected, close and expire, and of the time that expiry depends on.
 * @module
 */

import type { Registry } from "prom-client";
import { scrapedMetrics } from "../../../metrics/scraped-metrics.ts";
import type { Admission } from "../../../stream/admission.ts";
import type { AgreedClock } from "../../../stream/agreed-clock.ts";
import type { LocalStreams } from "../../../stream/local-streams.ts";

export interface LifecycleSources {
  readonly streams: Pick<LocalStreams, "counts" | "paused">;
  readonly admission: Pick<Admission, "rejectedCount">;
  readonly time: Pick<AgreedClock, "offsetMicros">;
}

export function registerLifecycleMetrics(registry: Registry, { streams, time, admission }: LifecycleSources): void {
  const { counter, gauge } = scrapedMetrics(registry);
  counter(
    "tailrace_streams_closed_total",
    "Streams that this node has closed as their leader",
    () => streams.counts.closed,
  );
  const rejectedHelp = "New streams that this node has rejected for overload as the cluster's leader";
  counter("tailrace_overload_rejections_total", rejectedHelp, () => admission.rejectedCount);
  const expiredHelp = "Expired streams that this node has deleted as the cluster's leader";
  counter("tailrace_streams_expired_total", expiredHelp, () => streams.counts.expired);
  const renewedHelp = "Renewals of idle lifetimes that this node has recorded as the cluster's leader";
  counter("tailrace_stream_renewals_total", renewedHelp, () => streams.counts.renewed);
  const pausedHelp = "Streams whose retention and expiry are paused after a repair, a restore or a recovery";
  gauge("tailrace_streams_retention_paused", pausedHelp, () => streams.paused.size);
  const agreedHelp = "1 while a majority of the voters agrees on the time; otherwise 0, and nothing expires";
  gauge("tailrace_clock_agreed", agreedHelp, () => Number(time.offsetMicros !== undefined));
  const offsetHelp = "How far this node's clock is ahead of the time on which the voters agree; 0 if they don't";
  gauge("tailrace_clock_offset_seconds", offsetHelp, () => (time.offsetMicros ?? 0) / 1e6);
}
