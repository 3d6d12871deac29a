/**
 * Knows the replication factors of all streams, for the leader of the catalogue. The entry of an unmarked stream tells
 * its factor. A marked stream has it only in its own log, which may exist only on other nodes, so its settings are
 * polled, a few streams at a time. It keeps its number of replicas until its factor is known.
 *
 * With the feature `many_streams`, each change of a factor is announced by a mark. So polls become rare while nothing
 * changes, and frequent again after a mark.
 * @module
 */

import { IdRows } from "../base/id-rows.ts";
import { PackedDeadlines } from "../base/packed-deadlines.ts";
import type { CatalogueView } from "../catalogue/catalogue.ts";
import type { Clock } from "../host/clock.ts";
import type { VersionedSettings } from "../model/stream-settings.ts";
import { defaultThresholds } from "../model/thresholds.ts";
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
const pauseMaxMsPerStream = 600;
/** The same for the shortest pause, if the mark precedes this leader. Nearly all such marks are old. */
const inheritedPauseMsPerStream = 60;
/** The longest pause after a poll that failed. */
const retryMaxMs = 60_000;
/** A stream whose polls fail for this long has probably lost its majority, and new voters don't wait for it. */
const awaitedMaxMs = 60_000;
/** Among very many marked streams, changes of the marks are read only after a pause of this much for each. */
const readPauseMsPerStream = 0.02;

/**
 * - `mark`: the stream's value in `PlacementIndex.marks`.
 * - `factor` and `settingsVersion`: from the newest answer, if `isKnown` is 1.
 * - `awaitedUntilMs`: 0 until a poll has failed.
 */
const fields = ["mark", "isKnown", "factor", "settingsVersion", "pauseMs", "awaitedUntilMs"] as const;

export class ReplicationFactors {
  /** Increases whenever a poll finds another factor, or fails for the first time. */
  version = 0;
  readonly #options: ReplicationFactorsOptions;
  /** Replaced by `forget`. */
  #polled = new IdRows(...fields);
  /** The streams that were not polled since their mark. They go first, and follow each other without a pause. */
  readonly #unasked = new IdRows();
  #due = new PackedDeadlines();
  #asking = 0;
  #catalogue: CatalogueView | undefined;
  #marksVersion = 0;
  /** The marks up to this version precede this leader. */
  #inheritedVersion = 0;
  #readAtMs = 0;

  constructor(options: ReplicationFactorsOptions) {
    this.#options = options;
  }

  /** The stream's `replication_factor`, or undefined if it is not known yet. */
  factorOf(stream: StoredStream): number | undefined {
    const polled = this.#polled;
    return initialFactorOf(stream) ?? (polled.get(stream.id, "isKnown") ? polled.get(stream.id, "factor") : undefined);
  }

  hasFailed(id: number): boolean {
    return this.#polled.get(id, "awaitedUntilMs") > 0;
  }

