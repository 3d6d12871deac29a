/**
 * The records that the table shows: all matching records of one range of offsets, without a gap.
 * - A search widens the range from its anchor, until the window is full. Without a filter, that is plain paging.
 * - A tail widens the range at its end, and drops the oldest records.
 * @module
 */
import { toRequestError } from "../../client/common/errors.ts";
import { followParts } from "../../client/read/follower.ts";
import { atOffset, type StartPosition } from "../../client/read/reader.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { totalBytesOf } from "../../wire/stream-size.ts";
import { api } from "../core/api.ts";
import { lastFailure, type RequestOptions } from "../core/query.ts";
import { Store } from "../core/store.ts";
import type { Matcher } from "./filter.ts";
import { offsetOf, pageMaxRecords, readBounds, readMaxBytes, readPage, type StreamName } from "./read-page.ts";
import { recordsIn, type StreamRecord } from "./record.ts";
import { throttled } from "./throttle.ts";

/** A window is full at this size, or at `pageMaxRecords`. */
const windowMaxBytes = 8_000_000;

/** A search waits for the user after it has read this much. */
export const searchMaxRecords = 250_000;
export const searchMaxBytes = 100_000_000;

/** The page doesn't respond while it checks the records of one read. */
const stepMaxRecords = 10_000;

/** The first read of a search aims at this size, so that rows appear soon on a slow link. */
const firstStepBytes = 128_000;

/** Reads grow only while they take less than this. */
const quickStepMs = 2_000;

export type Anchor =
  | { readonly kind: "from"; readonly start: StartPosition }
  /** Infinity stands for the end of the stream. */
  | { readonly kind: "before"; readonly offset: number };

export interface Contents {
  /** Oldest first. */
  readonly records: readonly StreamRecord[];
  readonly start: number;
  readonly end: number;
}

export interface WindowState {
  /** Undefined before the first response. */
  readonly contents: Contents | undefined;
  /** A search is `done` when the window is full, or the stream has no more records. */
  readonly search: "running" | "done" | "stopped" | "limited";
  /** The offsets that the tail passed over when it last skipped ahead. */
  readonly skipped?: { readonly start: number; readonly end: number } | undefined;
  readonly isReconnecting?: boolean;
}

export class RecordWindow {
  readonly state = new Store<WindowState>({ contents: undefined, search: "running" });
  readonly anchor: Anchor;
  readonly #stream: StreamName;
  readonly #matches: Matcher | undefined;
  readonly #firstStepRecords: number;
  /** May be ahead of `state`, which changes only as often as the table is rendered. */
  #contents: Contents | undefined;
  /** Identifies the stream's history up to the end of the range. */
  #digest: Uint8Array | undefined;
  #searched = { records: 0, bytes: 0 };
  /** The end of the range before the tail last skipped ahead. */
  #skippedFrom: number | undefined;

  constructor(stream: Stream, anchor: Anchor, matches: Matcher | undefined) {
    this.#stream = stream;
    this.anchor = anchor;
    this.#matches = matches;
    const meanBytes = Number(totalBytesOf(stream)) / Math.max(Number(stream.highWatermark - stream.logStart), 1);
    this.#firstStepRecords = Math.min(Math.ceil(firstStepBytes / meanBytes), pageMaxRecords);
  }

  /** Only a window at the end of the stream has a tail. */
  get isAtEnd(): boolean {
    return this.anchor.kind === "before" && this.anchor.offset === Number.POSITIVE_INFINITY;
  }

  get isFiltered(): boolean {
    return this.#matches !== undefined;
  }

