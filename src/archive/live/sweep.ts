/**
 * The only code that deletes from the archive. The leader of the catalogue lists the archive once per interval, and notes
 * for each stream the index up to which objects are no longer needed. The next sweep deletes them, if that is still so.
 *
 * A bound only rises, and no list ever again names an object below it. So a late DELETE is harmless, which it would not
 * be for an object that is merely unlisted: the next leader may upload that one again, and commit it.
 * Stranded pieces (`survey.ts`) stay, whatever the bound, until an operator discards them.
 * @module
 */

import { every } from "../../base/every.ts";
import type { Timer } from "../../host/clock.ts";
import { ArchiveError } from "../archive-error.ts";
import { readHolds } from "../holds.ts";
import { archiveFolder, rangeOfKey } from "../objects.ts";
import { isDraft, type Listed } from "../store.ts";
import { readSweepNote, type SweepNote, writeSweepNote } from "../sweep-note.ts";
import type { ArchiveContext } from "./context.ts";
import type { Releases } from "./releases.ts";
import type { Survey, SurveyedStream } from "./survey.ts";

export interface SweptCluster {
  /** Whether this node leads the catalogue of a cluster that uses its archive. */
  readonly isSweeper: () => boolean;
  /** Rises whenever a recovery may have shortened a log. */
  readonly shortenedIndex: () => number;
  readonly survey: Pick<Survey, "streams" | "strandedCount" | "readCount">;
  readonly releases: Pick<Releases, "retry">;
}

/** The result of a survey. */
interface Verdicts {
  readonly byStream: ReadonlyMap<number, SurveyedStream>;
  readonly stranded: ReadonlySet<string>;
  readonly discarded: ReadonlySet<string>;
  /** The first stream that could not be surveyed. */
  readonly failure: SurveyedStream["failure"];
}

/** How often a survey between two sweeps is repeated because a stream has not answered. */
const surveyTriesMax = 5;
const checkMaxIntervalMs = 60_000;
const checksPerInterval = 10;
const removalsAtOnce = 4;

export class ObjectSweep {
  /** The end of the last sweep that this node knows of. */
  lastAtMicros: number | undefined;
  readonly #context: ArchiveContext;
  readonly #cluster: SweptCluster;
  readonly #intervalMs: number;
  readonly #timer: Timer;
  #isStopped = false;
  /** The surveys since the last recovery, or since this node's start, which may have followed a repair. */
  #surveys = { shortenedIndex: -1, triesLeft: 0 };

  constructor(context: ArchiveContext, cluster: SweptCluster, intervalMs: number) {
    this.#context = context;
    this.#cluster = cluster;
    this.#intervalMs = intervalMs;
    const pauseMs = Math.min(intervalMs / checksPerInterval, checkMaxIntervalMs);
    this.#timer = every(context.clock, pauseMs, () => this.#check());
  }

  /** 0 unless this node is the sweeper, so that one node reports the stranded pieces. */
  get strandedCount(): number {
    return this.#cluster.isSweeper() ? this.#cluster.survey.strandedCount : 0;
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer.cancel();
  }

  async #check(): Promise<void> {
    const { report, broken } = this.#context;
    try {
      await this.#sweepIfDue();
      report("sweep", undefined);
    } catch (error) {
      if (this.#isStopped) return;
      if (error instanceof ArchiveError) report("sweep", `Cannot delete old objects. ${error.message}`);
      else broken(error);
    }
  }

