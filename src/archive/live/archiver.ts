/**
 * Runs the passes of the streams that this node leads, a few at a time and apart from retention, so that a slow store
 * delays nothing else. The schedule of retention finds the streams, and thereby repeats a failed pass.
 * @module
 */

import { TailraceError } from "../../model/errors.ts";
import { hasLocalRetention } from "../../model/stream-settings.ts";
import type { Replica } from "../../replica/replica.ts";
import { isExpectedError, isLeadershipError } from "../../replica/replica-errors.ts";
import { unarchivedBytesOf } from "../../stream/archived-log.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import type { StreamLog } from "../../stream/stream-log.ts";
import { ArchiveError } from "../archive-error.ts";
import { ArchivePass } from "./archive-pass.ts";
import type { ArchiveReader } from "./archive-reader.ts";
import type { ArchiveContext } from "./context.ts";

/** The work that this node has yet to do as a leader. */
export interface Backlog {
  readonly streams: number;
  /** Bytes of sealed segments that are not archived. */
  readonly bytes: number;
  /** The longest time for which a stream has had work without a break. */
  readonly lagMs: number;
}

const passesAtOnce = 2;
/** A stream with work stays resident. Further ones wait for a later round of retention. */
const backlogMaxStreams = 10_000;

export class Archiver {
  readonly #context: ArchiveContext;
  readonly #reader: ArchiveReader;
  readonly #queue = new Set<LocalStream>();
  readonly #running = new Set<LocalStream>();
  /** Streams whose last pass found no work. None is due until the commit index moves, or the time has come. */
  readonly #idle = new WeakMap<StreamLog, { readonly commitIndex: number; readonly untilMicros: number }>();
  /** When each stream with work was first scheduled, the earliest first. */
  readonly #dueSinceMs = new Map<LocalStream, number>();
  /** Streams whose last pass has failed. */
  readonly #failed = new Set<LocalStream>();
  #isStopped = false;

  constructor(context: ArchiveContext, reader: ArchiveReader) {
    this.#context = context;
    this.#reader = reader;
  }

  isDue(stream: LocalStream, nowMicros: number | undefined): boolean {
    return (nowMicros ?? 0) >= this.dueMicros(stream);
  }

  /** See `StreamArchive`. */
  dueMicros(stream: LocalStream): number {
    const replica = this.#archivedReplicaOf(stream);
    if (replica === undefined) return Number.POSITIVE_INFINITY;
    const idle = this.#idle.get(stream.log);
    return idle?.commitIndex === replica.commit.index ? idle.untilMicros : 0;
  }

