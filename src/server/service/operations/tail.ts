/**
 * Follows streams: sends batches as they are committed, heartbeats when there are none, and a last frame for each
 * stream.
 * - Streams take turns; in its turn, a stream sends at most `max_bytes` of batches. Nothing is read before the client
 *   has received the previous batches, so a slow client costs the memory of one read.
 * - A tail that has sent everything is idle. It then sends the small batches that its stream's feed offers at once,
 *   without a read, a promise or a timer. Anything else wakes it, and its streams take turns again.
 * - A tail that waits for memory still sends heartbeats.
 * - A stream that waits for the archive gives up its turn and its memory, and wakes the tail when its batches arrive.
 * - In a cluster, a tail begins without the streams that are unavailable, if another one is fresh.
 * - Waiting ends when the call ends or the node stops. If the node stops, each stream gets a last frame.
 * @module
 */

import { settlesWithin, sleep } from "../../../base/sleep.ts";
import type { CatalogueEvent } from "../../../catalogue/catalogue.ts";
import type { Timer } from "../../../host/clock.ts";
import type { CloseReason } from "../../../model/close-reason.ts";
import { atField, TailraceError } from "../../../model/errors.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";
import { historyChanged } from "../../../stream/stream-errors.ts";
import type { BatchSlice, ReadRequest, ReadResult } from "../../../stream/types.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { type Feed, type FeedReader, isWithin, type SharedRead } from "../feeds.ts";
import { isOpenEnd } from "../history.ts";
import { withStream } from "../stream-by-name.ts";
import { asUse } from "./as-use.ts";
import { countEncoded, encodingTurn, memoryPerByte } from "./encoding-memory.ts";
import { isTrimmed } from "./read.ts";
import { readBoundBytes } from "./read-memory.ts";
import type { TailedStream, TailQuery } from "./requests.ts";
import { framesOf, responseMaxBytes } from "./response-size.ts";
import { shownBatches } from "./shown-batches.ts";
import { streamStale } from "./staleness.ts";
import { TailMemory } from "./tail-memory.ts";
import { TailPosition } from "./tail-position.ts";

/** A tail, and where its frames go. */
export interface TailCommand extends TailQuery {
  /** Sends a frame. Under backpressure, returns a promise: no frame follows before it resolves. */
  readonly send: (frame: TailFrame) => Promise<void> | undefined;
  /**
   * Called with the batches of a read after all their frames were sent, so that their buffers can be recycled. Set it
   * only if payloads are sent without being re-encoded.
   */
  readonly onSent?: ((slices: readonly BatchSlice[]) => void) | undefined;
  /**
   * Ends a tail when all its streams turn stale, after their last records. That takes a reader that reconnects by itself
   * back to its load balancer. A tail that begins stale stays for `staleStayMs`, since there may be no better node.
   */
  readonly endsIfStale?: true;
}

/** A frame of a tail. `stream` is the stream's number in the request. */
export type TailFrame =
  | BatchesFrame
  | { readonly kind: "heartbeat"; readonly stream: number; readonly heartbeat: TailHeartbeat }
  /** The heartbeat of a stream that doesn't exist yet. */
  | { readonly kind: "absent"; readonly stream: number; readonly stale?: true | undefined }
  /** The heartbeat of a stream that the node can't read yet. It repeats the position in the request. */
  | {
      readonly kind: "unavailable";
      readonly stream: number;
      readonly streamId: number | undefined;
      readonly nextOffset: number;
    }
  | { readonly kind: "gap"; readonly stream: number; readonly startOffset: number; readonly nextOffset: number }
  | {
      readonly kind: "end";
      readonly stream: number;
      readonly reason: EndReason;
      /** Defined if the reason is `closed`. */
      readonly closeReason?: CloseReason | undefined;
      readonly nextOffset: number;
    }
  /** `retryUrl`: URL of another node; empty if none is known. */
  | { readonly kind: "end_all"; readonly retryAfterMs: number; readonly retryUrl: string };

