/**
 * Metrics of the log. They are read at each scrape, so they add no cost to an append.
 * @module
 */

import type { Registry } from "prom-client";
import { type Distribution, scrapedMetrics } from "../../../metrics/scraped-metrics.ts";
import type { Limits } from "../../../model/limits.ts";
import type { LogMetrics, ScrubMetrics } from "../../../replica/types.ts";
import type { StreamCapacity } from "../../../stream/capacity.ts";

/** The sources of a data folder's metrics. */
export interface LogSources {
  readonly folder: { readonly metrics: LogMetrics; readonly journalCorruption: string | undefined };
  readonly scrubber: { readonly metrics: ScrubMetrics };
  readonly streams: {
    readonly count: number;
    readonly storedBytes: number;
    readonly residents: {
      readonly size: number;
      readonly counts: { readonly opened: number; readonly dropped: number };
    };
    readonly catalogue: { readonly pagesWritten: number };
  };
  readonly limits: Pick<Limits, "storedMaxBytes" | "appendQueueMaxBytes">;
  readonly capacity: Pick<StreamCapacity, "limit">;
  readonly syncSeconds: Distribution;
}

export function registerLogMetrics(registry: Registry, sources: LogSources): void {
  const { streams, limits, syncSeconds, scrubber } = sources;
  // Reading the metrics visits every log. prom-client collects in order of registration, so the first metric reads all
  // values, and the later metrics reuse them.
  let metrics: LogMetrics | undefined;
  const log = () => metrics ?? sources.folder.metrics;
  const { counter, counters, gauge, histogram } = scrapedMetrics(registry);
  counters("tailrace_log_syncs_total", "Disk syncs, by purpose", ["purpose"], () => {
    metrics = sources.folder.metrics;
    const { journal, journalFill, flush, seal, folder, other } = metrics.syncs;
    const purposes = { journal, journal_fill: journalFill, flush, seal, folder, other };
    return Object.entries(purposes).map(([purpose, count]) => [{ purpose }, count]);
  });
  histogram("tailrace_log_sync_seconds", "Duration of a sync of the journal or of a segment", syncSeconds);
  counter("tailrace_journal_frames_total", "Frames written to the journal", () => log().frames);
  counter("tailrace_journal_frame_bytes_total", "Bytes of the frames written to the journal", () => log().frameBytes);
  counter(
    "tailrace_journal_waits_total",
    "Times that appends waited for the oldest journal file to be reclaimed",
    () => log().ringWaits,
  );
  gauge("tailrace_journal_used_bytes", "Bytes of the journal that are still needed", () => log().ringBytesUsed);
  gauge("tailrace_journal_max_bytes", "Maximum size of the journal", () => log().ringBytesMax);
  counter("tailrace_log_flushes_total", "Writes to segments", () => log().flushes);
  counter("tailrace_log_flush_bytes_total", "Bytes written to segments", () => log().flushBytes);
  counter(
    "tailrace_log_direct_bytes_total",
    "Bytes of batches written directly to segments, not to the journal",
    () => log().directBytes,
  );
  counter(
    "tailrace_log_appended_batches_total",
    "Durable batches, including control batches",
    () => log().appendedBatches,
  );
  counter(
    "tailrace_log_appended_bytes_total",
    "Bytes of durable batches, including headers",
    () => log().appendedBytes,
  );
  gauge("tailrace_log_waiting_bytes", "Bytes of appends waiting to be written", () => log().queuedBytes);
  gauge("tailrace_log_waiting_max_bytes", "The limit append_queue_max_bytes", () => limits.appendQueueMaxBytes);
  gauge(
    "tailrace_log_tail_bytes",
    "Bytes of batches that are in the journal, but not flushed to segments yet",
    () => log().unflushedBytes,
  );
  gauge("tailrace_logs_corrupt", "Logs with unrepaired corruption", () => log().corruptLogs);
  gauge("tailrace_journal_corrupt", "1 while a journal frame that recovery would need is corrupt; otherwise 0", () =>
    Number(sources.folder.journalCorruption !== undefined),
  );
  counter("tailrace_scrub_bytes_total", "Bytes that the background scrub has checked", () => scrubber.metrics.bytes);
  counter("tailrace_scrub_passes_total", "Scrubs of all logs and the journal", () => scrubber.metrics.passes);
  const foundHelp = "Times that the scrub found a log or the journal corrupt or unreadable";
  counter("tailrace_scrub_corruptions_total", foundHelp, () => scrubber.metrics.corruptions);
  gauge("tailrace_disk_full", "1 while the disk is too full for some or all appends; otherwise 0", () =>
    Number(log().isFull),
  );
  const availableHelp = "Bytes that appends may still use on the volume of the data folder";
  gauge("tailrace_disk_available_bytes", availableHelp, () => log().availableBytes);
  gauge("tailrace_disk_reserve_bytes", "The limit free_space_reserve", () => log().reserveBytes);
  gauge("tailrace_disk_size_bytes", "Size of the volume of the data folder", () => log().volumeBytes);
  gauge("tailrace_streams", "Streams on this node", () => streams.count);
  const { residents, catalogue } = streams;
  gauge(
    "tailrace_streams_resident",
    "Streams that are in use or were used lately, and take about 6 KB of memory each",
    () => residents.size,
  );
  counter("tailrace_streams_opened_total", "Times that a stream became resident", () => residents.counts.opened);
  counter(
    "tailrace_streams_dropped_total",
    "Times that an idle stream stopped being resident",
    () => residents.counts.dropped,
  );
  counter("tailrace_log_packings_total", "Times that the table of idle logs was written", () => log().packings);
  counter(
    "tailrace_catalogue_pages_total",
    "Pages of the catalogue that this node has written as its leader",
    () => catalogue.pagesWritten,
  );
  gauge(
    "tailrace_streams_max",
    "The limit streams_max, or less if a voter lacks memory or inodes",
    () => sources.capacity.limit().streamsMax,
  );
  gauge("tailrace_stored_bytes", "Stored bytes of all streams", () => streams.storedBytes);
  const maxHelp = "The limit stored_max_bytes, above which appends are rejected, or 0 if there is no limit";
  gauge("tailrace_stored_max_bytes", maxHelp, () => limits.storedMaxBytes);
}