  /** Undefined unless the stream has something that is or may be archived. */
  #archivedReplicaOf(stream: LocalStream): Replica | undefined {
    const replica = usableReplicaOf(stream);
    if (replica === undefined) return undefined;
    const { archive, settings } = stream.log.machine.facts;
    if (archive !== undefined) return replica;
    if (!hasLocalRetention(settings)) return undefined;
    const { storage } = replica;
    const isSmall = storage.storedBytes < this.#context.sizes.sealedMinBytes && storage.segmentSizes().length === 1;
    return isSmall ? undefined : replica;
  }

  schedule(stream: LocalStream): void {
    if (!this.#dueSinceMs.has(stream)) {
      if (this.#dueSinceMs.size >= backlogMaxStreams) return;
      this.#dueSinceMs.set(stream, this.#context.clock.monotonicMs());
      stream.log.pin();
    }
    if (!this.#running.has(stream)) this.#queue.add(stream);
    this.#startPasses();
  }

  get backlog(): Backlog {
    this.prune();
    let bytes = 0;
    for (const stream of this.#dueSinceMs.keys()) bytes += sealedBytesOf(stream);
    const nowMs = this.#context.clock.monotonicMs();
    const [sinceMs = nowMs] = this.#dueSinceMs.values();
    return { streams: this.#dueSinceMs.size, bytes, lagMs: nowMs - sinceMs };
  }

  /** Forgets the work and the failures of streams that get no further pass here, such as deleted ones. */
  prune(): void {
    // A pass may fail after its stream was forgotten.
    for (const stream of [...this.#dueSinceMs.keys(), ...this.#failed]) {
      if (stream.isLedElsewhere || this.#archivedReplicaOf(stream) === undefined) this.#forget(stream);
    }
  }

  stop(): void {
    this.#isStopped = true;
  }

  #startPasses(): void {
    for (const stream of this.#queue) {
      if (this.#running.size >= passesAtOnce || this.#isStopped) return;
      this.#queue.delete(stream);
      this.#running.add(stream);
      void stream.log
        .pinned(this.#pass(stream))
        .catch((error: unknown) => this.#explain(stream, error))
        .then((mayHaveMore) => {
          this.#running.delete(stream);
          if (mayHaveMore) this.#queue.add(stream);
          this.#startPasses();
        });
    }
  }

  /** Returns whether the next pass should follow without a pause. */
  async #pass(stream: LocalStream): Promise<boolean> {
    await stream.ready();
    const replica = usableReplicaOf(stream);
    if (replica === undefined || stream.isLedElsewhere) return this.#forget(stream);
    const pass = new ArchivePass(this.#context, this.#reader, stream, replica);
    const commitIndex = replica.commit.index;
    if (!(await pass.hasWork())) {
      this.#idle.set(stream.log, { commitIndex, untilMicros: pass.untilMicros });
      return this.#forget(stream);
    }
    this.#idle.delete(stream.log);
    if (replica.status.isOnDemand) await replica.wake();
    else replica.requestLeader();
    if (replica.status.leadership.kind !== "here") return this.#forget(stream);
    // A new leader may not know yet that its predecessor's last list is committed.
    await stream.confirm();

    const progress = () =>
      `${stream.log.machine.facts.archive?.version} ${replica.storage.base.index} ${stream.logStart}`;
    const before = progress();
    let hasFailed = false;
    for (const step of pass.steps) {
      try {
        if (!this.#isStopped) await (await step())?.();
      } catch (error) {
        // Later steps often fail for the same reason.
        if (!hasFailed) this.#explain(stream, error);
        else if (!isExpected(error)) throw error;
        hasFailed = true;
      }
    }
    if (!hasFailed) this.#succeeded(stream);
    return !hasFailed && progress() !== before;
  }

  #explain(stream: LocalStream, error: unknown): false {
    if (this.#isStopped || usableReplicaOf(stream) === undefined) return this.#forget(stream);
    if (!isExpected(error)) this.#context.broken(error);
    // The next leader takes over, or the next pass sees the trim that has overtaken this one.
    else if (!isLeadershipError(error) && !(error instanceof TailraceError && error.reason === "below_log_start")) {
      const hint = error instanceof TailraceError ? `. ${error.todo}.` : "";
      this.#failed.add(stream);
      this.#context.report("upload", `Cannot archive stream "${stream.name}". ${error.message}${hint}`);
    }
    return false;
  }

  #forget(stream: LocalStream): false {
    if (this.#dueSinceMs.delete(stream)) stream.log.unpin();
    this.#succeeded(stream);
    return false;
  }

  #succeeded(stream: LocalStream): void {
    if (this.#failed.delete(stream) && this.#failed.size === 0) this.#context.report("upload", undefined);
  }
}

function usableReplicaOf({ log }: LocalStream): Replica | undefined {
  const isUsable = !log.isCatalogue && !log.isDeleted && !log.isDeleting && !log.replica?.isCorrupt;
  return isUsable ? log.replica : undefined;
}

function sealedBytesOf({ log: { machine, replica } }: LocalStream): number {
  const { archive, settings } = machine.facts;
  if (replica === undefined || !hasLocalRetention(settings)) return 0;
  const bytes = archive === undefined ? replica.storage.storedBytes : unarchivedBytesOf(replica, archive);
  return Math.max(bytes - (replica.storage.segmentSizes().at(-1)?.sizeBytes ?? 0), 0);
}

function isExpected(error: unknown): error is Error {
  return error instanceof ArchiveError || isExpectedError(error);
}
