/**
 * Follows all streams whose names begin with a prefix, also those that are created later.
 * - The streams with the newest records share one tail that stays open. The others are read, a hundred in one call, when a list of the streams
 *   shows that they have new records. So thousands of streams cost one open call, and one position each.
 * - A watch has the streams listed at once when one is created. Without it, as at a node of version 0.1, the next list finds the stream.
 * - Whatever ends a call, the next one continues at the positions: no record is missing or comes twice.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { Form, PositionSchema, TailEndReason, type TailResponse } from "../wire/gen/tailrace/v1/log_pb.ts";
import { StreamState } from "../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "../wire/position.ts";
import type { NodeClient } from "./client.ts";
import { Cursor } from "./cursor.ts";
import { RequestError, SilenceError, toRequestError } from "./errors.ts";
import { partOf } from "./follower.ts";
import { atOffset, type ReadPart } from "./reader.ts";
import { backoffMs, pause, silenceMaxMs, Watchdog, whenAnswered } from "./retry.ts";

export interface PrefixReadOptions {
  /** Where to start in the streams that exist ("earliest"). Later ones are read from their first record. */
  readonly from?: "earliest" | "latest" | undefined;
  /** Continue at the cursor of this name in each stream that has it, and commit it there every few seconds and at the end, as `read` does. */
  readonly cursor?: string | undefined;
  /** Where to go on in a stream if its next records were deleted before they were read. Absent: that is an error, with reason BELOW_LOG_START. */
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

/** Where the follower is in a stream. */
interface Place {
  readonly stream: string;
  readonly streamId: bigint;
  next: number;
  /** The end of the stream when it was listed. */
  end: number;
  /** When its last record came. */
  activeAtMs: number;
  /** Lists since the stream was in one. A node that lags doesn't know new streams, so it isn't forgotten at once. */
  missing: number;
}

interface OpenTail {
  readonly places: readonly Place[];
  readonly frames: AsyncIterator<TailResponse>;
  readonly abort: AbortController;
  /** The frame that is waited for, and how long that wait has been. */
  next: Promise<IteratorResult<TailResponse>> | undefined;
  waitedMs: number;
}

/** Streams of a tail. A node accepts 100 (`tail_max_streams`). */
const tailedMax = 100;
/** The streams are listed at most so often, and listing takes at most a fifth of the time. */
const listEveryMs = 2_000;
const listShare = 5;
const listMaxMs = 30_000;
const pageSize = 1_000;
/** Starting positions that are committed at a time. */
const commitsMax = 100;
/** A stream is forgotten when so many lists didn't have it. */
const missingMax = 30;
/** Records that a stream may give until it is the turn of others. */
const turnMaxRecords = 10_000;

export class PrefixFollower {
  readonly #client: NodeClient;
  readonly #options: PrefixOptions;
  readonly #places = new Map<bigint, Place>();
  /** Where the cursor was when following began, by the ids of the streams that had it. */
  #cursors = new Map<bigint, number>();
  /** Streams whose end the first list didn't have. They aren't new when a later one has it. */
  readonly #unavailable = new Set<bigint>();
  #isFirstList = true;
  #tail: OpenTail | undefined;
  /** Aborts when the watch reports a stream that the last list may have missed. */
  #outdated = new AbortController();

  constructor(client: NodeClient, options: PrefixOptions) {
    const { ifDeleted = "earliest" } = options;
    if (ifDeleted !== "earliest") throw new TypeError(`ifDeleted is "${ifDeleted}": follow() takes only "earliest"`);
    this.#client = client;
    this.#options = options;
  }

