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
  readonly streams: Pick<LocalStreams, "byId" | "onChange" | "quotas">;
}

/** A report with this many of the longest names has about 300 KB. */
const endsPerReportMax = 1_000;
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
  const closing = new PatternSet(closes?.patterns ?? []);
  /** The logs that are being loaded, or wait for another attempt. */
  const loads = new Map<number, Timer | undefined>();
  /** Only a loaded log knows its close. Any other is checked again after its load. */
  const closeOf = (id: number) => {
    const log = source.streams.byId(id)?.log;
    if (log === undefined || closing.covering(log.name).length === 0 || loads.has(id)) return undefined;
    const loading = log.replica?.ready();
    if (loading === undefined) return log.closeReason;
    const checkAgain = () => {
      loads.delete(id);
      mark(id);
    };
    loads.set(id, undefined);
    loading.then(checkAgain, () => {
      if (!signal.aborted) loads.set(id, closes?.clock.after(loadRetryMs, checkAgain));
    });
    return undefined;
  };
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
        const end = endOf(id, source, covered, closeOf(id));
        if (end !== undefined && ends.push(end) === endsPerReportMax) break;
      }
      if (ends.length > 0) yield ends;
      else await waker.sleep();
    }
  } finally {
    for (const timer of loads.values()) timer?.cancel();
    stopCommits();
    stopChanges();
    signal.removeEventListener("abort", waker.wake);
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
