/**
 * Reads many streams through `Tail` calls: spreads the streams over a limited number of calls, and merges their frames.
 * - A position advances only when the caller takes a frame. So a call can be replaced at any time, and no record is
 *   skipped or repeated.
 * - A failure that concerns one stream doesn't stop the other streams.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { Code } from "@connectrpc/connect";
import { Waker } from "../../base/waker.ts";
import type { CloseReason } from "../../model/close-reason.ts";
import { Form, PositionSchema, TailEndReason, type TailResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { fromPosition } from "../../wire/position.ts";
import type { TailraceClient } from "../common/client.ts";
import {
  hasLostRecords,
  hasTooManyOpen,
  isDeletion,
  RequestError,
  SilenceError,
  StaleError,
  stalenessOf,
  toRequestError,
} from "../common/errors.ts";
import { toPosition } from "../common/position.ts";
import { backoffMs, pause, progressListeners, silenceMaxMs, Watchdog } from "../common/retry.ts";
import { atOffset, noDigest, type ReadPart } from "./reader.ts";
import { TailPacker } from "./tail-packer.ts";
import { advance, type TailPosition } from "./tail-position.ts";

export interface PartOfStream extends ReadPart {
  readonly stream: string;
}

/** The follower's position in one stream. */
export interface StreamPosition extends TailPosition {
  previousDigest: Uint8Array;
  /** Whether the stream has changed since a node last checked the position. */
  isUnchecked: boolean;
  /** The end of the stream when it was listed. */
  end: number;
  /** When the stream's latest record was received. */
  activeAtMs: number;
  /** Whether the latest listing had the stream as available, and no node has rejected it since. */
  isListed: boolean;
  /** Whether the stream was chosen for a tail. It keeps its place when it is no longer listed, until a node says why. */
  isChosen: boolean;
  /** The stream is closed, and all its records were taken. It needs no tail. */
  hasEnded?: boolean;
  /** Unlike `hasEnded`, this outlasts an outdated listing. Only more records reset it, after a restore. */
  isCloseReported?: boolean | undefined;
  /** Why a node has failed to serve the stream. Reset by the stream's next frame. */
  problem?: "unavailable" | "gone" | undefined;
}

/** Events that don't end following. */
export interface TailEvents {
  /** A call failed, and will be retried. */
  onFailed(why: RequestError): void;
  /** A stream is no longer followed. It is followed again if it becomes readable. */
  onGone(stream: string, why: "deleted" | "denied"): void;
  /** Unread records were deleted, and were skipped. */
  onSkipped(stream: string, logStart: number): void;
}

export interface TailSetOptions {
  /** Maximum number of open tails. If it is infinite, the caller never needs `catchUp`. */
  readonly tailsMax: number;
  readonly skipsDeleted: boolean;
  readonly events: Partial<TailEvents>;
  /** Called at each heartbeat, and if no node begins to serve a stream. */
  readonly onStaleness: (stream: string, why: RequestError | undefined) => void;
  readonly signal: AbortSignal;
}

interface OpenTail {
  readonly positions: readonly StreamPosition[];
  readonly frames: AsyncIterator<TailResponse>;
  readonly abort: AbortController;
  /** When the pending frame was requested, or a part of it last arrived. */
  requestedAtMs: number;
  hasBegun?: boolean;
}

/** Maximum number of records that `catchUp` reads from one stream before it moves on to the others. */
const visitMaxRecords = 10_000;
/** Streams count as stale if no call for them gets its first frame in this time, however many calls are tried. */
const openMaxMs = 7_000;

export class TailSet {
  tailsMax: number;
  readonly packer: TailPacker = new TailPacker();
  readonly #client: TailraceClient;
  readonly #options: TailSetOptions;
  readonly #tails = new Set<OpenTail>();
  /** The tails whose pending frame has arrived or failed, oldest first. */
  readonly #ready = new Map<OpenTail, Promise<IteratorResult<TailResponse>>>();
  readonly #waker = new Waker();
  /** The positions of the latest `assign`. */
  #positions: readonly StreamPosition[] = [];
  /** The positions whose latest tail was rejected, or failed before its first frame. */
  readonly #failing = new WeakSet<StreamPosition>();
  #isRetryDue = false;
  /** The positions whose call has had no frame yet, each with the first such call. */
  readonly #opening = new Map<StreamPosition, object>();

  constructor(client: TailraceClient, options: TailSetOptions) {
    this.#client = client;
    this.#options = options;
    this.tailsMax = options.tailsMax;
  }

  /** Whether there may be more streams than the tails can hold. The caller must poll the other streams. */
  get isLimited(): boolean {
    return Number.isFinite(this.tailsMax);
  }

  /** Whether the tails can serve this many streams without `catchUp`, in which one stream can hold up all others. */
  canServe(streams: number): boolean {
    if (!this.isLimited) return true;
    const isFailing = (position: StreamPosition) => position.isChosen && this.#failing.has(position);
    return streams <= this.tailsMax * this.packer.streamsMax && !this.#positions.some(isFailing);
  }