  /** The parts of each stream in order and without a gap, until the signal aborts. @throws {RequestError} */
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
          // It has tried for a minute. Once the streams are known, it goes on for ever.
          if (this.#isFirstList || !toRequestError(error, signal).isPassing) throw error;
          continue;
        }
        const restMs = listShare * (Date.now() - beginMs);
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
          if (changes.some(({ id }) => !this.#places.has(id))) this.#outdated.abort();
        }
      } catch {
        // The next list shows what is wrong, if anything is.
      }
      await pause(silenceMaxMs, signal);
    }
  }

  /** Commits the cursor in a stream, unless that was deleted: its cursors are, too. @throws {RequestError} */
  async commit({ stream, streamId }: Pick<PartOfStream, "stream" | "streamId">, offset: number): Promise<void> {
    const { cursor } = this.#options;
    if (cursor === undefined) return;
    try {
      await new Cursor(this.#client, stream, cursor).commit(offset, { streamId });
    } catch (error) {
      if (!isDeletion(toRequestError(error))) throw error;
    }
  }

  async #findCursors(): Promise<Map<bigint, number>> {
    const { cursor, signal } = this.#options;
    const offsets = new Map<bigint, number>();
    if (cursor === undefined) return offsets;
    let pageToken = "";
    do {
      const options = { signal, timeoutMs: listMaxMs };
      const list = () => this.#client.consumers.listCursors({ pageSize, pageToken }, options);
      const page = await whenAnswered(list, signal);
      for (const { name, streamId, offset } of page.cursors) {
        if (name === cursor) offsets.set(streamId, toPosition(offset, "offset"));
      }
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
    return offsets;
  }

  async #list(): Promise<void> {
    const { prefix, from, signal } = this.#options;
    if (this.#isFirstList) this.#cursors = await this.#findCursors();
    for (const place of this.#places.values()) place.missing += 1;
    const added: Place[] = [];
    let pageToken = "";
    do {
      const request = { prefix, pageSize, pageToken };
      const options = { signal, timeoutMs: listMaxMs };
      const page = await whenAnswered(() => this.#client.streams.listStreams(request, options), signal);
      for (const { id, name, state, logStart, highWatermark } of page.streams) {
        const known = this.#places.get(id);
        if (state === StreamState.UNAVAILABLE || state === StreamState.DELETING) {
          if (known !== undefined) known.missing = 1;
          else if (this.#isFirstList) this.#unavailable.add(id);
          continue;
        }
        const end = toPosition(highWatermark, "high_watermark");
        if (known !== undefined) {
          Object.assign(known, { end, missing: 0 });
          continue;
        }
        const isNew = !this.#isFirstList && !this.#unavailable.delete(id);
        const start = from === "latest" && !isNew ? end : toPosition(logStart, "log_start");
        const next = this.#cursors.get(id) ?? start;
        const place = { stream: name, streamId: id, next, end, activeAtMs: 0, missing: 0 };
        this.#places.set(id, place);
        if (!this.#cursors.has(id)) added.push(place);
      }
      pageToken = page.nextPageToken;
    } while (pageToken !== "");
    // After a restart, "latest" would skip the records that were appended meanwhile.
    while (from === "latest" && added.length > 0) {
      await Promise.all(added.splice(0, commitsMax).map((place) => this.commit(place, place.next)));
    }
    this.#isFirstList = false;
    for (const [id, { missing }] of this.#places) if (missing > missingMax) this.#places.delete(id);
  }

  /** Streams that have records which the open tail doesn't bring: as many as one call can read. */
  #behind(): Place[] {
    const tailed = new Set(this.#tail?.places);
    const behind: Place[] = [];
    for (const place of this.#places.values()) {
      if (place.next < place.end && place.missing === 0 && !tailed.has(place)) behind.push(place);
      if (behind.length === tailedMax) break;
    }
    return behind;
  }

  /** Reads what the streams had when they were listed. */
  async *#catchUp(places: readonly Place[]): AsyncGenerator<PartOfStream, void> {
    // Next time, it is the turn of others.
    for (const place of places) {
      this.#places.delete(place.streamId);
      this.#places.set(place.streamId, place);
    }
    const watchdog = new Watchdog(this.#options.signal);
    try {
      for await (const frame of this.#open(places, watchdog.signal, true)) {
        const part = this.#take(places, frame);
        // Heartbeats don't count: a stream that was cut may never reach the end that it had in the list.
        if (part === undefined) continue;
        watchdog.rest();
        yield part;
        watchdog.reset();
      }
    } catch (error) {
      const failure = toRequestError(error, watchdog.signal);
      const { reason, stream, logStart } = failure.detail ?? {};
      const place = places.find((each) => each.stream === stream);
      if (place && isDeletion(failure)) place.missing = 1;
      else if (place && reason === Reason.BELOW_LOG_START && this.#options.ifDeleted !== undefined) {
        place.next = toPosition(logStart ?? 0n, "log_start");
      } else if (failure.isPassing || failure.isThrottled || failure.code === Code.Unauthenticated) {
        // If the credential isn't renewed, the next list is rejected.
        await pause(Math.max(failure.retryAfterMs, backoffMs(3)), this.#options.signal);
      } else throw failure;
    } finally {
      watchdog.end();
    }
  }

  /** Tails the streams with the newest records until it is time for a list: at `listAtMs`, or from `earliestMs` on if a stream is new. */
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
        // It may fail while other streams are read.
        tail.next.catch(() => {});
        const beginMs = Date.now();
        const answer = await Promise.race([tail.next, due]);
        if (answer === undefined) {
          tail.waitedMs += Date.now() - beginMs;
          if (tail.waitedMs > silenceMaxMs) throw new SilenceError(silenceMaxMs);
          return;
        }
        tail.next = undefined;
        tail.waitedMs = 0;
        if (answer.done) throw new RequestError("lost", Code.Unavailable, "the tail ended early");
        const part = this.#take(tail.places, answer.value);
        if (part !== undefined) yield part;
      }
      await due;
    } catch (error) {
      // The next list shows what is wrong, if anything is, or reading what the streams have since then.
      this.#endTail(error);
      await due;
    } finally {
      left.abort();
    }
  }

  #openTail(): OpenTail | undefined {
    const places = [...this.#places.values()]
      .filter(({ missing }) => missing === 0)
      .sort((a, b) => b.activeAtMs - a.activeAtMs)
      .slice(0, tailedMax);
    const tailed = new Set(this.#tail?.places);
    if (places.length === tailed.size && places.every((place) => tailed.has(place))) return this.#tail;
    this.#endTail();
    if (places.length === 0) return undefined;
    const abort = new AbortController();
    const signal = AbortSignal.any([this.#options.signal, abort.signal]);
    const frames = this.#open(places, signal, false)[Symbol.asyncIterator]();
    this.#tail = { places, frames, abort, next: undefined, waitedMs: 0 };
    return this.#tail;
  }

  #endTail(why?: unknown): void {
    const tail = this.#tail;
    this.#tail = undefined;
    tail?.abort.abort(why);
    tail?.frames.return?.().catch(() => {});
  }

  #open(places: readonly Place[], signal: AbortSignal, isToEnd: boolean): AsyncIterable<TailResponse> {
    const streams = places.map(({ stream, streamId, next, end }) => {
      const start = create(PositionSchema, { at: atOffset(next) });
      const endOffset = fromPosition(Math.min(end, next + turnMaxRecords));
      return isToEnd ? { stream, streamId, start, endOffset } : { stream, streamId, start };
    });
    return this.#client.log.tail({ streams, form: Form.PAYLOAD }, { signal });
  }

  #take(places: readonly Place[], { stream, frame }: TailResponse): PartOfStream | undefined {
    const place = places[stream];
    if (place === undefined) return undefined;
    if (frame.case === "end" && frame.value.reason === TailEndReason.DELETED) place.missing = 1;
    if (frame.case === "end" && frame.value.reason === TailEndReason.RECONNECT) {
      throw new RequestError("lost", Code.Unavailable, "the node is stopping");
    }
    if (frame.case !== "batch") return undefined;
    const part = partOf(frame.value, place.next, place.streamId);
    place.next = part.nextOffset;
    place.activeAtMs = Date.now();
    return { ...part, stream: place.stream };
  }
}

function isDeletion({ detail }: RequestError): boolean {
  return detail?.reason === Reason.STREAM_NOT_FOUND || detail?.reason === Reason.STREAM_REPLACED;
}
