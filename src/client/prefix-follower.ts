/**
 * Follows all streams whose names begin with a prefix, including those that are created later.
 * - The most recently active streams share one open tail. The other streams are polled with `ListStreams` (a
 *   *listing*). Those that have new records are then read, a hundred per call. So thousands of streams need only one
 *   open call, plus a saved position for each stream.
 * - A `Watch` call triggers a listing as soon as a stream is created. If the node lacks that RPC (version 0.1), the
 *   next periodic listing finds the stream.
 * - No matter how a call ends, the next call continues at the saved positions, so no record is skipped or repeated.
 * - Each position has a digest, so the follower fails if a restore or a recovery has replaced records that it has read.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { ErrorDetailSchema, Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { Form, PositionSchema, TailEndReason, type TailResponse } from "../wire/gen/tailrace/v1/log_pb.ts";
import { StreamState } from "../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import type { NodeClient } from "./client.ts";
import { type CommitConditions, Cursor } from "./cursor.ts";
import { RequestError, SilenceError, toRequestError } from "./errors.ts";
import { partOf } from "./follower.ts";
import { atOffset, noDigest, type ReadPart } from "./reader.ts";
import { backoffMs, pause, responseMaxMs, silenceMaxMs, Watchdog, whenAnswered } from "./retry.ts";

export interface PrefixReadOptions {
  /**
   * Where to start in existing streams. Default: "earliest". Streams created later are read from their first record.
   */
  readonly from?: "earliest" | "latest" | undefined;
  /**
   * The name of a cursor. Each stream that has this cursor is read from the cursor's offset. As with `read`, the cursor
   * is committed every few seconds and at the end.
   */
  readonly cursor?: string | undefined;
  /** Where to continue if unread records were deleted. By default that is an error with reason BELOW_LOG_START. */
  readonly ifDeleted?: "earliest" | undefined;
  /** Ends reading, without an error. */
  readonly signal?: AbortSignal | undefined;
}

interface PrefixOptions extends PrefixReadOptions {
  readonly prefix: string;
  readonly signal: AbortSignal;
}

interface PartOfStream extends ReadPart {
  readonly stream: string;
}

/** The follower's position in one stream. */
interface StreamPosition {
  readonly stream: string;
  readonly streamId: bigint;
  next: number;
  /** The digest of `next`. Empty until it is known. */
  previousDigest: Uint8Array;
  /** The stream's digest in the latest listing. */
  listed: string;
  /** Whether the stream has changed since a node last checked the position. */
  isUnchecked: boolean;
  /** The end of the stream when it was listed. */
  end: number;
  /** When the stream's latest record was received. */
  activeAtMs: number;
  /**
   * Number of consecutive listings that didn't include the stream. A lagging node doesn't know new streams, so a
   * missing stream is not forgotten at once.
   */
  missing: number;
}

type SavedPosition = Pick<StreamPosition, "next" | "previousDigest">;

interface OpenTail {
  readonly positions: readonly StreamPosition[];
  readonly frames: AsyncIterator<TailResponse>;
  readonly abort: AbortController;
  /** The pending frame. */
  next: Promise<IteratorResult<TailResponse>> | undefined;
  /** Time spent waiting for the pending frame. */
  waitedMs: number;
}

/** Maximum number of streams in a tail. By default a node accepts 100 (`tail_max_streams`). */
const tailedMax = 100;
/** Interval between periodic listings. */
const listEveryMs = 2_000;
/** The pause after a listing is at least this many times the listing's duration. */
const listPauseFactor = 5;
/** Limit for that pause. The duration includes retries, and any time for which the process was suspended. */
const listPauseMaxMs = 10_000;
const pageSize = 1_000;
/** Maximum number of starting positions that are committed concurrently. */
const commitsMax = 100;
/** A stream is forgotten after it was missing from this many listings. */
const missingMax = 30;
/** Maximum number of records read from one stream before the others get their turn. */
const turnMaxRecords = 10_000;

