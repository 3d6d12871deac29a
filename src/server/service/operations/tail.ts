/**
 * Follows streams: yields batches as they are committed, heartbeats when there are none, and a last frame for each
 * stream.
 * - Streams take turns; in its turn, a stream sends at most `max_bytes` of batches. Nothing is read before the client
 *   has received the previous batches, so a slow client costs the memory of one read.
 * - All tails share the memory for these reads. A tail that waits for memory still sends heartbeats.
 * - Waiting ends when the call ends or the node stops. If the node stops, each stream gets a last frame.
 * @module
 */

import { sleepAtMost } from "../../../base/sleep.ts";
import { Waker } from "../../../base/waker.ts";
import { atField, TailraceError } from "../../../model/errors.ts";
import type { CatalogueEvent } from "../../../stream/catalogue.ts";
import type { BatchSlice } from "../../../stream/types.ts";
import type { ServedStream } from "../../forward/served-stream.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { noDigest } from "../history.ts";
import type { ResponseMemory } from "../response-memory.ts";
import { withStream } from "../stream-by-name.ts";
import { countEncoded, memoryPerByte } from "./encoding-memory.ts";
import type { TailedStream, TailQuery } from "./requests.ts";
import { partsOf, responseMaxBytes } from "./response-size.ts";

/** A frame of a tail. `stream` is the stream's number in the request. */
export type TailFrame =
  | { readonly kind: "batch"; readonly stream: number; readonly slice: BatchSlice }
  | { readonly kind: "heartbeat"; readonly stream: number; readonly heartbeat: TailHeartbeat }
  /** The heartbeat of a stream that doesn't exist yet. */
  | { readonly kind: "absent"; readonly stream: number }
  | { readonly kind: "gap"; readonly stream: number; readonly startOffset: number; readonly nextOffset: number }
  | {
      readonly kind: "end";
      readonly stream: number;
      readonly reason: EndReason;
      readonly nextOffset: number;
    }
  /** `retryUrl`: URL of another node; empty if none is known. */
  | { readonly kind: "end_all"; readonly retryAfterMs: number; readonly retryUrl: string };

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
}

/** How long a client should wait before it reconnects. */
const retryAfterMs = 1000;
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
/**
 * A read larger than this is followed by a heartbeat, to free memory. Each generator between here and the socket keeps
 * a reference to the last frame that it yielded, and the small heartbeat replaces that large frame.
 */
const keptMaxBytes = 16 << 10;

/** State that the streams of one tail share. */
interface TailContext {
  readonly api: ApiContext;
  readonly query: TailQuery;
  readonly call: Call;
  readonly memory: ReadMemory;
  readonly waker: Waker;
  /** Called when the tail ends. */
  readonly stops: (() => void)[];
}

/**
 * Yields frames until all streams have ended, the node stops, or the call ends.
 * The tail begins with one frame for each stream, in the order of the request.
 */
export async function* tail(api: ApiContext, query: TailQuery, call: Call): AsyncGenerator<TailFrame> {
  const waker = new Waker();
  const memory = new ReadMemory(api.tailMemory, call, waker);
  const leave = () => {
    waker.wake();
    call.channel.shortenStallLimit(lastFramesStallMaxMs);
  };
  const stops = [call.onEnd(waker.wake), api.drain.onDrain(leave)];
  api.metrics.tailOpened();
  try {
    stops.push(api.clients.tailing(call));
    const context = { api, query, call, memory, waker, stops };
    const followed: Followed[] = [];
    for (const [number, stream] of query.streams.entries()) followed.push(await begin(context, number, stream));
    yield* follow(context, followed);
  } finally {
    for (const stop of stops) stop();
    api.metrics.tailClosed();
  }
}

type Followed = FollowedStream | MissingStream;

