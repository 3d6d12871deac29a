/**
 * A tail's stream that exists and is open: reads its batches, and sends them.
 * @module
 */

import { settlesWithin, sleep } from "../../../base/sleep.ts";
import type { CloseReason } from "../../../model/close-reason.ts";
import { atField, TailraceError } from "../../../model/errors.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import { historyChanged } from "../../../stream/stream-errors.ts";
import type { BatchSlice, ReadRequest, ReadResult } from "../../../stream/types.ts";
import type { Call } from "../call/call.ts";
import { type Feed, type FeedReader, isWithin, type SharedRead } from "../feeds.ts";
import { isOpenEnd } from "../history.ts";
import { withStream } from "../stream-by-name.ts";
import { asUse } from "./as-use.ts";
import { countEncoded, encodingTurn, memoryPerByte } from "./encoding-memory.ts";
import { isTrimmed } from "./read.ts";
import { readBoundBytes } from "./read-memory.ts";
import type { TailedStream } from "./requests.ts";
import { framesOf, responseMaxBytes } from "./response-size.ts";
import { shownBatches } from "./shown-batches.ts";
import type { BatchesFrame, EndReason, TailFrame } from "./tail-frames.ts";
import { TailPosition } from "./tail-position.ts";
import { isNotReady, retryAfterMs, type TailContext, type TailStream } from "./tail-stream.ts";

/**
 * Limit on the bytes that a tail reads at once if the batches are small. The limit is low because a slow client may
 * keep those bytes in memory for a long time.
 */
const readMaxBytes = 256 << 10;
/** Large batches that are sent without a copy are in memory only once, so the same memory allows a larger read. */
const bulkReadMaxBytes = memoryPerByte * readMaxBytes;
const bulkBatchMinBytes = 16 << 10;
/** A read larger than this is followed by a heartbeat, which tells the client how far behind it is. */
const heartbeatAfterBytes = 16 << 10;
/** Shared batches that cost no more than this to decode are sent without a reservation: a socket buffers as much. */
const atOnceMaxCost = 16 << 10;
/** Maximum number of late reads whose batches a tail keeps until the next visit. Further reads are repeated. */
const lateReadsMax = 4;

/**
 * Finds the stream and its start offset. Errors name the stream by its number in the request.
 * @returns Undefined if the stream is missing, and the request allows that.
 */
export async function findStream(
  tail: TailContext,
  number: number,
  request: TailedStream,
): Promise<TailStream | undefined> {
  const { api, call } = tail;
  const { start, skipsGaps = false, ifMissing = "fail" } = request;
  let field = "stream";
  try {
    return await withStream(api, { name: request.stream, streamId: request.streamId }, call, async (stream) => {
      field = "start";
      const resolving = call.race(stream.resolve(start));
      const startOffset = await (tail.query.isPassive ? resolving : asUse(stream, resolving)).catch(
        (error: unknown) => {
          // The first read reports the gap.
          if (skipsGaps && start.at === "offset" && isTrimmed(error)) return start.offset;
          throw error;
        },
      );
      const followed = new FollowedStream(tail, number, request, stream, startOffset);
      try {
        // The tail's other streams must not wait for the archive. Neither must a new reader of local records.
        const isNewAndLocal = !request.previousDigest?.length && stream.readPatienceMs(startOffset) === undefined;
        const mayDefer = (tail.query.streams.length > 1 || isNewAndLocal) && !isOpenEnd(stream, startOffset);
        await followed.checkHistory(mayDefer ? stream.readPatienceMs(startOffset, { isChecked: true }) : undefined);
        return followed;
      } catch (error) {
        followed.stop();
        throw error;
      }
    });
  } catch (error) {
    if (ifMissing !== "fail" && error instanceof TailraceError && error.code === "not_found") return undefined;
    throw atField(error, `streams[${number}].${field}`);
  }
}

class FollowedStream extends TailPosition implements TailStream, FeedReader {
  readonly stream: ServedStream;
  lastFrameMs = 0;
  isStuck = false;
  /** The last heartbeat was stale. Records then don't postpone the next one, which tells the reader of the recovery. */
  #wasStale = false;
  readonly #tail: TailContext;
  readonly #number: number;
  readonly #request: TailedStream;
  /** Whether the last read had large batches, which are sent without a copy. */
  #isBulk = false;
  #hasEnded = false;
  /** Whether a heartbeat has reported that the client has all records. */
  #wasCaughtUp = false;
  /** Whether the last read found nothing, not even control batches. */
  #isDrained = false;
  /** Shared batches to send next. No reservation covers them yet, so they are dropped at the next heartbeat. */
  #offer: SharedRead | undefined;
  /** A read that has outlasted its visit, because it needs the archive. */
  #late: "waiting" | Promise<ReadResult> | undefined;
  readonly #feed: Feed;
  /** Stops renewing the stream. */
  #release: (() => void) | undefined;

