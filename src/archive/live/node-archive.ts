/**
 * The archive of a running node: reads (`archive-reader.ts`), uploads and evictions (`archiver.ts`), and deletions
 * (`sweep.ts`). docs/internals/archive.md explains the rules.
 * @module
 */

import { present } from "../../base/assert.ts";
import type { LogReadRequest } from "../../log/state/types.ts";
import type { ArchiveList, ArchiveObject, ArchivePage } from "../../model/archive-list.ts";
import type { StoredBatch } from "../../model/batch.ts";
import type { Replica } from "../../replica/replica.ts";
import type { ListedStream } from "../../stream/archived-log.ts";
import type { LocalStream, StreamArchive } from "../../stream/local-stream.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { metaName } from "../../stream/meta-log.ts";
import { pageEntries } from "../objects.ts";
import { wholePieceBytes } from "../pieces.ts";
import { ArchiveReader } from "./archive-reader.ts";
import { Archiver, type Backlog } from "./archiver.ts";
import { type CheckedObjects, checkObjects } from "./check.ts";
import type { ClusterLogs } from "./cluster-logs.ts";
import type { Activity, ArchiveContext, ArchiveCounts } from "./context.ts";
import { ObjectCache } from "./object-cache.ts";
import { Ownership } from "./ownership.ts";
import { Releases } from "./releases.ts";
import { Survey } from "./survey.ts";
import { ObjectSweep } from "./sweep.ts";

export interface NodeArchiveOptions extends Pick<ArchiveContext, "store" | "clock" | "time" | "pause" | "broken"> {
  readonly cacheBytes: number;
  readonly sweepIntervalMs: number;
  /** Called when an activity begins to fail, at most once a minute while it does, and with undefined when it recovers. */
  readonly notify: (activity: Activity, problem: string | undefined) => void;
  readonly sizes?: ArchiveContext["sizes"] | undefined;
}

/** The last error of an activity that has not succeeded since. */
export interface Problem {
  readonly activity: Activity;
  readonly message: string;
  readonly atMicros: number;
}

export const defaultCacheBytes = 64 << 20;
export const defaultSweepIntervalMs = 86_400_000;

const defaultSizes = { pieceBytes: wholePieceBytes, pageEntries, sealedMinBytes: 1 << 20 };
const notifyAgainMs = 60_000;

export class NodeArchive implements StreamArchive {
  readonly ownership: Ownership;
  readonly counts: ArchiveCounts = {
    uploadedObjects: 0,
    uploadedBytes: 0,
    evictedBytes: 0,
    downloadedObjects: 0,
    downloadedBytes: 0,
    badObjects: 0,
    cacheHits: 0,
    deletedObjects: 0,
    deletedBytes: 0,
    errors: { upload: 0, read: 0, sweep: 0 },
  };
  readonly #options: NodeArchiveOptions;
  readonly #context: ArchiveContext;
  readonly #cache: ObjectCache;
  readonly #reader: ArchiveReader;
  readonly #archiver: Archiver;
  readonly #releases: Releases;
  readonly #problems = new Map<Activity, Problem & { readonly notifiedAtMs: number }>();
  #streams: LocalStreams | undefined;
  #survey: Survey | undefined;
  #sweep: ObjectSweep | undefined;
  #isStopped = false;