/** Consecutive batches of one stream: at least one. */
export interface BatchesFrame {
  readonly kind: "batches";
  readonly stream: number;
  readonly slices: readonly BatchSlice[];
  /** The offset after these batches. */
  readonly nextOffset: number;
  /** No later record is committed on this node. */
  readonly caughtUp: boolean;
  /** Defined if the stream is closed, and `nextOffset` is its end. An `end` frame follows. */
  readonly closeReason: CloseReason | undefined;
  /** Set if other readers send the same slices, and can share their encoding. */
  readonly shared: SharedRead | undefined;
}

type EndReason = "reached_end" | "closed" | "deleted" | "reconnect";

/** The reader's position in a stream, and where the stream starts and ends. */
export interface TailHeartbeat {
  readonly streamId: number;
  readonly nextOffset: number;
  readonly highWatermark: number;
  readonly caughtUp: boolean;
  readonly logStart: number;
  /** The digest of `nextOffset` (see `history.ts`), if the request has a `previousDigest`. */
  readonly digest?: Uint8Array | undefined;
  /** The digest of the start is unknown. Only in the first heartbeat. */
  readonly unchecked?: true | undefined;
  /** See `ServedStream.isStale`. */
  readonly stale?: true | undefined;
  /** See `ServedStream.isLive`. */
  readonly live?: boolean;
}

/** How long a client should wait before it reconnects. */
const retryAfterMs = 1000;
const staleStayMs = 5_000;
/** How long a stopping node waits for a client that has stopped reading. The client can continue at another node. */
const lastFramesStallMaxMs = 2_000;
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
/** Maximum number of late reads whose batches a tail keeps until their turn. The others are repeated. */
const lateReadsMax = 4;
/** A tail opens its streams one by one, but waits only this long before it turns to the next. */
const openingTurnMs = 50;
/** After this time, the streams that are still opening count as unavailable. */
const openingMaxMs = 2_000;

/**
 * Sends frames until all streams have ended, the node stops, or the call ends.
 * The tail begins with one frame for each stream, in the order of the request.
 */
export function tail(api: ApiContext, query: TailCommand, call: Call): Promise<void> {
  return new Promise((resolve, reject) => new Tail(api, query, call, { resolve, reject }).start());
}

type Followed = FollowedStream | MissingStream | OpeningStream;

interface Outcome {
  resolve(): void;
  reject(error: unknown): void;
}

class Tail {
  readonly api: ApiContext;
  readonly query: TailCommand;
  readonly call: Call;
  readonly memory: TailMemory;
  /** No turn is running, and the client has taken all frames. */
  isIdle = false;
  /** Number of streams that keep the result of a late read. */
  lateReads = 0;
  /** From this time on, `endsIfStale` applies. A heartbeat that is not stale resets it to 0. */
  staysUntilMs: number;
  readonly #outcome: Outcome;
  #open: Followed[] = [];
  #stopDrain: (() => void) | undefined;
  #stopCounting: (() => void) | undefined;
  /** Whether anything has happened since the current round of turns began. */
  #isDue = false;
  /** Fires no later than the next heartbeat is due. Frames don't move it. */
  #timer: Timer | undefined;

  constructor(api: ApiContext, query: TailCommand, call: Call, outcome: Outcome) {
    this.api = api;
    this.query = query;
    this.call = call;
    this.#outcome = outcome;
    this.staysUntilMs = api.clock.monotonicMs() + staleStayMs;
    this.memory = new TailMemory(api.responseMemory, call, this.wake);
  }

  get hasSeveralStreams(): boolean {
    return this.#open.length > 1;
  }

  start(): void {
    this.api.metrics.tailOpened();
    void this.#run(this.#begin());
  }

  /** Gives each stream a turn, because something may have changed. */
  readonly wake = (): void => {
    if (this.isIdle) void this.#run(undefined);
    else this.#isDue = true;
  };

  /** Sends a frame in a turn. */
  send(frame: TailFrame): Promise<void> | undefined {
    this.#isDue = true;
    return this.query.send(frame);
  }

