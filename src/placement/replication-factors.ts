/**
 * Collects the replication factors of all streams for the leader of the catalogue. Settings are stored in each stream's
 * own log, which may exist only on other nodes, so the settings are polled, a few streams at a time. A stream keeps its
 * number of replicas until its factor is known, so the first requests follow each other without a pause.
 * @module
 */

import type { Clock } from "../host/clock.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import type { StoredStream } from "../wire/catalogue.ts";

export interface ReplicationFactorsOptions {
  readonly clock: Clock;
  /** Fetches a stream's current settings. */
  readonly ask: (stream: StoredStream) => Promise<VersionedSettings>;
}

/** Maximum number of concurrent requests. */
const asksMax = 32;
/** Interval at which each stream is polled. */
const pollIntervalMs = 5_000;

export class ReplicationFactors {
  readonly #options: ReplicationFactorsOptions;
  readonly #asking = new Set<number>();
  /** Streams that were never polled, and wait because `asksMax` requests are under way. The next one is last. */
  #unasked: StoredStream[] = [];
  #askedAtMs = new Map<number, number>();
  #known = new Map<number, VersionedSettings>();

  constructor(options: ReplicationFactorsOptions) {
    this.#options = options;
  }

  /** The stream's `replication_factor`, or undefined if it is not known yet. */
  factorOf(stream: number): number | undefined {
    return this.#known.get(stream)?.replicationFactor;
  }

  /** Drops all results. Called when another node leads the catalogue, because the results would go stale. */
  forget(): void {
    this.#unasked = [];
    this.#askedAtMs.clear();
    this.#known.clear();
  }

  /** Polls the streams that are due, least recently polled first. @param streams All streams. */
  poll(streams: Iterable<StoredStream>): void {
    const nowMs = this.#options.clock.monotonicMs();
    const [askedAtMs, known] = [this.#askedAtMs, this.#known];
    this.#askedAtMs = new Map();
    this.#known = new Map();
    const due: StoredStream[] = [];
    for (const stream of streams) {
      const { id } = stream;
      const atMs = askedAtMs.get(id);
      const settings = known.get(id);
      if (atMs !== undefined) this.#askedAtMs.set(id, atMs);
      if (settings !== undefined) this.#known.set(id, settings);
      const isDue = atMs === undefined || nowMs >= atMs + pollIntervalMs;
      if (isDue && !stream.isDeleting && !this.#asking.has(id)) due.push(stream);
    }
    due.sort((a, b) => (this.#askedAtMs.get(a.id) ?? 0) - (this.#askedAtMs.get(b.id) ?? 0));
    for (const stream of due.slice(0, Math.max(asksMax - this.#asking.size, 0))) void this.#ask(stream, nowMs);
    this.#unasked = due.filter(({ id }) => !this.#askedAtMs.has(id)).reverse();
  }

  async #ask(stream: StoredStream, nowMs: number): Promise<void> {
    const { id } = stream;
    this.#asking.add(id);
    this.#askedAtMs.set(id, nowMs);
    try {
      const settings = await this.#options.ask(stream);
      // Ignore the response to an outdated request: another node may have led the catalogue in the meantime.
      const isOlder = settings.version < (this.#known.get(id)?.version ?? 0);
      if (this.#askedAtMs.get(id) === nowMs && !isOlder) this.#known.set(id, settings);
    } catch {
      // The stream has no leader or was deleted. If it still exists, it is polled again.
      return;
    } finally {
      this.#asking.delete(id);
    }
    const next = this.#unasked.pop();
    if (next) void this.#ask(next, this.#options.clock.monotonicMs());
  }
}
