/**
 * Follows the committed ends of this node's logs. The ends come from memory: a log is loaded only if its close is
 * watched, and no lifetime is renewed. No election is needed either,
 * because a sole voter commits its whole log when it opens it.
 * @module
 */

import { Waker } from "../base/waker.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { DataFolder } from "../log/state/types.ts";
import type { CloseReason } from "../model/close-reason.ts";
import { PatternSet } from "../model/stream-pattern.ts";
import type { LocalStreams } from "./local-streams.ts";

/** The committed end of a stream that has records, or whose close is reported. */
export interface StreamEnd {
  readonly streamId: number;
  readonly name: string;
  readonly endOffset: number;
  /** No record below `endOffset` was appended after this time. It may be later than the last append. */
  readonly appendTimeMicros: number;
  /** Set if the stream is closed at `endOffset`, and its close is watched. */
  readonly closeReason?: CloseReason;
}

export interface WatchedCloses {
  /** A subset of the watch's patterns. */
  readonly patterns: readonly string[];
  readonly clock: Clock;
}

export interface EndsSource {
  readonly folder: Pick<DataFolder, "groups" | "log" | "onCommit">;
  readonly streams: Pick<LocalStreams, "byId" | "onChange">;
}

/** A report with this many of the longest names has about 300 KB. */
const endsPerReportMax = 1_000;
/** Appends wait for the same few load slots, so a watch must not fill their queue. */
const loadsMax = 2;
const loadRetryMs = 5_000;

/**
 * Yields the ends of all streams that the patterns cover, then those that change, until `signal` is aborted. A slow
 * reader skips to the latest ends, so at most one entry waits for each stream.
 */
export async function* localEnds(
  source: EndsSource,
  patterns: readonly string[],
  signal: AbortSignal,
  closes?: WatchedCloses,
): AsyncGenerator<readonly StreamEnd[]> {
  const covered = new PatternSet(patterns);
  const changed = new Set(source.folder.groups());
  const waker = new Waker();
  const mark = (id: number) => {
    changed.add(id);
    waker.wake();
  };
  const finder = closes && new CloseFinder(source, closes, mark);
  const stopCommits = source.folder.onCommit(mark);
  const stopChanges = source.streams.onChange((events) => {
    for (const { kind, stream } of events) {
      // A fork has its records before it is created.
      if (kind === "created") mark(stream.id);
      else if (kind === "deleted") changed.delete(stream.id);
    }
  });
  signal.addEventListener("abort", waker.wake);
  try {
    while (!signal.aborted) {
      const ends: StreamEnd[] = [];
      for (const id of changed) {
        changed.delete(id);
        const end = endOf(id, source, covered, finder?.closeOf(id));
        if (end !== undefined && ends.push(end) === endsPerReportMax) break;
      }
      if (ends.length > 0) yield ends;
      else await waker.sleep();
    }
  } finally {
    finder?.stop();
    stopCommits();
    stopChanges();
    signal.removeEventListener("abort", waker.wake);
  }
}

/** Only a loaded log knows its close. The newest logs are loaded first, because their closes are most likely unsent. */
class CloseFinder {
  readonly #streams: EndsSource["streams"];
  readonly #patterns: PatternSet;
  readonly #clock: Clock;
  readonly #checkAgain: (id: number) => void;
  /** The logs that are queued, are being loaded, or wait for another attempt. */
  readonly #pending = new Map<number, Timer | undefined>();
  /** The last one is loaded next. */
  readonly #waiting: number[];
  #loads = 0;
  #isStopped = false;

  constructor({ folder, streams }: EndsSource, { patterns, clock }: WatchedCloses, checkAgain: (id: number) => void) {
    this.#streams = streams;
    this.#patterns = new PatternSet(patterns);
    this.#clock = clock;
    this.#checkAgain = checkAgain;
    this.#waiting = [...folder.groups()].filter((id) => this.#watched(id)?.isLoaded === false).sort((a, b) => a - b);
    for (const id of this.#waiting) this.#pending.set(id, undefined);
    this.#startLoads();
  }

  /** Undefined for a log that is not loaded. It is checked again after its load. */
  closeOf(id: number): CloseReason | undefined {
    const log = this.#watched(id);
    if (log?.isLoaded === false && !this.#pending.has(id)) {
      this.#pending.set(id, undefined);
      this.#waiting.push(id);
      this.#startLoads();
    }
    return log?.closeReason;
  }

  stop(): void {
    this.#isStopped = true;
    for (const timer of this.#pending.values()) timer?.cancel();
  }

  #watched(id: number) {
    const log = this.#streams.byId(id)?.log;
    return log && this.#patterns.covering(log.name).length > 0 && log.replica ? log : undefined;
  }

  #startLoads(): void {
    while (this.#loads < loadsMax && !this.#isStopped) {
      const id = this.#waiting.pop();
      if (id === undefined) return;
      void this.#load(id);
    }
  }

  /** Never rejects. */
  async #load(id: number): Promise<void> {
    const finish = () => {
      this.#pending.delete(id);
      this.#checkAgain(id);
    };
    this.#loads++;
    try {
      await this.#watched(id)?.replica?.ready();
      finish();
    } catch {
      if (!this.#isStopped) this.#pending.set(id, this.#clock.after(loadRetryMs, finish));
    }
    this.#loads--;
    this.#startLoads();
  }
}

function endOf(
  streamId: number,
  { folder, streams }: EndsSource,
  covered: PatternSet,
  closeReason: CloseReason | undefined,
): StreamEnd | undefined {
  const stream = streams.byId(streamId)?.log;
  const log = folder.log(streamId);
  if (stream === undefined || log === undefined || stream.isDraft) return undefined;
  const { name, startOffset } = stream.stored.creation;
  const endOffset = log.commit.offset;
  if ((endOffset <= startOffset && closeReason === undefined) || covered.covering(name).length === 0) return undefined;
  return {
    streamId,
    name,
    endOffset,
    appendTimeMicros: log.durableEnd.appendTimeMicros,
    ...(closeReason && { closeReason }),
  };
}
