/**
 * Shares new batches among the readers that wait at the end of a stream: tails and long polls, of any protocol. A
 * stream that has such readers has one feed on this node. The feed watches the stream, and offers each commit to every
 * reader. Small batches come with the commit. Others are read once, if several readers wait for them.
 *
 * Sharing only saves work. A reader that can't use an offer, because it is busy or at another offset, reads by itself.
 * @module
 */

import { withdraw } from "../../base/buffer-pool.ts";
import type { Clock } from "../../host/clock.ts";
import type { Turns, TurnTaker } from "../../http/turns.ts";
import type { StoredBatch } from "../../model/batch.ts";
import type { ServedStream } from "../../routing/served-stream.ts";
import type { BatchSlice } from "../../stream/types.ts";
import { decodingCost } from "./decoding-cost.ts";

/** Soft limit on the batches of a shared read. */
const readMaxBytes = 256 << 10;
/** Batches that cost more to decode are not shared, because their encoding is too large to be kept in one piece. */
const sharedMaxCost = 2 << 20;
/**
 * A client's further readers of a stream get a feed of their own, which can wait for that client's turns without
 * delaying other clients. This many readers fit into one turn.
 */
const clientReadersMax = 64;
/** Limit on the encodings of one shared read. Readers of other forms encode for themselves. */
const formsMax = 16;

/** A tail's position in one stream, or a long poll. */
export interface FeedReader {
  readonly call: TurnTaker;
  readonly stream: ServedStream;
  /** The offset whose record the reader is waiting for. Undefined if it can't take an offer now. */
  readonly waitsAt: number | undefined;
  /**
   * Called when the stream has changed, with its new batches if the feed has them. Never throws.
   * @param hasTurn If false, the reader must ask for a turn before it sends anything.
   */
  changed(offer: SharedRead | undefined, hasTurn: boolean): void;
}

/** Whole batches of records that any number of readers send. Nobody may change or recycle them. */
export interface SharedRead {
  readonly slices: readonly BatchSlice[];
  readonly startOffset: number;
  readonly nextOffset: number;
  /** The size of the payloads. */
  readonly bytes: number;
  /** See `decodingCost`. */
  readonly cost: number;
  /** The digest of `nextOffset`: a copy, which retains no read buffer. */
  readonly digest: Uint8Array;
  /** When the batches were read, by the monotonic clock. */
  readonly atMs: number;
  /** Undefined if the feed has only one reader. */
  readonly encodings: Map<string, unknown> | undefined;
}

interface FeedContext {
  readonly clock: Clock;
  readonly turns: Turns;
}

export class Feeds {
  readonly #context: FeedContext;
  /** By stream id, which is followed by the client in a client's own feed. */
  readonly #all = new Map<string, Feed>();

  constructor(context: FeedContext) {
    this.#context = context;
  }

  /** Tells `reader` of each change of its stream, until it leaves the returned feed. */
  join(reader: FeedReader): Feed {
    const { stream, call } = reader;
    let feed = this.#feedOf(`${stream.id}`, stream);
    if (feed.readersOf(call.clientName) >= clientReadersMax)
      feed = this.#feedOf(`${stream.id} ${call.clientName}`, stream);
    feed.add(reader);
    return feed;
  }

  /** The number of readers in a stream's common feed. */
  readersOf(streamId: number): number {
    return this.#all.get(`${streamId}`)?.readers.size ?? 0;
  }

  #feedOf(key: string, stream: ServedStream): Feed {
    const known = this.#all.get(key);
    // After a recovery, another stream may have the id of a deleted one.
    if (known !== undefined && !known.stream.deleted) return known;
    const feed: Feed = new Feed(stream, this.#context, () => this.#all.get(key) === feed && this.#all.delete(key));
    this.#all.set(key, feed);
    return feed;
  }
}

/** The bounds of a reader's own read. */
interface Bounds {
  readonly endOffset?: number | undefined;
  readonly maxRecords?: number | undefined;
  readonly maxBytes: number;
}

/** Whether a read within these bounds could return the shared batches. */
export function isWithin({ startOffset, nextOffset, slices, bytes }: SharedRead, bounds: Bounds): boolean {
  const { endOffset = nextOffset, maxRecords = nextOffset, maxBytes } = bounds;
  return (
    nextOffset <= endOffset && nextOffset - startOffset <= maxRecords && (slices.length === 1 || bytes <= maxBytes)
  );
}

/**
 * Returns the encoding of shared batches in one form. Only the first reader of that form calls `encode`.
 * @param form Names the front, and everything besides the batches that the encoding depends on.
 */
export function encodedOnce<T>({ encodings }: SharedRead, form: string, encode: () => T): T {
  if (encodings === undefined) return encode();
  const known = encodings.get(form);
  // A form has one encoder, and so one type.
  if (known !== undefined) return known as T;
  const encoded = encode();
  if (encodings.size < formsMax) encodings.set(form, encoded);
  return encoded;
}