  constructor(tail: TailContext, number: number, request: TailedStream, stream: ServedStream, startOffset: number) {
    super(startOffset, request.previousDigest, stream.branches);
    this.#tail = tail;
    this.#number = number;
    this.#request = request;
    this.stream = stream;
    this.#feed = tail.api.feeds.join(this);
    if (tail.query.isPassive) return;
    stream.use();
    this.#release = stream.hold();
  }

  get call(): Call {
    return this.#tail.call;
  }

  /** Feeds don't read control batches, so they have nothing for the form `stored`. */
  get waitsAt(): number | undefined {
    const { isIdle, memory, query } = this.#tail;
    const isWaiting = isIdle && this.#wasCaughtUp && !memory.isAwaited && this.#late === undefined;
    return isWaiting && query.form !== "stored" ? this.nextOffset : undefined;
  }

  changed(offer: SharedRead | undefined, hasTurn: boolean): void {
    const tail = this.#tail;
    const { stream } = this;
    const isUsable = offer !== undefined && this.#canUse(offer);
    const isAtOnce = isUsable && hasTurn && offer.cost <= atOnceMaxCost;
    if (!isAtOnce || this.needsCheck(offer.slices, stream.branches) || stream.deleted) {
      if (isUsable) this.#offer = offer;
      tail.wake();
      return;
    }
    stream.use();
    tail.api.metrics.read(tail.call, offer.nextOffset - offer.startOffset, offer.bytes);
    if (!this.#wasStale) this.lastFrameMs = offer.atMs;
    this.digest &&= offer.digest;
    tail.sendAtOnce(this.#batchesFrame(offer.slices, offer), offer.bytes);
    if (stream.closed || this.nextOffset === this.#request.endOffset) tail.wake();
  }

  /**
   * Checks that the position belongs to the stream's history.
   * @param maxMs After this time, the check is left to the next read.
   * @throws {TailraceError} `history_changed`
   */
  async checkHistory(maxMs?: number): Promise<void> {
    const { api, call } = this.#tail;
    this.#checkBranches();
    const expected = this.digest;
    if (!expected) return;
    const wasEnd = isOpenEnd(this.stream, this.nextOffset);
    const checking = call.race(api.history.check(this.stream, this.nextOffset, expected));
    const isLate =
      maxMs !== undefined &&
      (!(await settlesWithin(api.clock, checking, maxMs)) || (await checking.then(() => false, isNotReady)));
    this.checked(isLate ? { digest: expected, unchecked: true } : await checking, isLate || wasEnd);
  }

  /** @throws {TailraceError} `history_changed` */
  #checkBranches(): void {
    const lost = this.compareBranches(this.stream.branches);
    if (lost) throw historyChanged(this.stream, this.nextOffset, `it was recovered at offset ${lost.offset}`);
  }

  get successor(): TailStream | undefined {
    return this.#hasEnded ? undefined : this;
  }

  get isStale(): boolean {
    return this.stream.isStale?.() === true;
  }

  /** Only this first heartbeat says whether the start was checked. */
  heartbeat(): TailFrame {
    return this.#heartbeat(this.lastCheck === "deferred" || this.lastCheck === "unknown" || undefined);
  }

  #heartbeat(unchecked?: true): TailFrame {
    const { id, highWatermark, logStart } = this.stream;
    const caughtUp = this.nextOffset >= highWatermark;
    this.#offer = undefined;
    this.#wasCaughtUp ||= caughtUp;
    const stale = this.isStale || undefined;
    if (!stale) this.#tail.staysUntilMs = 0;
    this.#wasStale = stale === true;
    this.isStuck = this.#wasStale && caughtUp;
    const heartbeat = {
      streamId: id,
      nextOffset: this.nextOffset,
      highWatermark,
      caughtUp,
      logStart,
      digest: this.digest,
      unchecked,
      stale,
      ...(this.stream.isLive && { live: true }),
    };
    return this.#frame({ kind: "heartbeat", stream: this.#number, heartbeat });
  }

  end(reason: EndReason, closeReason?: CloseReason): TailFrame {
    this.#hasEnded = true;
    this.stop();
    return this.#frame({ kind: "end", stream: this.#number, reason, closeReason, nextOffset: this.nextOffset });
  }

  async visit(): Promise<void> {
    const tail = this.#tail;
    const { stream } = this;
    if (stream.deleted) return await tail.send(this.end("deleted"));
    // Fails if a recovery has removed records that were sent. The reader would skip those that take their offsets.
    if (this.nextOffset > stream.highWatermark)
      await tail.call.race(stream.resolve({ at: "offset", offset: this.nextOffset }));
    this.#checkBranches();
    // The close must be known before the read, or the read could miss the control batch that closes the stream.
    const { closeReason } = stream;
    this.#isDrained = tail.query.form !== "stored" && this.lastCheck !== "deferred";
    const sentBytes = this.#mayRead() ? await this.#sendBatches() : 0;
    const last = this.#hasEnded ? undefined : this.#frameAfter(sentBytes, closeReason);
    if (last !== undefined) await tail.send(last);
  }

  #frameAfter(sentBytes: number, closeReason: CloseReason | undefined): TailFrame | undefined {
    const { api, query } = this.#tail;
    const { endOffset } = this.#request;
    const caughtUp = this.nextOffset >= this.stream.highWatermark;
    if (endOffset !== undefined && this.nextOffset >= endOffset) return this.end("reached_end");
    if (closeReason && this.#isDrained && caughtUp) return this.end("closed", closeReason);
    if (sentBytes > heartbeatAfterBytes || (caughtUp && !this.#wasCaughtUp)) return this.#heartbeat();
    return api.clock.monotonicMs() - this.lastFrameMs >= query.heartbeatMs ? this.#heartbeat() : undefined;
  }

  /** Whether there may be batches to send, and there is memory for them. */
  #mayRead(): boolean {
    const { api, query, memory } = this.#tail;
    const { endOffset } = this.#request;
    if (endOffset !== undefined && this.nextOffset >= endOffset) return false;
    const controlBatches = query.form === "stored";
    const readsAtEnd = controlBatches || (this.lastCheck === "deferred" && this.stream.closed);
    if (!readsAtEnd && this.nextOffset >= this.stream.highWatermark) return false;
    if (this.#late === "waiting") return false;
    const offeredBytes = this.#offer && memoryPerByte * this.#offer.bytes;
    const hasMemory = memory.take(
      this,
      offeredBytes ?? readBoundBytes(api, this.stream, this.nextOffset, bulkReadMaxBytes, { controlBatches }),
    );
    if (!hasMemory) void this.#takeLate();
    return hasMemory;
  }

  /** Returns the number of bytes that were sent. */
  async #sendBatches(): Promise<number> {
    const offer = this.#offer;
    this.#offer = undefined;
    const tail = this.#tail;
    const { api, call, query, memory } = tail;
    const { onSent } = query;
    const slices =
      offer && !this.needsCheck(offer.slices, this.stream.branches) ? offer.slices : await this.#read(offer);
    if ("kind" in slices) {
      await tail.send(slices);
      return 0;
    }
    if (slices.length === 0) return 0;
    if (slices.some(({ take }) => take > 0)) this.stream.use();
    const bytes = payloadBytes(slices);
    this.#isBulk = onSent !== undefined && bytes >= slices.length * bulkBatchMinBytes;
    if (!memory.keep(this, this.#isBulk ? bytes : memoryPerByte * bytes)) {
      api.allocated?.(bytes);
      return 0;
    }
    if (onSent === undefined && offer === undefined) countEncoded(api, bytes);
    for (const { batch, take } of slices) api.metrics.read(call, take, batch.payload.length);
    for (const part of offer ? [slices] : framesOf(slices, query.form, responseMaxBytes(query.maxBytes))) {
      const turn = encodingTurn(call, payloadBytes(part));
      if (turn !== undefined) await turn;
      if (call.ended !== undefined) throw call.ended;
      const sent = tail.send(this.#frame(this.#batchesFrame(shownBatches(tail, this.stream, part), offer)));
      if (sent !== undefined) await sent;
    }
    if (call.ended !== undefined) throw call.ended;
    const last = this.digest && slices.findLast(({ take }) => take > 0);
    if (last) this.digest = new Uint8Array(last.batch.digest);
    onSent?.(slices);
    memory.release();
    return bytes;
  }

  /** Whether a read of this reader would return the same batches. */
  #canUse(offer: SharedRead): boolean {
    const bounds = { endOffset: this.#request.endOffset, maxBytes: this.#tail.query.maxBytes };
    return this.waitsAt === offer.startOffset && isWithin(offer, bounds);
  }

  /** Moves the position past these batches, and returns their frame. */
  #batchesFrame(slices: readonly BatchSlice[], shared: SharedRead | undefined): BatchesFrame {
    this.advance(slices);
    this.isStuck = false;
    const { nextOffset } = this;
    const caughtUp = nextOffset >= this.stream.highWatermark;
    const closeReason = caughtUp ? this.stream.closeReason : undefined;
    return { kind: "batches", stream: this.#number, slices, nextOffset, caughtUp, closeReason, shared };
  }

  /** The next batches, or a frame if the stream has ended or has a gap. */
  async #read(offer: SharedRead | undefined): Promise<readonly BatchSlice[] | TailFrame> {
    const { api, call, query, hasSeveralStreams } = this.#tail;
    const { maxBytes, form } = query;
    const { endOffset } = this.#request;
    const isStored = form === "stored";
    const startOffset = this.nextOffset;
    const request = {
      startOffset,
      endOffset,
      startIndex: this.nextIndex,
      maxBytes: Math.min(maxBytes, this.#isBulk ? bulkReadMaxBytes : readMaxBytes),
      controlBatches: isStored,
    };
    const isChecked = !!this.digest?.length && !isOpenEnd(this.stream, startOffset);
    const patienceMs = this.stream.readPatienceMs(startOffset, { ...request, isChecked });
    try {
      const read = this.#takeLate() ?? this.#readChecked(request, offer);
      const isInTime =
        patienceMs === undefined || (await api.responseMemory.pin(call, settlesWithin(api.clock, read, patienceMs)));
      if (!isInTime) return this.#passOver(read);
      const { batches } = await call.race(api.responseMemory.pin(call, read));
      this.#isDrained ||= batches.length === 0;
      return batches;
    } catch (error) {
      if (this.stream.deleted) return this.end("deleted");
      // The tail's other streams must not end because the archive is down.
      if (patienceMs !== undefined && hasSeveralStreams && isNotReady(error))
        return this.#passOver(sleep(api.clock, retryAfterMs));
      const logStart = isTrimmed(error) ? Math.max(this.stream.logStart, error.facts.logStart ?? 0) : 0;
      const skipsGaps = this.#request.skipsGaps === true || this.#request.start.at === "earliest";
      if (logStart <= startOffset || !skipsGaps) throw error;
      this.skipTo(logStart);
      return this.#frame({ kind: "gap", stream: this.#number, startOffset, nextOffset: logStart });
    }
  }

  /** The check is part of the read, because it may need the archive too. */
  async #readChecked(request: ReadRequest, offer: SharedRead | undefined): Promise<ReadResult> {
    if (this.lastCheck === "deferred") await this.checkHistory();
    const result = offer ? { batches: offer.slices, nextOffset: offer.nextOffset } : await this.stream.read(request);
    if (this.needsCheck(result.batches, this.stream.branches)) await this.checkHistory();
    return result;
  }

  /** Ends the visit without batches. The stream reads nothing until `late` has settled. */
  #passOver(late: Promise<ReadResult> | Promise<void>): [] {
    const tail = this.#tail;
    this.#late = "waiting";
    tail.memory.release();
    const arrived = (isKept: boolean) => {
      this.#late = isKept && !this.#hasEnded ? (late as Promise<ReadResult>) : undefined;
      if (this.#late !== undefined) tail.lateReads += 1;
      if (tail.call.ended === undefined && !this.#hasEnded) tail.wake();
    };
    late.then(
      (result) => arrived(result !== undefined && tail.lateReads < lateReadsMax),
      () => arrived(true),
    );
    return [];
  }

  #takeLate(): Promise<ReadResult> | undefined {
    const late = this.#late;
    if (late === undefined || late === "waiting") return undefined;
    this.#late = undefined;
    this.#tail.lateReads -= 1;
    return late;
  }

  #frame(frame: TailFrame): TailFrame {
    if (!this.#wasStale || frame.kind === "heartbeat") this.lastFrameMs = this.#tail.api.clock.monotonicMs();
    return frame;
  }

  stop(): void {
    void this.#takeLate();
    this.#feed.leave(this);
    this.#tail.memory.forget(this);
    this.#release?.();
    this.#release = undefined;
  }
}

function payloadBytes(slices: readonly BatchSlice[]): number {
  return slices.reduce((sum, { batch }) => sum + batch.payload.length, 0);
}