  async #sweepIfDue(): Promise<void> {
    const { store, ownership, time } = this.#context;
    await this.#cluster.releases.retry();
    if (!this.#cluster.isSweeper()) return;
    if (this.#cluster.survey.strandedCount > 0) await this.#cluster.survey.readCount();
    const shortenedIndex = this.#cluster.shortenedIndex();
    if (shortenedIndex !== this.#surveys.shortenedIndex) this.#surveys = { shortenedIndex, triesLeft: surveyTriesMax };
    const isIdle = () => !this.#isDue() && this.#surveys.triesLeft <= 0;
    if (isIdle()) return;
    await ownership.check();
    const { clusterId } = ownership.self;
    const stored = await readSweepNote(store);
    // rule bounds-belong-to-their-cluster: a restored cluster gets its own full interval, in which backups can write holds
    const noted = stored?.clusterId === clusterId && !this.#isInFuture(stored.atMicros) ? stored : undefined;
    this.lastAtMicros = noted?.atMicros;
    if (isIdle()) return;
    const { strandedCount } = this.#cluster.survey;
    const verdicts = await this.#survey();
    this.#surveys.triesLeft = verdicts.failure === undefined ? 0 : this.#surveys.triesLeft - 1;
    // The release of a deleted stream may still be on its way.
    if (verdicts.stranded.size > strandedCount) this.#surveys.triesLeft = surveyTriesMax;
    if (!this.#isDue()) return;
    const bounds = await this.#sweep(noted, verdicts);
    const atMicros = time.now()?.latestMicros;
    if (bounds === undefined || atMicros === undefined) return;
    await ownership.check();
    await writeSweepNote(store, { clusterId, atMicros, bounds });
    this.lastAtMicros = atMicros;
    if (verdicts.failure === undefined) return;
    throw new ArchiveError({ why: verdicts.failure.why, hint: "The objects of that stream stay until a later sweep" });
  }

  async #survey(): Promise<Verdicts> {
    const [byStream, stranded, discarded] = [new Map<number, SurveyedStream>(), new Set<string>(), new Set<string>()];
    let failure: Verdicts["failure"];
    for await (const stream of this.#cluster.survey.streams()) {
      if (this.#isStopped) throw new ArchiveError({ why: "The node is stopping" });
      byStream.set(stream.streamId, stream);
      for (const { key } of stream.stranded) stranded.add(key);
      for (const { key } of stream.discarded) discarded.add(key);
      failure ??= stream.failure;
    }
    return { byStream, stranded, discarded, failure };
  }

  #isDue(): boolean {
    const nowMicros = this.#context.time.now()?.earliestMicros;
    const { lastAtMicros = 0 } = this;
    if (nowMicros === undefined) return false;
    return nowMicros >= lastAtMicros + this.#intervalMs * 1000 || this.#isInFuture(lastAtMicros);
  }

  /** A time that a wrong clock has noted must not stop the sweeps until it has come. */
  #isInFuture(micros: number): boolean {
    return micros > (this.#context.time.now()?.latestMicros ?? micros) + this.#intervalMs * 1000;
  }

  /** Returns the bounds for the next sweep. Undefined if this node has stopped being the sweeper. */
  async #sweep(
    noted: SweepNote | undefined,
    { byStream, stranded, discarded }: Verdicts,
  ): Promise<SweepNote["bounds"] | undefined> {
    const { store } = this.#context;
    const earlier = new Map(noted?.bounds);
    const next = new Map<number, number>();
    const held = await readHolds(store);
    for await (const page of store.scan(archiveFolder)) {
      const unneeded = page.filter(({ key, modifiedMs }) => isDraft(key) && modifiedMs * 1000 < (noted?.atMicros ?? 0));
      for (const object of page) {
        const range = rangeOfKey(object.key);
        if (range === undefined) continue;
        const { streamId, endIndex } = range;
        const stream = byStream.get(streamId);
        // Only its content tells which history a page belongs to.
        const isStranded = object.key.endsWith(".page") ? Boolean(stream?.stranded.length) : stranded.has(object.key);
        // rule sweep-spares-stranded: a log that is older than its archive would delete the only copy of the later records
        if (isStranded) continue;
        const [now, before = 0] = [stream?.keptIndex, earlier.get(streamId)];
        // rule sweep-waits-and-checks-again: a running backup needs time for its hold, and a recovery may lower a bound
        const isUnneeded = endIndex <= Math.min(now ?? 0, before);
        // rule sweep-spares-holds: a backup at this location has no copy of these objects
        if ((isUnneeded || discarded.has(object.key)) && !held.has(range)) unneeded.push(object);
        else if (endIndex <= (now ?? before)) next.set(streamId, now ?? before);
      }
      if (this.#isStopped || !this.#cluster.isSweeper()) return undefined;
      await this.#remove(unneeded);
    }
    return [...next];
  }

  async #remove(objects: readonly Listed[]): Promise<void> {
    const { store, ownership, counts } = this.#context;
    if (objects.length > 0) await ownership.check();
    for (let at = 0; at < objects.length; at += removalsAtOnce) {
      const removals = objects.slice(at, at + removalsAtOnce).map(async ({ key, bytes }) => {
        await store.remove(key);
        counts.deletedObjects += 1;
        counts.deletedBytes += bytes;
      });
      await Promise.all(removals);
    }
  }
}