async function* follow(context: TailContext, followed: readonly Followed[]): AsyncGenerator<TailFrame> {
  const { api, query, call, memory, waker } = context;
  for (const stream of followed) yield stream.heartbeat();
  let open = followed;
  while (open.length > 0) {
    if (call.ended !== undefined) throw call.ended;
    if (api.drain.isDraining) {
      for (const stream of open) yield stream.end("reconnect");
      yield { kind: "end_all", retryAfterMs, retryUrl: api.elsewhere() };
      return;
    }
    let isIdle = true;
    for (const stream of open) {
      for await (const frame of stream.turn()) {
        isIdle = false;
        yield frame;
      }
    }
    open = open.flatMap((stream) => stream.successor ?? []);
    if (!isIdle) continue;
    memory.release();
    // Sleep until something may have changed, or the next heartbeat is due.
    const lastFrameMs = Math.min(...open.map((stream) => stream.lastFrameMs));
    await sleepAtMost(api.clock, waker, lastFrameMs + query.heartbeatMs - api.clock.monotonicMs());
  }
}

/** Memory for the batches that a tail is sending. */
class ReadMemory {
  readonly #memory: ResponseMemory;
  readonly #call: Call;
  readonly #waker: Waker;
  #state: "none" | "waiting" | "held" = "none";

  constructor(memory: ResponseMemory, call: Call, waker: Waker) {
    this.#memory = memory;
    this.#call = call;
    this.#waker = waker;
    const { channel } = call;
    // A client that has stopped reading may stay connected, unless another response is waiting for this tail's memory.
    channel.mayPause = () => !memory.isWanted(channel);
  }

  /** Returns whether there is memory for `bytes` of batches. If not, wakes the tail once the memory is available. */
  take(bytes: number): boolean {
    const { channel } = this.#call;
    if (this.#state === "none") {
      const reserved = this.#memory.take(channel, memoryPerByte * bytes, this.#call);
      this.#state = reserved === undefined ? "held" : "waiting";
      const begin = () => {
        this.#state = "held";
        this.#waker.wake();
      };
      // The reservation fails only if the call ends, which wakes the tail, too.
      reserved?.then(begin, () => {});
    }
    return this.#state === "held";
  }

  /** Adjusts the reservation to the memory that the read actually uses. */
  correct(memoryBytes: number): void {
    this.#memory.correct(this.#call.channel, memoryBytes);
  }

  release(): void {
    if (this.#state !== "held") return;
    this.#state = "none";
    this.correct(0);
  }
}

/** One stream of a tail, with the reader's position. */
class FollowedStream {
  /** When the last frame was sent: the next heartbeat is due an interval later. */
  lastFrameMs = 0;
  readonly #context: TailContext;
  readonly #stream: ServedStream;
  readonly #number: number;
  readonly #request: TailedStream;
  /** Whether the last read had large batches, which are sent without a copy. */
  #isBulk = false;
  #hasEnded = false;
  #nextOffset: number;
  /** Control batches have no offset, so the tail also tracks the index of the next batch to send. */
  #nextIndex: number | undefined;
  /** The digest of `#nextOffset`. Undefined if the client didn't ask for digests. */
  #digest: Uint8Array | undefined;
  /** The term of the last batch that was sent. */
  #term: number | undefined;
  /** Whether a heartbeat has reported that the client has all records. */
  #wasCaughtUp = false;
  /** Whether the last read found nothing, not even control batches. */
  #isDrained = false;
  /** Stops renewing the stream. */
  #release = () => {};

  constructor(context: TailContext, number: number, request: TailedStream, stream: ServedStream, startOffset: number) {
    this.#context = context;
    this.#number = number;
    this.#request = request;
    this.#stream = stream;
    this.#nextOffset = startOffset;
    context.stops.push(stream.watch(context.waker.wake), () => this.#release());
    if (context.query.isPassive) return;
    stream.use();
    const release = stream.hold();
    this.#release = () => {
      this.#release = () => {};
      release();
    };
  }

  /** Checks that the position belongs to the stream's history. @throws {TailraceError} `history_changed` */
  async checkHistory(): Promise<void> {
    const { api, call } = this.#context;
    const expected = this.#digest ?? this.#request.previousDigest;
    if (expected) this.#digest = await call.race(api.history.check(this.#stream, this.#nextOffset, expected));
  }

  /** The object that serves this stream in the next turn. Undefined after the last frame. */
  get successor(): Followed | undefined {
    return this.#hasEnded ? undefined : this;
  }

