/**
 * Metrics of the log, read at each scrape, so they cost an append nothing.
 * @module
 */
import { Counter, type Registry } from "prom-client";
import type { Limits } from "../../base/limits.ts";
import type { LogMetrics } from "../../replica/types.ts";
import { type Distribution, ScrapedMetrics } from "./scraped-metrics.ts";

/** The sources of a data folder's metrics. */
export interface LogSources {
  readonly folder: { readonly metrics: LogMetrics };
  readonly streams: { readonly count: number; readonly storedBytes: number };
  readonly limits: Pick<Limits, "streamsMax" | "storedMaxBytes" | "appendQueueMaxBytes">;
  readonly syncSeconds: Distribution;
}

export function registerLogMetrics(registry: Registry, sources: LogSources): void {
  const { streams, limits, syncSeconds } = sources;
  // Reading the metrics visits every log. prom-client collects in order of registration, so the first metric reads all
  // values, and the later metrics reuse them.
  let metrics: LogMetrics | undefined;
  const log = () => metrics ?? sources.folder.metrics;
  const registers = [registry];
  const scraped = new ScrapedMetrics(registry);
  new Counter({
    name: "tailrace_log_syncs_total",
    help: "Disk syncs, by purpose",
    labelNames: ["purpose"],
    registers,
    collect() {
      metrics = sources.folder.metrics;
      this.reset();
      const { journal, journalFill, flush, seal, folder, other } = log().syncs;
      const purposes = { journal, journal_fill: journalFill, flush, seal, folder, other };
      for (const [purpose, count] of Object.entries(purposes)) this.inc({ purpose }, count);
    },
  });
  scraped.distribution("tailrace_log_sync_seconds", "Duration of a sync of the journal or of a segment", syncSeconds);
  scraped.counter("tailrace_journal_frames_total", "Frames written to the journal", () => log().frames);
  scraped.counter(
    "tailrace_journal_frame_bytes_total",
    "Bytes of the frames written to the journal",
    () => log().frameBytes,
  );
  scraped.counter(
    "tailrace_journal_waits_total",
    "Times that appends waited for the oldest journal file to be reclaimed",
    () => log().ringWaits,
  );
  scraped.gauge("tailrace_journal_used_bytes", "Bytes of the journal that are still needed", () => log().ringBytesUsed);
  scraped.gauge("tailrace_journal_max_bytes", "Size of the journal in bytes", () => log().ringBytesMax);
  scraped.counter("tailrace_log_flushes_total", "Writes to segments", () => log().flushes);
  scraped.counter("tailrace_log_flush_bytes_total", "Bytes written to segments", () => log().flushBytes);
  scraped.counter(
    "tailrace_log_direct_bytes_total",
    "Bytes of batches written directly to segments, not to the journal",
    () => log().directBytes,
  );
  scraped.counter(
    "tailrace_log_appended_batches_total",
    "Durable batches, including control batches",
    () => log().appendedBatches,
  );
  scraped.counter(
    "tailrace_log_appended_bytes_total",
    "Bytes of durable batches, including headers",
    () => log().appendedBytes,
  );
  scraped.gauge("tailrace_log_waiting_bytes", "Bytes of appends waiting to be written", () => log().queuedBytes);
  scraped.gauge("tailrace_log_waiting_max_bytes", "Limit append_queue_max_bytes", () => limits.appendQueueMaxBytes);
  scraped.gauge(
    "tailrace_log_tail_bytes",
    "Bytes of batches that are in the journal, but not flushed to segments yet",
    () => log().unflushedBytes,
  );
  scraped.gauge("tailrace_logs_corrupt", "Logs with unrepaired corruption", () => log().corruptLogs);
  scraped.gauge("tailrace_disk_full", "1 while the disk is too full for some or all appends; otherwise 0", () =>
    Number(log().isFull),
  );
  const availableHelp = "Bytes that appends may still use on the volume of the data folder";
  scraped.gauge("tailrace_disk_available_bytes", availableHelp, () => log().availableBytes);
  scraped.gauge("tailrace_disk_reserve_bytes", "Limit free_space_reserve", () => log().reserveBytes);
  scraped.gauge("tailrace_disk_size_bytes", "Size of the volume of the data folder", () => log().volumeBytes);
  scraped.gauge("tailrace_streams", "Streams on this node", () => streams.count);
  scraped.gauge("tailrace_streams_max", "Limit streams_max", () => limits.streamsMax);
  scraped.gauge("tailrace_stored_bytes", "Stored bytes of all streams", () => streams.storedBytes);
  const maxHelp = "Limit stored_max_bytes, above which appends are rejected; 0: no limit";
  scraped.gauge("tailrace_stored_max_bytes", maxHelp, () => limits.storedMaxBytes);
}