  /** Whether the factor of a stream with an id below `end` is unknown, but should be known soon. */
  awaitsAnyBelow(end: number): boolean {
    const nowMs = this.#options.clock.monotonicMs();
    for (const id of this.#polled) {
      if (id >= end) break;
      if (this.#polled.get(id, "isKnown")) continue;
      const isAwaited = !this.hasFailed(id) || nowMs < this.#polled.get(id, "awaitedUntilMs");
      if (isAwaited && this.#catalogue?.peek(id)?.isDeleting === false) return true;
    }
    return false;
  }

  /** Drops all results. Called when another node leads the catalogue, because the results would go stale. */
  forget(): void {
    if (this.#catalogue === undefined) return;
    this.#catalogue = undefined;
    this.#polled = new IdRows(...fields);
    this.#unasked.clear();
    this.#due = new PackedDeadlines();
  }

  /** Polls the streams that are due. */
  poll(catalogue: CatalogueView): void {
    const hasChanged = catalogue.placement.marksVersion !== this.#marksVersion;
    if (this.#catalogue === undefined || (hasChanged && this.#options.clock.monotonicMs() >= this.#readAtMs))
      this.#readMarks(catalogue);
    this.#askNext(true);
  }

  #readMarks(catalogue: CatalogueView): void {
    const { marks, marksVersion } = catalogue.placement;
    const polled = this.#polled;
    if (this.#catalogue === undefined) this.#inheritedVersion = marksVersion;
    this.#catalogue = catalogue;
    this.#marksVersion = marksVersion;
    const pauseMs = readPauseMsPerStream * (marks.size - defaultThresholds.fewStreamsMax);
    this.#readAtMs = this.#options.clock.monotonicMs() + pauseMs;
    for (const id of polled) if (!marks.has(id)) polled.delete(id);
    for (const [id, mark] of marks) {
      if (polled.has(id) && polled.get(id, "mark") === mark) continue;
      polled.set(id, "mark", mark);
      polled.set(id, "pauseMs", pollIntervalMs);
      polled.set(id, "awaitedUntilMs", 0);
      this.#due.set(id, Number.POSITIVE_INFINITY);
      this.#unasked.add(id);
    }
  }

  /** @param repeats Whether to include the streams that were polled before. */
  #askNext(repeats: boolean): void {
    const nowMs = this.#options.clock.monotonicMs();
    while (this.#asking < asksMax) {
      const id = this.#unasked.next(0) ?? (repeats ? this.#due.takeDue(nowMs, 1)[0] : undefined);
      if (id === undefined) return;
      this.#unasked.delete(id);
      const stream = this.#catalogue?.stream(id);
      if (stream && this.#polled.has(id) && !stream.isDeleting) void this.#ask(stream);
    }
  }

  async #ask(stream: StoredStream): Promise<void> {
    const { ask, clock } = this.#options;
    const [{ id }, polled] = [stream, this.#polled];
    const mark = polled.get(id, "mark");
    this.#asking += 1;
    // After an error, the stream has no leader or was deleted. If it still exists, it is polled again.
    const settings = await ask(stream).catch(() => undefined);
    this.#asking -= 1;
    // Ignore the response to an outdated request: another node may have led the catalogue in the meantime.
    if (polled !== this.#polled || !polled.has(id) || polled.get(id, "mark") !== mark) return;
    if (settings !== undefined) this.#learn(id, settings);
    else if (!this.hasFailed(id)) {
      polled.set(id, "awaitedUntilMs", clock.monotonicMs() + awaitedMaxMs);
      this.version += 1;
    }
    const backsOff = this.#catalogue?.uses("many_streams") === true;
    const isOld = backsOff && settings !== undefined && mark <= this.#inheritedVersion;
    const pauseMs = Math.max(polled.get(id, "pauseMs"), isOld ? inheritedPauseMsPerStream * polled.size : 0);
    this.#due.set(id, clock.monotonicMs() + (settings ? pauseMs : Math.min(pauseMs, retryMaxMs)));
    const longestMs = Math.max(pauseMaxMs, pauseMaxMsPerStream * polled.size);
    if (backsOff) polled.set(id, "pauseMs", Math.min(pauseMs * backOffFactor, longestMs));
    if (settings !== undefined) this.#askNext(backsOff);
  }

  #learn(id: number, { version, replicationFactor }: VersionedSettings): void {
    const polled = this.#polled;
    if (version < polled.get(id, "settingsVersion")) return;
    const isKnown = polled.get(id, "isKnown") === 1;
    // Each new stream is polled, and a new version makes the leader check the placements of all streams.
    const isExpected = isKnown
      ? replicationFactor === polled.get(id, "factor")
      : this.#options.replicaCount?.(replicationFactor) === this.#catalogue?.nodesOf(id).length;
    // rule expected-factor-needs-no-check: otherwise each new stream would cost a visit to all others
    if (!isExpected) this.version += 1;
    polled.set(id, "isKnown", 1);
    polled.set(id, "factor", replicationFactor);
    polled.set(id, "settingsVersion", version);
  }
}