export class Feed {
  readonly stream: ServedStream;
  readonly readers = new Set<FeedReader>();
  readonly #stop: () => void;
  /** The number of readers, by client. */
  readonly #clients = new Map<string, number>();
  readonly #context: FeedContext;
  readonly #onEnd: () => void;
  #isRunning = false;
  #hasChanged = false;
  /** The batches that came with the last change. */
  #committed: readonly StoredBatch[] | undefined;

  constructor(stream: ServedStream, context: FeedContext, onEnd: () => void) {
    this.stream = stream;
    this.#context = context;
    this.#onEnd = onEnd;
    this.#stop = stream.watch((committed) => {
      this.#committed = committed;
      this.#hasChanged = true;
      if (!this.#isRunning) void this.#run();
    });
  }

  readersOf(client: string): number {
    return this.#clients.get(client) ?? 0;
  }

  add(reader: FeedReader): void {
    this.readers.add(reader);
    this.#count(reader, 1);
  }

  /** The feed ends with its last reader. Does nothing if `reader` has left already. */
  leave(reader: FeedReader): void {
    if (!this.readers.delete(reader)) return;
    this.#count(reader, -1);
    if (this.readers.size > 0) return;
    this.#stop();
    this.#onEnd();
  }

  #count({ call: { clientName } }: FeedReader, change: number): void {
    const count = this.readersOf(clientName) + change;
    if (count === 0) this.#clients.delete(clientName);
    else this.#clients.set(clientName, count);
  }

  async #run(): Promise<void> {
    const { turns } = this.#context;
    this.#isRunning = true;
    // The log is in the middle of a commit.
    await undefined;
    while (this.#hasChanged) {
      this.#hasChanged = false;
      const reading = this.#read();
      const offer = reading instanceof Promise ? await reading : reading;
      if (offer !== undefined && offer.nextOffset < this.stream.highWatermark) this.#hasChanged = true;
      for (const reader of this.readers) {
        const isPassedOver = this.#clients.size > 1 && turns.isBehind(reader.call);
        const turn = isPassedOver ? undefined : turns.take(reader.call);
        if (turn !== undefined) await turn;
        reader.changed(offer, !isPassedOver);
      }
      turns.stepEnded();
    }
    this.#isRunning = false;
  }

  /** The batches for the waiting readers that are furthest behind. */
  #read(): Promise<SharedRead | undefined> | SharedRead | undefined {
    const committed = this.#committed;
    this.#committed = undefined;
    const { highWatermark } = this.stream;
    let first: FeedReader | undefined;
    let startOffset = highWatermark;
    let count = 0;
    for (const reader of this.readers) {
      const { waitsAt } = reader;
      if (waitsAt === undefined || waitsAt > startOffset) continue;
      if (waitsAt < startOffset) {
        first = reader;
        startOffset = waitsAt;
        count = 0;
      }
      count++;
    }
    if (first === undefined) return undefined;
    const slices = committed && slicesOf(committed, startOffset, highWatermark);
    if (slices && startOffset >= this.stream.logStart) return this.#share(slices, startOffset, highWatermark);
    // A single reader reads faster by itself.
    if (count < 2) return undefined;
    return first.stream.read({ startOffset, maxBytes: readMaxBytes, controlBatches: false }).then(
      ({ batches, nextOffset }) => {
        for (const { batch } of batches) withdraw(batch.payload);
        return this.#share(batches, startOffset, nextOffset);
      },
      // Each reader repeats the read, and handles the error in its own way.
      () => undefined,
    );
  }

  #share(slices: readonly BatchSlice[], startOffset: number, nextOffset: number): SharedRead | undefined {
    const last = slices.at(-1);
    const cost = decodingCost(slices);
    if (last === undefined || cost > sharedMaxCost) return undefined;
    let bytes = 0;
    for (const { batch } of slices) bytes += batch.payload.length;
    const digest = new Uint8Array(last.batch.digest);
    const encodings = this.readers.size > 1 ? new Map() : undefined;
    return { slices, startOffset, nextOffset, bytes, cost, digest, atMs: this.#context.clock.monotonicMs(), encodings };
  }
}

/** Undefined unless the batches hold exactly the records from `startOffset` to `endOffset`. */
function slicesOf(batches: readonly StoredBatch[], startOffset: number, endOffset: number): BatchSlice[] | undefined {
  const slices: BatchSlice[] = [];
  let nextOffset = startOffset;
  for (const batch of batches) {
    if (batch.baseOffset !== nextOffset) return undefined;
    slices.push({ batch, skip: 0, take: batch.recordCount });
    nextOffset += batch.recordCount;
  }
  return nextOffset === endOffset ? slices : undefined;
}