  /** Sends a frame of `bytes` while the tail is idle. Under backpressure, the tail is busy until the client reads. */
  sendAtOnce(frame: TailFrame, bytes: number): void {
    try {
      const sent = this.query.send(frame);
      if (sent === undefined) return;
      this.memory.hold(memoryPerByte * bytes);
      void this.#run(sent.then(() => this.memory.release()));
    } catch (error) {
      void this.#run(Promise.reject(error));
    }
  }

  async #begin(): Promise<void> {
    const { api, query, call } = this;
    call.onEnd(this.wake);
    call.isFinishing = true;
    this.#stopDrain = api.drain.onDrain(this.#leave);
    this.#stopCounting = api.clients.tailing(call, query.streams.length);
    const mayBeginEarly = query.streams.length > 1 && openStreams(api).isStale !== undefined;
    const opening: OpeningStream[] = [];
    for (const [number, request] of query.streams.entries()) {
      await call.turn();
      if (mayBeginEarly && mayOpenLate(request)) {
        const stream = new OpeningStream(this, number, request);
        opening.push(stream);
        this.#open.push(stream);
        if (await settlesWithin(api.clock, stream.attempt, openingTurnMs)) stream.check();
      } else this.#open.push(await openStream(this, number, request));
    }
    if (opening.length > 0) await this.#awaitOpening(opening);
    for (const stream of this.#open) {
      await call.turn();
      await this.send(stream.heartbeat());
    }
  }

  async #awaitOpening(opening: readonly OpeningStream[]): Promise<void> {
    const attempts = Promise.all(opening.map(({ attempt }) => attempt));
    const opened = () => this.#open.map((each) => (each instanceof OpeningStream && each.opened) || each);
    const hasFresh = () => opened().some(({ isStale }) => !isStale);
    await settlesWithin(this.api.clock, attempts, openingMaxMs);
    if (!hasFresh()) await attempts;
    for (const stream of opening) stream.check();
    // This node may be cut off. An error sends the reader to another one.
    const failed = opening.find((stream) => stream.opened === undefined);
    if (failed !== undefined && !hasFresh()) throw failed.error;
    this.#open = opened();
  }

  readonly #leave = (): void => {
    this.wake();
    this.call.channel.shortenStallLimit(lastFramesStallMaxMs);
  };

  /** Waits for `first`, then gives the streams turns until the tail is idle or has ended. Never rejects. */
  async #run(first: Promise<void> | undefined): Promise<void> {
    const { api, query, call } = this;
    this.isIdle = false;
    try {
      await first;
      call.isFinishing = false;
      do {
        this.#isDue = false;
        if (call.ended !== undefined) throw call.ended;
        if (api.drain.isDraining) await this.#sendLastFrames();
        for (const stream of this.#open) {
          const turn = call.turn();
          if (turn !== undefined) await turn;
          await stream.turn();
        }
        if (this.#open.some((stream) => stream.successor !== stream))
          this.#open = this.#open.flatMap((stream) => stream.successor ?? []);
      } while (this.#isDue && this.#open.length > 0);
      const isStuck = this.#open.length > 0 && this.#open.every((stream) => stream.isStuck);
      if (isStuck && query.endsIfStale && api.clock.monotonicMs() >= this.staysUntilMs)
        throw streamStale(query.streams[0]?.stream ?? "");
    } catch (error) {
      this.#close();
      return this.#outcome.reject(error);
    }
    if (this.#open.length > 0) return this.#rest();
    this.#close();
    this.#outcome.resolve();
  }

  async #sendLastFrames(): Promise<void> {
    for (const stream of this.#open) await this.send(stream.end("reconnect"));
    this.#open = [];
    await this.send({ kind: "end_all", retryAfterMs, retryUrl: this.api.elsewhere() });
  }

  #rest(): void {
    this.memory.release();
    this.isIdle = true;
    if (this.#timer === undefined) this.#awaitHeartbeat(this.#untilHeartbeatMs());
  }

  #awaitHeartbeat(delayMs: number): void {
    this.#timer = this.api.clock.after(Math.max(delayMs, 0), () => {
      this.#timer = undefined;
      const leftMs = this.#untilHeartbeatMs();
      if (leftMs > 0) this.#awaitHeartbeat(leftMs);
      else this.wake();
    });
  }

  #untilHeartbeatMs(): number {
    const lastFrameMs = Math.min(...this.#open.map((stream) => stream.lastFrameMs));
    return lastFrameMs + this.query.heartbeatMs - this.api.clock.monotonicMs();
  }

  #close(): void {
    this.#timer?.cancel();
    this.#stopDrain?.();
    this.#stopCounting?.();
    for (const stream of this.#open) stream.stop();
    this.api.metrics.tailClosed();
  }
}

