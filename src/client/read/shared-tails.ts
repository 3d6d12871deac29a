/**
 * Merges the tails of a page's readers into one call, because a browser has only six HTTP/1.1 connections to a node.
 * - When a reader joins or leaves, the call is replaced by one that continues after the frames received so far.
 * - A failure that concerns one stream ends only its reader.
 * - A slow reader doesn't hold up the others: it leaves the call until it has processed its frames.
 * - Streams need separate calls unless one token covers them. If there are too many, the calls run round robin.
 * - In a large cluster, streams that are read at different nodes have separate calls too.
 * @module
 */
import { Waker } from "../../base/waker.ts";
import type { TailResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import type { TailraceClient } from "../common/client.ts";
import { toRequestError } from "../common/errors.ts";
import { pause } from "../common/retry.ts";
import type { Tokens } from "../transport/tokens.ts";
import { openTail } from "./follower.ts";
import { recordsOf } from "./reader.ts";
import { TailPacker } from "./tail-packer.ts";
import { type TailPosition, unknownId } from "./tail-position.ts";

interface Reader {
  /** The position after `frames`. */
  position: TailPosition;
  readonly frames: TailResponse[];
  bytes: number;
  /** When a call for this reader was last opened. */
  openedAtMs: number;
  readonly waker: Waker;
  readonly onProgress: () => void;
  /** Defined when no more frames will arrive. */
  end?: { readonly error?: unknown };
}

/** Limit on a reader's unprocessed frames. */
const readerMaxBytes = 4 << 20;
/** Counted for each frame, so that the limit also applies to heartbeats. */
const frameOverheadBytes = 256;
/** A call is replaced no sooner than this after its first frame, so that it delivers while readers come and go. */
const callMinMs = 100;
/** The same, counted from the start of a call that has delivered no frame. */
const firstFrameMaxMs = 3_000;
/**
 * Limit on the tokens with open calls. Appends and other tabs need some of the six connections. HTTPS doesn't lift that
 * limit: a proxy may lack HTTP/2, and WebKitGTK applies it to HTTP/2 too.
 */
const tokensMax = 2;

/** Returns a client whose calls use the token of this stream. */
type ClientFor = (request: { stream: string }) => TailraceClient;

export class SharedTails {
  readonly #clientFor: ClientFor;
  readonly #groupOf: (stream: string) => string;
  readonly #tokens: Tokens | undefined;
  readonly #readers = new Set<Reader>();
  readonly #packer = new TailPacker();
  #calls = new AbortController();
  /** Resolves when the open calls may be replaced. */
  #replaceable: Promise<unknown> = Promise.resolve();
  #isOutdated = false;

  constructor(clientFor: ClientFor, tokens?: Tokens, groupOf = (_stream: string): string => "") {
    this.#groupOf = groupOf;
    this.#clientFor = clientFor;
    this.#tokens = tokens;
  }

  /** Yields the frames of one stream, as its own call would. */
  async *tail(
    position: TailPosition,
    signal: AbortSignal,
    onProgress = (): void => {},
  ): AsyncGenerator<TailResponse, void> {
    const reader: Reader = { position, frames: [], bytes: 0, openedAtMs: 0, waker: new Waker(), onProgress };
    signal.addEventListener("abort", reader.waker.wake);
    try {
      for (;;) {
        signal.throwIfAborted();
        const frame = reader.frames.shift();
        if (frame !== undefined) {
          reader.bytes -= bytesOf(frame);
          yield frame;
        } else if (reader.end === undefined) {
          if (!this.#readers.has(reader)) this.#reopen();
          this.#readers.add(reader);
          await reader.waker.sleep();
        } else if (reader.end.error === undefined) return;
        else throw reader.end.error;
      }
    } finally {
      signal.removeEventListener("abort", reader.waker.wake);
      if (this.#readers.delete(reader)) this.#reopen(signal.reason);
    }
  }

  /** @param why Tells the transport if the calls have fallen silent, so that it avoids their node. */
  #reopen(why?: unknown): void {
    if (this.#isOutdated) return;
    this.#isOutdated = true;
    void this.#replaceable.then(() => {
      this.#isOutdated = false;
      this.#calls.abort(why);
      this.#calls = new AbortController();
      const { signal } = this.#calls;
      const groups = this.#byToken();
      const served = groups.slice(0, tokensMax);
      for (const reader of served.flatMap(([, readers]) => readers)) reader.openedAtMs = Date.now();
      const calls = served.flatMap(([owner, readers]) => this.#plan(readers).map((streams) => ({ owner, streams })));
      this.#replaceable = Promise.all(
        calls.map(async ({ owner, streams }) => {
          const begun = new AbortController();
          void this.#receive(owner, streams, signal, begun);
          await pause(firstFrameMaxMs, begun.signal);
          await pause(callMinMs);
        }),
      );
      if (served.length < groups.length) this.#reopen();
    });
  }

  /** The readers, by the stream whose token they use. Those that have waited longest for a call come first. */
  #byToken(): [owner: string, readers: Reader[]][] {
    const readers = [...this.#readers].sort((a, b) => a.openedAtMs - b.openedAtMs);
    const owners = new Map(readers.map(({ position }) => [this.#tokens?.for(position), position.stream]));
    const widestFirst = [...owners]
      .map(([token, owner]) => ({ token, owner, readable: token?.readable ?? new Set() }))
      .sort((a, b) => b.readable.size - a.readable.size);
    const groups = new Map<string, Reader[]>();
    for (const reader of readers) {
      const { stream } = reader.position;
      const own = this.#tokens?.for({ stream });
      const owner = widestFirst.find(({ token, readable }) => token === own || readable.has(stream))?.owner ?? stream;
      const group = groups.get(owner) ?? [];
      group.push(reader);
      groups.set(owner, group);
    }
    return [...groups];
  }

  /** For each call, for each of its streams, the readers. The first reader of a stream is the furthest behind. */
  #plan(readers: Reader[]): Reader[][][] {
    const streams: Record<string, { stream: string; group: string; readers: Reader[] }> = {};
    for (const reader of readers.sort((a, b) => a.position.next - b.position.next)) {
      const { stream, streamId } = reader.position;
      const key = `${streamId} ${stream}`;
      streams[key] ??= { stream, group: this.#groupOf(stream), readers: [] };
      streams[key].readers.push(reader);
    }
    const all = Object.values(streams);
    return [...new Set(all.map(({ group }) => group))]
      .flatMap((group) => this.#packer.pack(all.filter((each) => each.group === group)))
      .map((call) => call.map(({ readers }) => readers));
  }

  /** Never rejects. */
  async #receive(
    owner: string,
    streams: readonly Reader[][],
    signal: AbortSignal,
    begun: AbortController,
  ): Promise<void> {
    const firsts = streams.map(([first]) => first as Reader);
    let ended = streams.flat();
    let error: unknown;
    try {
      const positions = firsts.map(({ position }) => position);
      const onProgress = () => {
        for (const reader of streams.flat()) reader.onProgress();
      };
      for await (const response of openTail(this.#clientFor({ stream: owner }), positions, signal, onProgress)) {
        if (signal.aborted) return;
        if (!begun.signal.aborted) begun.abort();
        for (const reader of streams[response.stream] ?? []) this.#deliver(reader, response);
      }
    } catch (cause) {
      error = cause;
    }
    begun.abort();
    if (signal.aborted) return;
    const detail = error === undefined ? undefined : toRequestError(error).detail;
    const culprit = firsts.find(({ position }) => position.stream === detail?.stream);
    if (this.#packer.adoptLimit(streams, detail)) ended = [];
    else if (culprit) ended = [culprit];
    for (const reader of ended) this.#end(reader, error);
    this.#reopen();
  }

  #deliver(reader: Reader, response: TailResponse): void {
    if (!this.#readers.has(reader)) return;
    const { position } = reader;
    this.#tokens?.for(position).refresh();
    let { frame } = response;
    // The node checks only the first reader's history. Without its tail, a reader reads again and learns of the change.
    const digest = digestAt(position.next, response);
    if (digest && position.previousDigest?.some((byte, at) => byte !== (digest[at] ?? byte))) {
      this.#end(reader);
      return;
    }
    if (frame.case === "heartbeat" && position.streamId === unknownId) {
      reader.position = { ...position, streamId: frame.value.streamId };
    }
    if (frame.case === "batch") {
      const batch = frame.value;
      const startOffset = Number(batch.startOffset) + batch.skip;
      const next = startOffset + recordsOf(batch);
      // The call may have started earlier, for another reader of the stream.
      if (next <= position.next) frame = { case: undefined };
      else {
        const skip = batch.skip + Math.max(position.next - startOffset, 0);
        frame = { case: "batch", value: { ...batch, skip, take: batch.skip + recordsOf(batch) - skip } };
        reader.position = { ...position, next, previousDigest: batch.digest.slice() };
      }
    }
    const own = { ...response, frame };
    reader.frames.push(own);
    reader.bytes += bytesOf(own);
    reader.waker.wake();
    if (frame.case === "end") this.#end(reader);
    else if (reader.bytes > readerMaxBytes && this.#readers.delete(reader)) this.#reopen();
  }

  #end(reader: Reader, error?: unknown): void {
    if (!this.#readers.delete(reader)) return;
    reader.end = { error };
    reader.waker.wake();
  }
}

/** The digest of a position, if the frame shows it. */
function digestAt(next: number, { frame }: TailResponse): Uint8Array | undefined {
  if (frame.case === "heartbeat") return Number(frame.value.nextOffset) === next ? frame.value.digest : undefined;
  if (frame.case !== "batch") return undefined;
  const before = next - Number(frame.value.startOffset);
  return before > 0 && before <= frame.value.recordCount ? frame.value.digest : undefined;
}

function bytesOf({ frame }: TailResponse): number {
  return frameOverheadBytes + (frame.case === "batch" ? frame.value.payload.length : 0);
}
