/**
 * Follows streams: sends batches as they are committed, heartbeats when there are none, and a last frame for each
 * stream.
 * - The tail visits its streams round robin. In one visit, a stream sends at most `max_bytes` of batches. Nothing is
 *   read before the client has received the previous batches, so a slow client costs the memory of one read.
 * - A tail that has sent everything is idle. It then sends the small batches that its stream's feed offers at once,
 *   without a read, a promise or a timer. Anything else wakes it, and it visits its streams again.
 * - A tail that waits for memory still sends heartbeats.
 * - A stream that waits for the archive ends its visit and frees its memory. It wakes the tail when its batches arrive.
 * - In a cluster, a tail begins without the streams that are unavailable, if another one is fresh.
 * - Waiting ends when the call ends or the node stops. If the node stops, each stream gets a last frame.
 * @module
 */

import { settlesWithin } from "../../../base/sleep.ts";
import type { Timer } from "../../../host/clock.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openStreams } from "../context.ts";
import { memoryPerByte } from "./encoding-memory.ts";
import { streamStale } from "./staleness.ts";
import type { TailCommand, TailFrame } from "./tail-frames.ts";
import { TailMemory } from "./tail-memory.ts";
import { openStream } from "./tail-missing-stream.ts";
import { mayOpenLate, OpeningStream } from "./tail-opening-stream.ts";
import { retryAfterMs, type TailContext, type TailStream } from "./tail-stream.ts";

const staleStayMs = 5_000;
/** How long a stopping node waits for a client that has stopped reading. The client can continue at another node. */
const lastFramesStallMaxMs = 2_000;
/** A tail opens its streams one by one, but waits only this long before it opens the next. */
const openingWaitMs = 50;
/** After this time, the streams that are still opening count as unavailable. */
const openingMaxMs = 2_000;

/**
 * Sends frames until all streams have ended, the node stops, or the call ends.
 * The tail begins with one frame for each stream, in the order of the request.
 */
export function tail(api: ApiContext, query: TailCommand, call: Call): Promise<void> {
  return new Promise((resolve, reject) => new Tail(api, query, call, { resolve, reject }).start());
}

interface Outcome {
  resolve(): void;
  reject(error: unknown): void;
}

class Tail implements TailContext {
  readonly api: ApiContext;
  readonly query: TailCommand;
  readonly call: Call;
  readonly memory: TailMemory;
  isIdle = false;
  lateReads = 0;
  staysUntilMs: number;
  readonly #outcome: Outcome;
  #open: TailStream[] = [];
  #stopDrain: (() => void) | undefined;
  #stopCounting: (() => void) | undefined;
  /** Whether anything has happened since the current round of visits began. */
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

  readonly wake = (): void => {
    if (this.isIdle) void this.#run(undefined);
    else this.#isDue = true;
  };

  send(frame: TailFrame): Promise<void> | undefined {
    this.#isDue = true;
    return this.query.send(frame);
  }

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
        if (await settlesWithin(api.clock, stream.attempt, openingWaitMs)) stream.check();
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

  /** Waits for `first`, then visits the streams until the tail is idle or has ended. Never rejects. */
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
          await stream.visit();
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