export class PrefixFollower {
  readonly #client: NodeClient;
  readonly #options: PrefixOptions;
  readonly #positions = new Map<bigint, StreamPosition>();
  /** The cursor's offsets when following began, by stream id. */
  #cursors = new Map<bigint, SavedPosition>();
  /**
   * Streams that were unavailable in the first listing. When a later listing shows them as available, they count as
   * existing streams, not as new ones.
   */
  readonly #unavailable = new Set<bigint>();
  #isFirstList = true;
  #tail: OpenTail | undefined;
  /** Aborts when the watch reports a stream that the last listing may have missed. */
  #outdated = new AbortController();

  constructor(client: NodeClient, options: PrefixOptions) {
    const { ifDeleted = "earliest" } = options;
    if (ifDeleted !== "earliest") throw new TypeError(`ifDeleted is "${ifDeleted}": follow() takes only "earliest"`);
    this.#client = client;
    this.#options = options;
  }

  /** Yields each stream's parts in order and without gaps, until the signal aborts. @throws {RequestError} */
  async *parts(): AsyncGenerator<PartOfStream, void> {
    const { signal } = this.#options;
    const ended = new AbortController();
    void this.#watch(AbortSignal.any([signal, ended.signal]));
    try {
      while (!signal.aborted) {
        const beginMs = Date.now();
        this.#outdated = new AbortController();
        try {
          await this.#list();
        } catch (error) {
          // `#list` has already retried for a minute. After the first listing, transient errors are retried forever.
          if (this.#isFirstList || !toRequestError(error, signal).isPassing) throw error;
          continue;
        }
        const restMs = Math.min(listPauseFactor * (Date.now() - beginMs), listPauseMaxMs);
        const earliestMs = Date.now() + restMs;
        const listAtMs = Date.now() + Math.max(listEveryMs, restMs);
        let behind = this.#behind();
        while (behind.length > 0 && Date.now() < listAtMs) {
          yield* this.#catchUp(behind);
          behind = this.#behind();
        }
        if (behind.length === 0 && Date.now() < listAtMs) yield* this.#follow(earliestMs, listAtMs);
      }
    } catch (error) {
      if (!signal.aborted) throw toRequestError(error);
    } finally {
      ended.abort();
      this.#endTail();
    }
  }

  async #watch(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      try {
        for await (const { changes } of this.#client.streams.watch({ prefix: this.#options.prefix }, { signal })) {
          if (changes.some(({ id }) => !this.#positions.has(id))) this.#outdated.abort();
        }
      } catch {
        // If the problem persists, the next listing reports it.
      }
      await pause(silenceMaxMs, signal);
    }
  }