  /** The positions that are in an open tail. */
  tailed(): Set<StreamPosition> {
    return new Set([...this.#tails].flatMap(({ positions }) => positions));
  }

  /** Opens tails for the most recently active streams, and replaces tails that have failed or fallen silent. */
  assign(positions: readonly StreamPosition[]): void {
    this.#positions = positions;
    this.#isRetryDue = false;
    const size = this.packer.streamsMax;
    const chosen = positions
      .filter(({ isListed, isChosen, hasEnded }) => (isListed || isChosen) && !hasEnded)
      .sort((a, b) => b.activeAtMs - a.activeAtMs)
      .slice(0, this.tailsMax * size);
    for (const position of positions) position.isChosen = false;
    for (const position of chosen) position.isChosen = true;
    for (const tail of this.#tails) {
      const isSilent = !this.#ready.has(tail) && Date.now() - tail.requestedAtMs > silenceMaxMs;
      if (isSilent) this.#end(tail, new SilenceError(silenceMaxMs));
      else if (!tail.positions.every(({ isChosen }) => isChosen)) this.#end(tail);
    }
    const untailed = () => {
      const tailed = this.tailed();
      return chosen.filter((position) => !tailed.has(position));
    };
    // An unavailable stream would block the other streams of its tail.
    const isIsolated = ({ problem }: StreamPosition) => problem === "unavailable" && !this.isLimited;
    if (!untailed().every(isIsolated)) {
      for (const tail of this.#tails) if (tail.positions.length < size) this.#end(tail);
    }
    const shared: StreamPosition[] = [];
    for (const position of untailed()) {
      if (isIsolated(position)) this.#begin([position]);
      else shared.push(position);
    }
    for (const call of this.packer.pack(shared)) this.#begin(call);
  }

  /** Yields the parts from the open tails until `due` settles. @throws {RequestError} */
  async *partsUntil(due: Promise<unknown>): AsyncGenerator<PartOfStream, void> {
    let isDue = false;
    void Promise.allSettled([due]).then(() => {
      isDue = true;
      this.#waker.wake();
    });
    while (!isDue && !this.#options.signal.aborted) {
      if (this.#isRetryDue) this.assign(this.#positions);
      const [ready] = this.#ready;
      if (ready === undefined) {
        await this.#waker.sleep();
        continue;
      }
      const [tail, next] = ready;
      let part: PartOfStream | undefined;
      try {
        const { done, value } = await next;
        if (done) throw new RequestError("lost", Code.Unavailable, "the tail ended early");
        part = this.#take(tail.positions, value);
        if (!tail.hasBegun) for (const position of tail.positions) this.#failing.delete(position);
        tail.hasBegun = true;
        if (tail.positions.every(({ hasEnded }) => hasEnded)) this.#end(tail);
        else this.#request(tail);
      } catch (error) {
        this.#onTailFailed(tail, toRequestError(error, this.#options.signal));
      }
      if (part !== undefined) yield part;
    }
  }

  /** Reads streams that are in no tail up to their listed ends, in one call. @throws {RequestError} */
  async *catchUp(positions: readonly StreamPosition[]): AsyncGenerator<PartOfStream, void> {
    const watchdog = new Watchdog(this.#options.signal);
    try {
      for await (const frame of this.#open(positions, watchdog.signal, true, watchdog.extend)) {
        const part = this.#take(positions, frame);
        // Heartbeats don't reset the watchdog: a truncated stream may never reach the end that was listed.
        if (part === undefined) continue;
        watchdog.rest();
        yield part;
        watchdog.reset();
      }
    } catch (error) {
      const failure = toRequestError(error, watchdog.signal);
      if (this.#adapt(positions, failure)) return;
      if (!isTransient(failure)) throw failure;
      await pause(Math.max(failure.retryAfterMs, backoffMs(3)), this.#options.signal);
    } finally {
      watchdog.end();
    }
  }

  close(): void {
    this.#opening.clear();
    for (const tail of this.#tails) this.#end(tail);
  }

  /** Unless the failure is handled here, the next `assign` opens the tail again. */
  #onTailFailed(tail: OpenTail, failure: RequestError): void {
    this.#end(tail);
    if (failure instanceof StaleError || this.#adapt(tail.positions, failure)) {
      this.assign(this.#positions);
      return;
    }
    // If the streams are polled, too, `catchUp` reports a problem that persists.
    if (hasLostRecords(failure) || !(this.isLimited || isTransient(failure) || hasTooManyOpen(failure))) throw failure;
    this.#options.events.onFailed?.(failure);
    if (!tail.hasBegun || failure.kind !== "lost") {
      for (const position of tail.positions) this.#failing.add(position);
      return;
    }
    // The next `assign` follows a listing, which takes seconds if the lost node has left a stream without a leader.
    void pause(backoffMs(3), undefined, true).then(() => {
      this.#isRetryDue = true;
      this.#waker.wake();
    });
  }

  /** Changes the positions so that the next call doesn't fail in the same way. Returns false if no change helps. */
  #adapt(positions: readonly StreamPosition[], failure: RequestError): boolean {
    if (this.packer.adoptLimit(positions, failure.detail)) return true;
    const { stream, logStart = 0n } = failure.detail ?? {};
    const position = positions.find((each) => each.stream === stream);
    if (position === undefined) return false;
    if (isDeletion(failure)) this.#drop(position, "deleted");
    else if (failure.reason === "DENIED") this.#drop(position, "denied");
    else if (failure.reason === "BELOW_LOG_START" && this.#options.skipsDeleted) {
      Object.assign(position, { next: toPosition(logStart, "log_start"), start: undefined, previousDigest: noDigest });
      this.#options.events.onSkipped?.(position.stream, position.next);
    } else {
      if (failure.isPassing) position.problem = "unavailable";
      return false;
    }
    return true;
  }

  #drop(position: StreamPosition, why: "deleted" | "denied"): void {
    // A lagging node may list the stream again. Report it only once.
    if (position.problem !== "gone") this.#options.events.onGone?.(position.stream, why);
    Object.assign(position, { isListed: false, isChosen: false, problem: "gone" });
  }

  #begin(positions: readonly StreamPosition[]): void {
    const abort = new AbortController();
    const signal = AbortSignal.any([this.#options.signal, abort.signal]);
    const frames = this.#open(positions, signal, false, () => {
      tail.requestedAtMs = Date.now();
    });
    const tail: OpenTail = { positions, frames, abort, requestedAtMs: 0 };
    this.#tails.add(tail);
    this.#request(tail);
  }

  #request(tail: OpenTail): void {
    this.#ready.delete(tail);
    tail.requestedAtMs = Date.now();
    const next = tail.frames.next();
    const onSettled = () => {
      if (this.#tails.has(tail)) this.#ready.set(tail, next);
      this.#waker.wake();
    };
    next.then(onSettled, onSettled);
  }

  #end(tail: OpenTail, why?: unknown): void {
    this.#tails.delete(tail);
    this.#ready.delete(tail);
    tail.abort.abort(why);
    tail.frames.return?.().catch(() => {});
  }

  async *#open(
    positions: readonly StreamPosition[],
    signal: AbortSignal,
    isToEnd: boolean,
    onProgress: () => void,
  ): AsyncGenerator<TailResponse> {
    const streams = positions.map(({ stream, streamId, next, start, end, previousDigest }) => {
      const visitEnd = start === undefined ? Math.min(Math.max(end, next), next + visitMaxRecords) : end;
      const endOffset = isToEnd ? fromPosition(visitEnd) : undefined;
      const at = start ?? atOffset(next);
      return { stream, streamId, start: create(PositionSchema, { at }), endOffset, previousDigest };
    });
    for (const position of positions) if (!this.#opening.has(position)) this.#opening.set(position, streams);
    void pause(openMaxMs, undefined, true).then(() => {
      for (const position of positions) {
        if (this.#opening.get(position) !== streams) continue;
        this.#opening.delete(position);
        if (position.isListed) this.#options.onStaleness(position.stream, new StaleError("no node serves the stream"));
      }
    });
    const options = { signal, onHeader: (header: Headers) => progressListeners.set(header, onProgress) };
    let hasBegun = false;
    for await (const frame of this.#client.log.tail({ streams, form: Form.PAYLOAD, passive: true }, options)) {
      if (!hasBegun) for (const position of positions) this.#opening.delete(position);
      hasBegun = true;
      yield frame;
    }
  }

  #take(positions: readonly StreamPosition[], { stream, frame }: TailResponse): PartOfStream | undefined {
    const position = positions[stream];
    if (position === undefined) return undefined;
    if (frame.case === "end" && frame.value.reason === TailEndReason.RECONNECT) {
      throw new RequestError("lost", Code.Unavailable, "the node is stopping");
    }
    position.isUnchecked = false;
    if (frame.case === "end" && frame.value.reason === TailEndReason.DELETED) this.#drop(position, "deleted");
    else position.problem = undefined;
    if (frame.case === "heartbeat") this.#options.onStaleness(position.stream, stalenessOf(frame.value));
    const part = advance(position, frame);
    if (part === undefined) return undefined;
    if (part.closeReason) {
      position.hasEnded = true;
      return reportClose(position, part.closeReason);
    }
    position.activeAtMs = Date.now();
    position.isCloseReported = false;
    return { ...part, stream: position.stream };
  }
}

/** An authentication error counts: unless the credential is renewed, the next listing fails with the same error. */
function isTransient({ isPassing, isThrottled, code }: RequestError): boolean {
  return isPassing || isThrottled || code === Code.Unauthenticated;
}

/** An empty part that reports the stream's close. Undefined if it was reported before. */
export function reportClose(position: StreamPosition, closeReason: CloseReason): PartOfStream | undefined {
  const { stream, streamId, next, isCloseReported } = position;
  if (isCloseReported) return undefined;
  position.isCloseReported = true;
  return { stream, streamId, batches: [], startOffset: next, nextOffset: next, isClosed: true, closeReason };
}
