/**
 * Follows the committed ends of this node's logs. The ends come from memory: a log is loaded only if its close is
 * watched, and no lifetime is renewed. No election is needed either,
 * because a sole voter commits its whole log when it opens it.
 * @module
 */

import { IdRows } from "../base/id-rows.ts";
import { sleep } from "../base/sleep.ts";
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

export interface Watched {
  readonly patterns: readonly string[];
  /** The patterns whose closes are reported too. */
  readonly closePatterns: readonly string[];
}

export interface EndsSource {
  readonly folder: Pick<DataFolder, "onCommit">;
  readonly streams: Pick<LocalStreams, "catalogue" | "peek" | "byId" | "onChange">;
}

/** A report with this many of the longest names has about 300 KB. */
const endsPerReportMax = 1_000;
/** A long pass lets other work run after this many streams, and from then on after each report. */
const visitsAtOnceMax = 10_000;
/** Appends wait for the same few load slots, so a watch must not fill their queue. */
const loadsMax = 2;
const loadRetryMs = 5_000;

/**
 * Yields the ends of all streams that the patterns cover, and those that change, until `signal` is aborted. A slow
 * reader skips to the latest ends, so at most one id waits for each stream.
 */
export async function* localEnds(
  { folder, streams }: EndsSource,
  { patterns, closePatterns }: Watched,
  clock: Clock,
  signal: AbortSignal,
): AsyncGenerator<readonly StreamEnd[]> {
  const [covered, closing] = [new PatternSet(patterns), new PatternSet(closePatterns)];
  const changed = new IdRows();
  const waker = new Waker();
  const mark = (id: number) => {
    changed.add(id);
    waker.wake();
  };
  const loader = new CloseLoader(streams, clock, mark);
  const stopCommits = folder.onCommit(mark);
  const stopChanges = streams.onChange((events) => {
    for (const { kind, stream } of events) {
      // A fork has its records before it is created.
      if (kind === "created") mark(stream.id);
      else if (kind === "deleted") changed.delete(stream.id);
    }
  });
  const endOf = (streamId: number): StreamEnd | undefined => {
    const entry = streams.catalogue.peek(streamId);
    if (entry === undefined || entry.fork?.isDraft) return undefined;
    const { name } = entry;
    const copy = covered.covering(name).length > 0 ? streams.peek(streamId) : undefined;
    if (copy === undefined) return undefined;
    const close = closing.covering(name).length > 0 ? copy.close : "open";
    if (close === "unknown") loader.add(streamId);
    const end = { streamId, name, endOffset: copy.commit.offset, appendTimeMicros: copy.appendTimeMicros };
    if (close !== "open" && close !== "unknown") return { ...end, closeReason: close };
    return end.endOffset > (streams.catalogue.stream(streamId)?.creation.startOffset ?? 0) ? end : undefined;
  };
  signal.addEventListener("abort", waker.wake);
  try {
    let pass: Iterator<{ readonly id: number }, undefined> | undefined = streams.catalogue.scan()[Symbol.iterator]();
    let [visits, nextId] = [0, 0];
    while (!signal.aborted) {
      const ends: StreamEnd[] = [];
      const visitsEnd = visits + visitsAtOnceMax;
      for (; (pass || changed.size > 0) && ends.length < endsPerReportMax && visits < visitsEnd; visits++) {
        // The changes alternate with the pass, so that busy streams don't wait for a million idle ones.
        let id: number | undefined;
        if (pass && (changed.size === 0 || visits % 2 === 0)) {
          id = pass.next().value?.id;
          if (id === undefined) pass = undefined;
        } else {
          id = changed.next(nextId) ?? changed.next(0);
          nextId = (id ?? 0) + 1;
        }
        if (id !== undefined) changed.delete(id);
        const end = id === undefined ? undefined : endOf(id);
        if (end !== undefined) ends.push(end);
      }
      loader.start();
      const isDone = pass === undefined && changed.size === 0;
      if (isDone) [visits, nextId] = [0, 0];
      if (ends.length > 0) yield ends;
      else if (isDone) await waker.sleep();
      if (visits >= visitsAtOnceMax) await sleep(clock, 0);
    }
  } finally {
    loader.stop();
    stopCommits();
    stopChanges();
    signal.removeEventListener("abort", waker.wake);
  }
}

/** Only a log that has been loaded knows its close. The newest are loaded first: their closes are most likely unsent. */
class CloseLoader {
  readonly #streams: EndsSource["streams"];
  readonly #clock: Clock;
  readonly #checkAgain: (id: number) => void;
  /** The logs that are queued, are being loaded, or wait for another attempt. */
  readonly #pending = new IdRows();
  /** The last one is loaded next. */
  readonly #waiting: number[] = [];
  #failed: { readonly ids: number[]; readonly timer: Timer } | undefined;
  #loads = 0;
  #isStopped = false;

  constructor(streams: EndsSource["streams"], clock: Clock, checkAgain: (id: number) => void) {
    this.#streams = streams;
    this.#clock = clock;
    this.#checkAgain = checkAgain;
  }

  /** The stream is checked again after its load. */
  add(id: number): void {
    if (!this.#pending.has(id)) this.#waiting.push(id);
    this.#pending.add(id);
  }

  start(): void {
    while (this.#loads < loadsMax && !this.#isStopped) {
      const id = this.#waiting.pop();
      if (id === undefined) return;
      void this.#load(id);
    }
  }

  stop(): void {
    this.#isStopped = true;
    this.#failed?.timer.cancel();
  }

  /** Never rejects. */
  async #load(id: number): Promise<void> {
    const load = async () => await this.#streams.byId(id)?.ready();
    this.#loads++;
    await load().catch(() => {});
    this.#loads--;
    if (this.#isStopped) return;
    if (this.#streams.peek(id)?.close !== "unknown") this.#finish(id);
    else {
      this.#failed ??= { ids: [], timer: this.#clock.after(loadRetryMs, () => this.#retry()) };
      this.#failed.ids.push(id);
    }
    this.start();
  }

  #retry(): void {
    for (const id of this.#failed?.ids ?? []) this.#finish(id);
    this.#failed = undefined;
  }

  #finish(id: number): void {
    this.#pending.delete(id);
    this.#checkAgain(id);
  }
}