  /**
   * Commits the cursor in a stream. Ignores a deleted stream, whose cursors are deleted with it.
   * @throws {RequestError}
   */
  async commit(stream: string, offset: number, conditions: CommitConditions): Promise<void> {
    const { cursor } = this.#options;
    if (cursor === undefined) return;
    try {
      await new Cursor(this.#client, stream, cursor).commit(offset, conditions);
    } catch (error) {
      if (!isDeletion(toRequestError(error))) throw error;
    }
  }

  async #findCursors(): Promise<Map<bigint, SavedPosition>> {
    const { cursor, signal } = this.#options;
    const offsets = new Map<bigint, SavedPosition>();
    if (cursor === undefined) return offsets;
    let pageToken = "";
    do {
      const options = { signal, timeoutMs: responseMaxMs };
      const list = () => this.#client.consumers.listCursors({ pageSize, pageToken }, options);
      const page = await whenAnswered(list, signal);
      for (const { name, streamId, offset, previousDigest = noDigest } of page.cursors) {
        if (name === cursor)
          offsets.set(streamId, { next: toPosition(offset, "offset"), previousDigest: previousDigest.slice() });
      }
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
    return offsets;
  }

  async #list(): Promise<void> {
    const { prefix, from, signal } = this.#options;
    if (this.#isFirstList) this.#cursors = await this.#findCursors();
    for (const position of this.#positions.values()) position.missing += 1;
    const added: StreamPosition[] = [];
    let pageToken = "";
    do {
      const request = { prefix, pageSize, pageToken };
      const options = { signal, timeoutMs: responseMaxMs };
      const page = await whenAnswered(() => this.#client.streams.listStreams(request, options), signal);
      for (const { id, name, state, logStart, highWatermark, digest } of page.streams) {
        // A restored cluster reuses the ids of lost streams.
        if ((this.#positions.get(id)?.stream ?? name) !== name) this.#forgetLost(id);
        const known = this.#positions.get(id);
        if (state === StreamState.UNAVAILABLE || state === StreamState.DELETING) {
          if (known !== undefined) known.missing = 1;
          else if (this.#isFirstList) this.#unavailable.add(id);
          continue;
        }
        const end = toPosition(highWatermark, "high_watermark");
        const listed = digest.join();
        if (known !== undefined) {
          Object.assign(known, { end, listed, missing: 0, isUnchecked: known.isUnchecked || listed !== known.listed });
          continue;
        }
        const isNew = !this.#isFirstList && !this.#unavailable.delete(id);
        const start = from === "latest" && !isNew ? end : toPosition(logStart, "log_start");
        const saved = this.#cursors.get(id) ?? { next: start, previousDigest: noDigest };
        const position = {
          ...saved,
          stream: name,
          streamId: id,
          end,
          listed,
          isUnchecked: true,
          activeAtMs: 0,
          missing: 0,
        };
        this.#positions.set(id, position);
        if (!this.#cursors.has(id)) added.push(position);
      }
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
    // Commit the starting positions at once. Otherwise, after a restart, "latest" would skip the records that were
    // appended in between.
    while (from === "latest" && added.length > 0) {
      await Promise.all(
        added.splice(0, commitsMax).map((position) => this.commit(position.stream, position.next, position)),
      );
    }
    this.#isFirstList = false;
    for (const [id, { missing }] of this.#positions) if (missing > missingMax) this.#positions.delete(id);
  }

  /** Forgets a stream whose id belongs to another stream now. @throws {RequestError} Records of it were read. */
  #forgetLost(id: bigint): void {
    const { stream = "", activeAtMs } = this.#positions.get(id) ?? {};
    this.#positions.delete(id);
    this.#cursors.delete(id);
    if (!activeAtMs) return;
    const detail = create(ErrorDetailSchema, {
      reason: Reason.HISTORY_CHANGED,
      stream,
      todo: "Follow the streams again",
    });
    throw new RequestError("refused", Code.DataLoss, `Stream "${stream}" was lost in a restore`, detail);
  }

  /** Streams outside the open tail with unread records or an unchecked position, as many as one call can read. */
  #behind(): StreamPosition[] {
    const tailed = new Set(this.#tail?.positions);
    const behind: StreamPosition[] = [];
    for (const position of this.#positions.values()) {
      const isDue = position.next < position.end || (position.isUnchecked && position.next > 0);
      if (isDue && position.missing === 0 && !tailed.has(position)) behind.push(position);
      if (behind.length === tailedMax) break;
    }
    return behind;
  }

  /** Reads the streams up to the ends that the listing reported. */
  async *#catchUp(positions: readonly StreamPosition[]): AsyncGenerator<PartOfStream, void> {
    // Move these streams to the back, so that the others come first next time.
    for (const position of positions) {
      this.#positions.delete(position.streamId);
      this.#positions.set(position.streamId, position);
    }
    const watchdog = new Watchdog(this.#options.signal);
    try {
      for await (const frame of this.#open(positions, watchdog.signal, true)) {
        const part = this.#take(positions, frame);
        // Heartbeats don't reset the watchdog: a truncated stream may never reach the end that was listed.
        if (part === undefined) continue;
        watchdog.rest();
        yield part;
        watchdog.reset();
      }
    } catch (error) {
      const failure = toRequestError(error, watchdog.signal);
      const { reason, stream, logStart } = failure.detail ?? {};
      const position = positions.find((each) => each.stream === stream);
      if (position && isDeletion(failure)) position.missing = 1;
      else if (position && reason === Reason.BELOW_LOG_START && this.#options.ifDeleted !== undefined) {
        position.next = toPosition(logStart ?? 0n, "log_start");
        position.previousDigest = noDigest;
      } else if (failure.isPassing || failure.isThrottled || failure.code === Code.Unauthenticated) {
        // An authentication error can be ignored here: unless the credential is renewed, the next listing fails with
        // the same error.
        await pause(Math.max(failure.retryAfterMs, backoffMs(3)), this.#options.signal);
      } else throw failure;
    } finally {
      watchdog.end();
    }
  }

  /**
   * Tails the most recently active streams until the next listing is due: at `listAtMs`, or as early as `earliestMs` if
   * a stream was created.
   */
  async *#follow(earliestMs: number, listAtMs: number): AsyncGenerator<PartOfStream, void> {
    const left = new AbortController();
    const signal = AbortSignal.any([this.#options.signal, left.signal]);
    const due = pause(listAtMs - Date.now(), AbortSignal.any([signal, this.#outdated.signal])).then(() =>
      pause(earliestMs - Date.now(), signal),
    );
    try {
      const tail = this.#openTail();
      while (tail !== undefined && Date.now() < listAtMs) {
        tail.next ??= tail.frames.next();
        // Avoid an unhandled rejection while other streams are being read.
        tail.next.catch(() => {});
        const beginMs = Date.now();
        const result = await Promise.race([tail.next, due]);
        if (result === undefined) {
          tail.waitedMs += Date.now() - beginMs;
          if (tail.waitedMs > silenceMaxMs) throw new SilenceError(silenceMaxMs);
          return;
        }
        tail.next = undefined;
        tail.waitedMs = 0;
        if (result.done) throw new RequestError("lost", Code.Unavailable, "the tail ended early");
        const part = this.#take(tail.positions, result.value);
        if (part !== undefined) yield part;
      }
      await due;
    } catch (error) {
      const { reason } = toRequestError(error);
      if (reason === "HISTORY_CHANGED" || reason === "PAST_END") throw error;
      // If the problem persists, the next listing or the next catch-up read reports it.
      this.#endTail(error);
      await due;
    } finally {
      left.abort();
    }
  }

  #openTail(): OpenTail | undefined {
    const positions = [...this.#positions.values()]
      .filter(({ missing }) => missing === 0)
      .sort((a, b) => b.activeAtMs - a.activeAtMs)
      .slice(0, tailedMax);
    const tailed = new Set(this.#tail?.positions);
    if (positions.length === tailed.size && positions.every((position) => tailed.has(position))) return this.#tail;
    this.#endTail();
    if (positions.length === 0) return undefined;
    const abort = new AbortController();
    const signal = AbortSignal.any([this.#options.signal, abort.signal]);
    const frames = this.#open(positions, signal, false)[Symbol.asyncIterator]();
    this.#tail = { positions, frames, abort, next: undefined, waitedMs: 0 };
    return this.#tail;
  }

  #endTail(why?: unknown): void {
    const tail = this.#tail;
    this.#tail = undefined;
    tail?.abort.abort(why);
    tail?.frames.return?.().catch(() => {});
  }

  #open(positions: readonly StreamPosition[], signal: AbortSignal, isToEnd: boolean): AsyncIterable<TailResponse> {
    const streams = positions.map(({ stream, streamId, next, end, previousDigest }) => {
      const start = create(PositionSchema, { at: atOffset(next) });
      const endOffset = isToEnd ? fromPosition(Math.min(Math.max(end, next), next + turnMaxRecords)) : undefined;
      return { stream, streamId, start, endOffset, previousDigest };
    });
    return this.#client.log.tail({ streams, form: Form.PAYLOAD }, { signal });
  }

  #take(positions: readonly StreamPosition[], { stream, frame }: TailResponse): PartOfStream | undefined {
    const position = positions[stream];
    if (position === undefined) return undefined;
    if (frame.case === "end" && frame.value.reason === TailEndReason.DELETED) position.missing = 1;
    if (frame.case === "end" && frame.value.reason === TailEndReason.RECONNECT) {
      throw new RequestError("lost", Code.Unavailable, "the node is stopping");
    }
    position.isUnchecked = false;
    if (frame.case === "heartbeat") position.previousDigest = frame.value.digest?.slice() ?? position.previousDigest;
    if (frame.case !== "batch") return undefined;
    const part = partOf(frame.value, position.next, position.streamId);
    position.next = part.nextOffset;
    position.previousDigest = part.digest ?? noDigest;
    position.activeAtMs = Date.now();
    return { ...part, stream: position.stream };
  }
}

function isDeletion({ detail }: RequestError): boolean {
  return detail?.reason === Reason.STREAM_NOT_FOUND || detail?.reason === Reason.STREAM_REPLACED;
}