  constructor(options: NodeArchiveOptions) {
    const { store, clock, time, pause, broken, sizes = defaultSizes } = options;
    const ownership = new Ownership(store, clock, () => {
      const { catalogue } = present(this.#streams, "the archive follows the streams before they are used");
      const { clusterId, archiveId, archiveClaimId: claimId } = catalogue.facts;
      return { clusterId, archiveId, claimId };
    });
    const report = this.#report.bind(this);
    this.ownership = ownership;
    this.#options = options;
    const [unlisted, gaps, { counts }] = [new WeakMap(), new WeakMap(), this];
    this.#context = { store, ownership, clock, time, pause, sizes, unlisted, gaps, counts, report, broken };
    this.#cache = new ObjectCache(this.#context, options.cacheBytes);
    this.#reader = new ArchiveReader(this.#context, this.#cache);
    this.#releases = new Releases(this.#context);
    this.#archiver = new Archiver(this.#context, this.#reader);
  }

  /** Must be called as soon as the streams are open. */
  follow(streams: LocalStreams, logs: ClusterLogs): void {
    this.#streams = streams;
    const catalogue = streams.get(metaName).log;
    const isSweeper = () =>
      logs.isServing() &&
      streams.catalogue.facts.archiveId !== undefined &&
      catalogue.replica?.status.leadership.kind === "here";
    const shortenedIndex = () => streams.catalogue.facts.shortenedIndex ?? 0;
    this.#survey = new Survey(this.#context, streams, logs);
    this.#sweep = new ObjectSweep(
      this.#context,
      { isSweeper, shortenedIndex, survey: this.#survey, releases: this.#releases },
      this.#options.sweepIntervalMs,
    );
  }

  get survey(): Survey {
    return present(this.#survey, "the archive follows the streams before they are used");
  }

  get backlog(): Backlog {
    return this.#archiver.backlog;
  }

  get problems(): Problem[] {
    this.#archiver.prune();
    return [...this.#problems.values()];
  }

  get cachedBytes(): number {
    return this.#cache.bytes;
  }

  /** Known only to a node that has been the sweeper. */
  get lastSweepMicros(): number | undefined {
    return this.#sweep?.lastAtMicros;
  }

  get strandedCount(): number {
    return this.#sweep?.strandedCount ?? 0;
  }

  /** Verifies the next few objects of a stream. Begin with index 0. @throws {ArchiveError} */
  check(streamId: number, list: ArchiveList, startIndex: number): Promise<CheckedObjects> {
    return checkObjects(this.#cache, streamId, list, startIndex);
  }

  /** Brings `problems` up to date with downloads that have failed. */
  retryFailedReads(): Promise<void> {
    return this.#cache.retryFailed((id, { end }) => {
      const stream = this.#streams?.byId(id);
      return stream?.log.replica !== undefined && end.offset > stream.logStart;
    });
  }

  /** Starts no more work. The caller closes the store, which ends the running work. */
  stop(): void {
    this.#isStopped = true;
    this.#archiver.stop();
    this.#sweep?.stop();
  }

  // The `StreamArchive` interface.

  read(stream: ListedStream, request: LogReadRequest): Promise<StoredBatch[]> {
    return this.#reader.read(stream, request);
  }

  findTime(stream: ListedStream, micros: number): Promise<{ index: number; offset: number }> {
    return this.#reader.findTime(stream, micros);
  }

  page(stream: ListedStream, page: ArchiveObject): Promise<ArchivePage> {
    return this.#reader.page(stream, page);
  }

  isDue(stream: LocalStream, nowMicros: number | undefined): boolean {
    return this.#streams !== undefined && this.#archiver.isDue(stream, nowMicros);
  }

  dueMicros(stream: LocalStream): number {
    return this.#archiver.dueMicros(stream);
  }

  schedule(stream: LocalStream): void {
    this.#archiver.schedule(stream);
  }

  release(replica: Replica, list: ArchiveList): Promise<void> {
    return this.#releases.add(replica, list);
  }

  #report(activity: Activity, message: string | undefined): void {
    const { clock, notify } = this.#options;
    if (this.#isStopped) return;
    if (message === undefined) {
      if (this.#problems.delete(activity)) notify(activity, undefined);
      return;
    }
    this.counts.errors[activity] += 1;
    let notifiedAtMs = this.#problems.get(activity)?.notifiedAtMs ?? Number.NEGATIVE_INFINITY;
    if (clock.monotonicMs() - notifiedAtMs >= notifyAgainMs) {
      notifiedAtMs = clock.monotonicMs();
      notify(activity, message);
    }
    this.#problems.set(activity, { activity, message, atMicros: clock.nowMicros(), notifiedAtMs });
  }
}
