/**
 * Metrics of the archive. A node without `--archive` has only the lag, and only if its cluster uses an archive.
 * @module
 */
import type { Registry } from "prom-client";
import type { NodeArchive } from "../../../archive/live/node-archive.ts";
import { scrapedMetrics } from "../../../metrics/scraped-metrics.ts";
import type { LocalStreams } from "../../../stream/local-streams.ts";

export interface ArchiveSources {
  readonly live: Pick<NodeArchive, "counts" | "backlog" | "cachedBytes">;
  readonly archivedBytes: number;
}

const lagName = "tailrace_archive_lag_seconds";
const lagHelp = "The longest time for which one of those streams has had work without a break";

/** Such a node archives none of the streams that it leads, so its lag grows from the start and raises the alert. */
export function registerMissingArchive(
  registry: Registry,
  streams: Pick<LocalStreams, "catalogue" | "onChange">,
): void {
  const registerIfUsed = () => {
    if (streams.catalogue.facts.archiveId === undefined) return;
    stop();
    scrapedMetrics(registry).gauge(lagName, lagHelp, () => Math.round(process.uptime()));
  };
  const stop = streams.onChange(registerIfUsed);
  registerIfUsed();
}

export function registerArchiveMetrics(registry: Registry, archive: ArchiveSources): void {
  const { counter, counters, gauge } = scrapedMetrics(registry);
  const count = (name: string, help: string, field: Exclude<keyof NodeArchive["counts"], "errors">) =>
    counter(name, help, () => archive.live.counts[field]);

  const bytesHelp = "Archived bytes of the streams whose preferred leader is this node; the sum is the cluster's total";
  gauge("tailrace_archive_bytes", bytesHelp, () => archive.archivedBytes);
  const streamsHelp = "Streams that this node leads, and that wait for an upload or an eviction";
  gauge("tailrace_archive_backlog_streams", streamsHelp, () => archive.live.backlog.streams);
  const backlogHelp = "Bytes of their sealed segments that are not archived";
  gauge("tailrace_archive_backlog_bytes", backlogHelp, () => archive.live.backlog.bytes);
  gauge(lagName, lagHelp, () => archive.live.backlog.lagMs / 1000);
  count("tailrace_archive_uploaded_objects_total", "Objects that this node has uploaded", "uploadedObjects");
  count("tailrace_archive_uploaded_bytes_total", "Bytes that this node has uploaded", "uploadedBytes");
  count("tailrace_archive_evicted_bytes_total", "Bytes that this node has evicted as a leader", "evictedBytes");
  count("tailrace_archive_downloaded_objects_total", "Objects that this node has downloaded", "downloadedObjects");
  count("tailrace_archive_downloaded_bytes_total", "Bytes that this node has downloaded", "downloadedBytes");
  count("tailrace_archive_bad_objects_total", "Downloads that found an object missing or corrupt", "badObjects");
  count("tailrace_archive_cache_hits_total", "Reads of an object that needed no download", "cacheHits");
  gauge("tailrace_archive_cached_bytes", "Bytes of the objects in the cache", () => archive.live.cachedBytes);
  count("tailrace_archive_deleted_objects_total", "Objects that this node's sweeps have deleted", "deletedObjects");
  count("tailrace_archive_deleted_bytes_total", "Bytes that this node's sweeps have deleted", "deletedBytes");
  counters("tailrace_archive_errors_total", "Failures by activity: upload, read or sweep", ["activity"], () =>
    Object.entries(archive.live.counts.errors).map(([activity, errors]) => [{ activity }, errors]),
  );
}