  heartbeat(): TailFrame {
    const { id, highWatermark, logStart } = this.#stream;
    const caughtUp = this.#nextOffset >= highWatermark;
    this.#wasCaughtUp ||= caughtUp;
    const heartbeat = {
      streamId: id,
      nextOffset: this.#nextOffset,
      highWatermark,
      caughtUp,
      logStart,
      digest: this.#digest,
    };
    return this.#frame({ kind: "heartbeat", stream: this.#number, heartbeat });
  }

  end(reason: EndReason): TailFrame {
    this.#hasEnded = true;
    this.#release();
    return this.#frame({ kind: "end", stream: this.#number, reason, nextOffset: this.#nextOffset });
  }

  /** The frames that are due now: none if nothing has changed. */
  async *turn(): AsyncGenerator<TailFrame> {
    const { api, query } = this.#context;
    const stream = this.#stream;
    if (stream.deleted) {
      yield this.end("deleted");
      return;
    }
    // The close must be known before the read, or the read could miss the control batch that closes the stream.
    const { closed } = stream;
    this.#isDrained = query.form !== "stored";
    const sentBytes = yield* this.#batches();
    if (this.#hasEnded) return;
    const { endOffset } = this.#request;
    if (endOffset !== undefined && this.#nextOffset >= endOffset) yield this.end("reached_end");
    else if (closed && this.#isDrained && this.#nextOffset >= stream.highWatermark) yield this.end("closed");
    else if (sentBytes > keptMaxBytes) yield this.heartbeat();
    else if (!this.#wasCaughtUp && this.#nextOffset >= stream.highWatermark) yield this.heartbeat();
    else if (api.clock.monotonicMs() - this.lastFrameMs >= query.heartbeatMs) yield this.heartbeat();
  }

  /** Returns the number of bytes that were sent. */
  async *#batches(): AsyncGenerator<TailFrame, number> {
    const { api, call, query, memory } = this.#context;
    const { onSent } = query;
    const slices = await this.#read();
    if (!Array.isArray(slices)) {
      yield slices;
      return 0;
    }
    const first = slices[0]?.batch;
    if (first === undefined) return 0;
    if (slices.some(({ take }) => take > 0)) this.#stream.use();
    // A recovery may have happened while the tail was open. It always adds control batches in a new term.
    if (this.#digest?.length && (first.term !== this.#term || first.index !== this.#nextIndex))
      await this.checkHistory();
    const bytes = slices.reduce((sum, { batch }) => sum + batch.payload.length, 0);
    this.#isBulk = onSent !== undefined && bytes >= slices.length * bulkBatchMinBytes;
    memory.correct(this.#isBulk ? bytes : memoryPerByte * bytes);
    if (onSent === undefined) countEncoded(api, bytes);
    for (const slice of slices) {
      api.metrics.read(call, slice.take, slice.batch.payload.length);
      for (const part of partsOf(slice, query.form, responseMaxBytes(query.maxBytes))) {
        const { batch, skip, take } = part;
        await api.turns.take(batch.payload.length);
        if (take > 0) this.#nextOffset = batch.baseOffset + skip + take;
        yield this.#frame({ kind: "batch", stream: this.#number, slice: part });
        if (call.ended !== undefined) throw call.ended;
      }
      this.#nextIndex = slice.batch.index + 1;
      this.#term = slice.batch.term;
    }
    const last = this.#digest && slices.findLast(({ take }) => take > 0);
    if (last) this.#digest = new Uint8Array(last.batch.digest);
    onSent?.(slices);
    memory.release();
    return bytes;
  }

  /** The next batches, or a frame if the stream has ended or has a gap. */
  async #read(): Promise<BatchSlice[] | TailFrame> {
    const { call, query, memory } = this.#context;
    const { maxBytes, form } = query;
    const { endOffset } = this.#request;
    const isStored = form === "stored";
    const startOffset = this.#nextOffset;
    if (endOffset !== undefined && startOffset >= endOffset) return [];
    if (!isStored && startOffset >= this.#stream.highWatermark) return [];
    // Reserve `maxBytes`, not `readMaxBytes`, because a single batch may be larger than `readMaxBytes`.
    if (!memory.take(maxBytes)) return [];
    try {
      const read = this.#stream.read({
        startOffset,
        endOffset,
        startIndex: this.#nextIndex,
        maxBytes: Math.min(maxBytes, this.#isBulk ? bulkReadMaxBytes : readMaxBytes),
        controlBatches: isStored,
      });
      const { batches } = await call.race(read);
      this.#isDrained ||= batches.length === 0;
      return [...batches];
    } catch (error) {
      if (this.#stream.deleted) return this.end("deleted");
      const logStart = isTrimmed(error) ? Math.max(this.#stream.logStart, error.facts.logStart ?? 0) : 0;
      const skipsGaps = this.#request.skipsGaps === true || this.#request.start.at === "earliest";
      if (logStart <= startOffset || !skipsGaps) throw error;
      this.#nextOffset = logStart;
      this.#nextIndex = undefined;
      this.#digest &&= noDigest;
      return this.#frame({ kind: "gap", stream: this.#number, startOffset, nextOffset: logStart });
    }
  }

  #frame(frame: TailFrame): TailFrame {
    this.lastFrameMs = this.#context.api.clock.monotonicMs();
    return frame;
  }
}

/** A requested stream that doesn't exist: either it was deleted, or the tail waits for its creation. */
class MissingStream {
  lastFrameMs = 0;
  successor: Followed | undefined = this;
  readonly #context: TailContext;
  readonly #number: number;
  readonly #request: TailedStream;

  constructor(context: TailContext, number: number, request: TailedStream) {
    this.#context = context;
    this.#number = number;
    this.#request = request;
    const { api, waker, stops } = context;
    const isCreation = ({ kind, stream }: CatalogueEvent) =>
      kind === "created" && stream.creation.name === request.stream;
    stops.push(openStreams(api).onChange((events) => events.some(isCreation) && waker.wake()));
  }

  heartbeat(): TailFrame {
    this.lastFrameMs = this.#context.api.clock.monotonicMs();
    return { kind: "absent", stream: this.#number };
  }

  end(reason: "deleted" | "reconnect"): TailFrame {
    const { start } = this.#request;
    this.successor = undefined;
    return { kind: "end", stream: this.#number, reason, nextOffset: start.at === "offset" ? start.offset : 0 };
  }

  async *turn(): AsyncGenerator<TailFrame> {
    const { api, query } = this.#context;
    if (this.#request.ifMissing === "end") {
      yield this.end("deleted");
    } else if (this.#exists()) {
      // Start at offset 0, because all records of the new stream were appended after the tail began.
      const request = { ...this.#request, start: { at: "offset", offset: 0 } } as const;
      this.successor = (await find(this.#context, this.#number, request)) ?? this;
      yield this.successor.heartbeat();
    } else if (api.clock.monotonicMs() - this.lastFrameMs >= query.heartbeatMs) {
      yield this.heartbeat();
    }
  }

  #exists(): boolean {
    const state = this.#context.api.state();
    const { stream: prefix } = this.#request;
    return state.kind === "serving" && state.streams.list({ prefix, limit: 1 }).streams[0]?.name === prefix;
  }
}

async function begin(context: TailContext, number: number, request: TailedStream): Promise<Followed> {
  return (await find(context, number, request)) ?? new MissingStream(context, number, request);
}

/**
 * Finds the stream and its start offset. Errors name the stream by its number in the request.
 * @returns Undefined if the stream is missing, and the request allows that.
 */
async function find(context: TailContext, number: number, request: TailedStream): Promise<FollowedStream | undefined> {
  const { api, call } = context;
  const { start, skipsGaps = false, ifMissing = "fail" } = request;
  let field = "stream";
  try {
    return await withStream(api, { name: request.stream, streamId: request.streamId }, call, async (stream) => {
      field = "start";
      const startOffset = await call.race(stream.resolve(start)).catch((error: unknown) => {
        // The first read reports the gap.
        if (skipsGaps && start.at === "offset" && isTrimmed(error)) return start.offset;
        throw error;
      });
      const followed = new FollowedStream(context, number, request, stream, startOffset);
      await followed.checkHistory();
      return followed;
    });
  } catch (error) {
    if (ifMissing !== "fail" && error instanceof TailraceError && error.code === "not_found") return undefined;
    throw atField(error, `streams[${number}].${field}`);
  }
}

function isTrimmed(error: unknown): error is TailraceError {
  return error instanceof TailraceError && error.reason === "below_log_start";
}
