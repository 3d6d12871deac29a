/**
 * Knows the replication factors of all streams, for the leader of the catalogue. The entry of an unmarked stream tells
 * its factor. A marked stream has it only in its own log, which may exist only on other nodes, so its settings are
 * polled, a few streams at a time. It keeps its number of replicas until its factor is known.
 *
 * With the feature `many_streams`, each change of a factor is announced by a mark. So polls become rare while nothing
 * changes, and frequent again after a mark.
 * @module
 */

import { Deadlines } from "../base/deadlines.ts";
import type { CatalogueView } from "../catalogue/catalogue.ts";
import type { Clock } from "../host/clock.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { initialFactorOf, type StoredStream } from "../wire/catalogue.ts";

export interface ReplicationFactorsOptions {
  readonly clock: Clock;
  /** Fetches a stream's current settings. */
  readonly ask: (stream: StoredStream) => Promise<VersionedSettings>;
  /** The number of replicas that a factor asks for. Default: unknown. */
  readonly replicaCount?: (factor: number) => number;
}

/** Maximum number of concurrent requests. */
const asksMax = 32;
/** The pause between two polls of a stream, before it backs off. */
const pollIntervalMs = 5_000;
const backOffFactor = 4;
const pauseMaxMs = 600_000;
/** A poll loads its stream. So among very many marked streams, the longest pause is this long for each. */
const pauseMaxMsPerStream = 60;
/** The longest pause after a poll that failed. */
const retryMaxMs = 60_000;
/** A stream whose polls fail for this long has probably lost its majority, and new voters don't wait for it. */
const awaitedMaxMs = 60_000;

interface Polled {
  /** The stream's value in `PlacementIndex.marks`. */
  readonly mark: number;
  settings: VersionedSettings | undefined;
  pauseMs: number;
  firstFailedAtMs?: number;
}

export class ReplicationFactors {
  /** Increases whenever a poll finds another factor, or fails for the first time. */
  version = 0;
  readonly #options: ReplicationFactorsOptions;
  readonly #polled = new Map<number, Polled>();
  /** The streams that were not polled since their mark. They go first, and follow each other without a pause. */
  readonly #unasked = new Set<number>();
  #due = new Deadlines();
  #asking = 0;
  #catalogue: CatalogueView | undefined;
  #marksVersion = 0;

  constructor(options: ReplicationFactorsOptions) {
    this.#options = options;
  }

  /** The stream's `replication_factor`, or undefined if it is not known yet. */
  factorOf(stream: StoredStream): number | undefined {
    return initialFactorOf(stream) ?? this.#polled.get(stream.id)?.settings?.replicationFactor;
  }

  hasFailed(id: number): boolean {
    return this.#polled.get(id)?.firstFailedAtMs !== undefined;
  }

  /** Whether the factor of a stream with an id below `end` is unknown, but should be known soon. */
  awaitsAnyBelow(end: number): boolean {
    const nowMs = this.#options.clock.monotonicMs();
    for (const [id, { settings, firstFailedAtMs = nowMs }] of this.#polled) {
      const isAwaited = id < end && settings === undefined && nowMs < firstFailedAtMs + awaitedMaxMs;
      if (isAwaited && this.#catalogue?.stream(id)?.isDeleting === false) return true;
    }
    return false;
  }

  /** Drops all results. Called when another node leads the catalogue, because the results would go stale. */
  forget(): void {
    if (this.#catalogue === undefined) return;
    this.#catalogue = undefined;
    this.#polled.clear();
    this.#unasked.clear();
    this.#due = new Deadlines();
  }

  /** Polls the streams that are due. */
  poll(catalogue: CatalogueView): void {
    if (catalogue !== this.#catalogue) this.forget();
    if (this.#catalogue === undefined || catalogue.placement.marksVersion !== this.#marksVersion)
      this.#readMarks(catalogue);
    this.#askNext(true);
  }

  #readMarks(catalogue: CatalogueView): void {
    this.#catalogue = catalogue;
    this.#marksVersion = catalogue.placement.marksVersion;
    for (const id of this.#polled.keys()) if (!catalogue.placement.marks.has(id)) this.#polled.delete(id);
    for (const [id, mark] of catalogue.placement.marks) {
      const before = this.#polled.get(id);
      if (before?.mark === mark) continue;
      this.#polled.set(id, { mark, settings: before?.settings, pauseMs: pollIntervalMs });
      this.#due.set(id, Number.POSITIVE_INFINITY);
      this.#unasked.add(id);
    }
  }

  /** @param repeats Whether to include the streams that were polled before. */
  #askNext(repeats: boolean): void {
    while (this.#asking < asksMax) {
      const [first] = this.#unasked;
      const id = first ?? (repeats ? this.#due.takeDue(this.#options.clock.monotonicMs()) : undefined);
      if (id === undefined) return;
      this.#unasked.delete(id);
      const [stream, polled] = [this.#catalogue?.stream(id), this.#polled.get(id)];
      if (stream && polled && !stream.isDeleting) void this.#ask(stream, polled);
    }
  }

  async #ask(stream: StoredStream, polled: Polled): Promise<void> {
    const { ask, clock, replicaCount } = this.#options;
    this.#asking += 1;
    // After an error, the stream has no leader or was deleted. If it still exists, it is polled again.
    const settings = await ask(stream).catch(() => undefined);
    this.#asking -= 1;
    // Ignore the response to an outdated request: another node may have led the catalogue in the meantime.
    if (this.#polled.get(stream.id) !== polled) return;
    if (settings === undefined && polled.firstFailedAtMs === undefined) {
      polled.firstFailedAtMs = clock.monotonicMs();
      this.version += 1;
    }
    if (settings !== undefined && settings.version >= (polled.settings?.version ?? 0)) {
      const { replicationFactor } = settings;
      const placed = this.#catalogue?.nodesOf(stream.id).length;
      // Each new stream is polled, and a new version makes the leader check the placements of all streams.
      const isExpected = polled.settings
        ? replicationFactor === polled.settings.replicationFactor
        : replicaCount?.(replicationFactor) === placed;
      // rule expected-factor-needs-no-check: otherwise each new stream would cost a visit to all others
      if (!isExpected) this.version += 1;
      polled.settings = settings;
    }
    const longestMs = Math.max(pauseMaxMs, pauseMaxMsPerStream * this.#polled.size);
    this.#due.set(stream.id, clock.monotonicMs() + Math.min(polled.pauseMs, settings ? longestMs : retryMaxMs));
    const backsOff = this.#catalogue?.uses("many_streams") === true;
    if (backsOff) polled.pauseMs = Math.min(polled.pauseMs * backOffFactor, longestMs);
    if (settings !== undefined) this.#askNext(backsOff);
  }
}