  /** Searches until the state says why it has ended. After a failure or an abort, the next call continues. */
  async search(call: RequestOptions): Promise<void> {
    const isForward = this.anchor.kind === "from";
    let { contents, logStart, highWatermark } = await this.#begin(call);
    let stepRecords = this.#firstStepRecords;
    for (;;) {
      call.signal.throwIfAborted();
      if (isForward && contents.end < logStart) contents = { records: [], start: logStart, end: logStart };
      this.#contents = contents;
      const left = isForward ? highWatermark - contents.end : contents.start - logStart;
      if (left <= 0 || isFull(contents.records)) return this.#endSearch("done");
      const { records, bytes } = this.#searched;
      if (records >= searchMaxRecords || bytes >= searchMaxBytes) return this.#endSearch("limited");
      if (this.isFiltered || contents.records.length > 0) this.#publish();
      const wanted = this.isFiltered ? searchMaxRecords - records : pageMaxRecords - contents.records.length;
      const maxRecords = Math.min(left, stepRecords, wanted);
      const start = isForward ? contents.end : contents.start - maxRecords;
      try {
        const request = { start: atOffset(start), maxRecords, endOffset: start + maxRecords };
        const sentAtMs = performance.now();
        const page = await readPage(this.#stream, request, call);
        const mayGrow = performance.now() - sentAtMs < quickStepMs && sizeOf(page.records) < readMaxBytes / 4;
        const isComplete = page.records.length === maxRecords;
        this.#searched.bytes += page.bytes;
        // Reads go only forward. So a step backward whose records didn't fit is repeated with fewer records.
        if (isForward || isComplete) {
          this.#searched.records += page.records.length;
          contents = this.#widen(contents, page.records, isForward);
        }
        if (!isComplete) stepRecords = Math.max(page.records.length, 1);
        else if (mayGrow) stepRecords = Math.min(4 * maxRecords, stepMaxRecords);
      } catch (error) {
        const { reason, detail } = toRequestError(error);
        if (reason !== "BELOW_LOG_START") throw error;
        logStart = Number(detail?.logStart);
      }
    }
  }

  stopSearch(): void {
    // A tail needs a range to continue from.
    if (this.#contents !== undefined) this.#endSearch("stopped");
  }

  continueSearch(): void {
    this.#searched = { records: 0, bytes: 0 };
    this.#publish({ search: "running" });
  }

  /** Adds new records until the signal aborts or the stream is closed. Survives the loss of a node. */
  async follow(signal: AbortSignal): Promise<void> {
    if (this.#contents === undefined) return;
    const render = throttled(() => {
      if (!signal.aborted) this.#publish({ isReconnecting: false });
    });
    const parts = followParts(api, {
      stream: this.#stream.name,
      streamId: this.#stream.id,
      start: atOffset(this.#contents.end),
      previousDigest: this.#digest,
      signal,
      onDisconnected: (why) => {
        lastFailure.set(why);
        this.#publish({ isReconnecting: true });
      },
      onStaleness: (why) => {
        // A busy stream has many heartbeats, and each publication renders the window.
        const isReconnecting = why !== undefined;
        if (isReconnecting !== this.state.value.isReconnecting) this.#publish({ isReconnecting });
      },
    });
    try {
      for await (const { batches, nextOffset, digest } of parts) {
        if (signal.aborted || this.#contents === undefined) return;
        this.#contents = this.#slide(this.#contents, recordsIn(batches), nextOffset);
        this.#digest = digest;
        render();
      }
    } catch (error) {
      if (toRequestError(error).reason !== "BELOW_LOG_START") throw error;
      this.skipAhead();
    }
  }

  /** Searches from the end of the stream again. The old records stay in view until the new ones have arrived. */
  skipAhead(): void {
    this.#skippedFrom = this.state.value.contents?.end;
    this.#contents = undefined;
    this.continueSearch();
  }

  /** Finds the bounds of the stream, and the offset of the anchor. */
  async #begin(call: RequestOptions): Promise<{ contents: Contents; logStart: number; highWatermark: number }> {
    const { anchor } = this;
    const bounds = await readBounds(this.#stream, call);
    const { logStart, highWatermark } = bounds;
    if (this.#contents !== undefined) return { contents: this.#contents, logStart, highWatermark };
    const position = anchor.kind === "from" ? anchor.start : atOffset(Math.min(anchor.offset, highWatermark));
    const offset = await offsetOf(this.#stream, position, bounds, call);
    this.#digest = bounds.digest;
    return { contents: { records: [], start: offset, end: offset }, logStart, highWatermark };
  }

  /** Adds records that are next to the range, nearest first, until the window is full. */
  #widen(contents: Contents, adjacent: readonly StreamRecord[], isForward: boolean): Contents {
    const records = [...contents.records];
    let { start, end } = contents;
    for (const record of isForward ? adjacent : adjacent.toReversed()) {
      if (isForward) end = record.offset + 1;
      else start = record.offset;
      if (this.#matches?.(record.fields) === false) continue;
      records.splice(isForward ? records.length : 0, 0, record.detached());
      if (isFull(records)) break;
    }
    return { records, start, end };
  }

  /** Adds new records, and drops the old ones that no longer fit. */
  #slide(old: Contents, added: readonly StreamRecord[], end: number): Contents {
    const newest = this.#widen({ records: [], start: end, end }, added, false);
    if (isFull(newest.records)) return newest;
    const records = [...old.records, ...newest.records];
    let { start } = old;
    while (isFull(records.slice(1))) start = (records.shift()?.offset ?? start) + 1;
    return { records, start, end };
  }

  #endSearch(search: WindowState["search"]): void {
    const [start, end] = [this.#skippedFrom, this.#contents?.start];
    const skipped = start !== undefined && end !== undefined && start < end ? { start, end } : undefined;
    this.#publish({ search, skipped });
  }

  #publish(changes: Partial<WindowState> = {}): void {
    const { value } = this.state;
    this.state.set({ ...value, contents: this.#contents ?? value.contents, ...changes });
  }
}

function isFull(records: readonly StreamRecord[]): boolean {
  return records.length >= pageMaxRecords || sizeOf(records) >= windowMaxBytes;
}

function sizeOf(records: readonly StreamRecord[]): number {
  return records.reduce((sum, { bytes }) => sum + bytes.length, 0);
}