/** One stream of a tail: moves the reader's position by reading and sending. */
class FollowedStream extends TailPosition implements FeedReader {
  readonly stream: ServedStream;
  /** When the last frame was sent: the next heartbeat is due an interval later. */
  lastFrameMs = 0;
  /** The last frame was a stale heartbeat, after all local records. */
  isStuck = false;
  /** The last heartbeat was stale. Records then don't postpone the next one, which tells the reader of the recovery. */
  #wasStale = false;
  readonly #tail: Tail;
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
  /** A read that has outlasted its turn, because it needs the archive. */
  #late: "waiting" | Promise<ReadResult> | undefined;
  readonly #feed: Feed;
  /** Stops renewing the stream. */
  #release: (() => void) | undefined;

  constructor(tail: Tail, number: number, request: TailedStream, stream: ServedStream, startOffset: number) {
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

  /** The object that serves this stream in the next turn. Undefined after the last frame. */
  get successor(): Followed | undefined {
    return this.#hasEnded ? undefined : this;
  }

  get isStale(): boolean {
    return this.stream.isStale?.() === true;
  }

  /** The stream's first frame. Later heartbeats don't say whether the start was checked. */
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

  /** Sends the frames that are due now: none if nothing has changed. */
  async turn(): Promise<void> {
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

  /** Ends the turn without batches. The stream reads nothing until `late` has settled. */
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

/** A requested stream that doesn't exist: either it was deleted, or the tail waits for its creation. */
class MissingStream {
  lastFrameMs = 0;
  isStuck = false;
  successor: Followed | undefined = this;
  readonly #stopWatching: () => void;
  readonly #tail: Tail;
  readonly #number: number;
  readonly #request: TailedStream;

  constructor(tail: Tail, number: number, request: TailedStream) {
    this.#tail = tail;
    this.#number = number;
    this.#request = request;
    const { api, wake } = tail;
    const isCreation = ({ kind }: CatalogueEvent) => kind === "created";
    this.#stopWatching = openStreams(api).onChange((events) => events.some(isCreation) && wake(), [request.stream]);
  }

  get isStale(): boolean {
    const state = this.#tail.api.state();
    return state.kind === "serving" && state.streams.isStale?.() === true;
  }

  heartbeat(): TailFrame {
    this.lastFrameMs = this.#tail.api.clock.monotonicMs();
    const stale = this.isStale || undefined;
    if (!stale) this.#tail.staysUntilMs = 0;
    this.isStuck = stale === true;
    return { kind: "absent", stream: this.#number, stale };
  }

  end(reason: "deleted" | "reconnect"): TailFrame {
    const { start } = this.#request;
    this.stop();
    this.successor = undefined;
    return { kind: "end", stream: this.#number, reason, nextOffset: start.at === "offset" ? start.offset : 0 };
  }

  async turn(): Promise<void> {
    const tail = this.#tail;
    const { api, query } = tail;
    if (this.#request.ifMissing === "end") {
      await tail.send(this.end("deleted"));
    } else if (this.#exists()) {
      // Start at offset 0, because all records of the new stream were appended after the tail began.
      const request = { ...this.#request, start: { at: "offset", offset: 0 } } as const;
      this.successor = (await find(tail, this.#number, request)) ?? this;
      if (this.successor !== this) this.#stopWatching();
      await tail.send(this.successor.heartbeat());
    } else if (api.clock.monotonicMs() - this.lastFrameMs >= query.heartbeatMs) {
      await tail.send(this.heartbeat());
    }
  }

  stop(): void {
    this.#stopWatching();
    if (this.successor !== this) this.successor?.stop();
  }

  #exists(): boolean {
    const state = this.#tail.api.state();
    const { stream: prefix } = this.#request;
    return state.kind === "serving" && state.streams.list({ prefix, limit: 1 }).streams[0]?.name === prefix;
  }
}

/** A stream that opens in the background, and tries again for as long as it is unavailable. */
class OpeningStream {
  lastFrameMs = 0;
  readonly isStale = true;
  readonly isStuck = true;
  successor: Followed | undefined = this;
  /** The first attempt. Never rejects. */
  readonly attempt: Promise<void>;
  opened: FollowedStream | MissingStream | undefined;
  /** Why the latest attempt has failed. */
  error: unknown;
  readonly #tail: Tail;
  readonly #number: number;
  readonly #request: TailedStream;
  readonly #nextOffset: number;
  #retry: Timer | undefined;
  #isStopped = false;

  constructor(tail: Tail, number: number, request: TailedStream) {
    this.#tail = tail;
    this.#number = number;
    this.#request = request;
    this.#nextOffset = request.start.at === "offset" ? request.start.offset : 0;
    this.attempt = this.#open();
  }

  async #open(): Promise<void> {
    const tail = this.#tail;
    try {
      this.opened = await openStream(tail, this.#number, this.#request);
    } catch (error) {
      this.error = error;
      if (isNotReady(error)) this.#retry = tail.api.clock.after(retryAfterMs, () => void this.#open());
    }
    if (this.#isStopped) this.stop();
    else tail.wake();
  }

  /** Throws an error that no retry can fix. */
  check(): void {
    if (this.error !== undefined && !isNotReady(this.error)) throw this.error;
  }

  heartbeat(): TailFrame {
    this.lastFrameMs = this.#tail.api.clock.monotonicMs();
    return {
      kind: "unavailable",
      stream: this.#number,
      streamId: this.#request.streamId,
      nextOffset: this.#nextOffset,
    };
  }

  end(reason: "reconnect"): TailFrame {
    this.stop();
    this.successor = undefined;
    return { kind: "end", stream: this.#number, reason, nextOffset: this.#nextOffset };
  }

  async turn(): Promise<void> {
    const { api, query } = this.#tail;
    this.check();
    this.successor = this.opened ?? this;
    if (this.opened !== undefined || api.clock.monotonicMs() - this.lastFrameMs >= query.heartbeatMs)
      await this.#tail.send(this.successor.heartbeat());
  }

  stop(): void {
    this.#isStopped = true;
    this.#retry?.cancel();
    this.opened?.stop();
  }
}

/**
 * Whether the request alone says where the reader would resume. Only readers that can wait for a missing stream accept a
 * heartbeat without an id. A reader that has given an end expects the tail to finish.
 */
function mayOpenLate({ start, streamId, endOffset, ifMissing }: TailedStream): boolean {
  if (endOffset !== undefined) return false;
  if (ifMissing === undefined) return start.at === "offset" && streamId !== undefined;
  return start.at === "offset" || start.at === "earliest";
}

async function openStream(tail: Tail, number: number, request: TailedStream): Promise<FollowedStream | MissingStream> {
  return (await find(tail, number, request)) ?? new MissingStream(tail, number, request);
}

/**
 * Finds the stream and its start offset. Errors name the stream by its number in the request.
 * @returns Undefined if the stream is missing, and the request allows that.
 */
async function find(tail: Tail, number: number, request: TailedStream): Promise<FollowedStream | undefined> {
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
        // The tail's other streams must not wait for the archive, nor must a new reader of local records.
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

function isNotReady(error: unknown): boolean {
  return error instanceof TailraceError && error.reason === "not_ready";
}
