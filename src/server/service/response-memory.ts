/**
 * Limits the memory of the records that clients haven't received yet. A read reserves its bytes before it starts, and
 * releases them when its response is sent, or when its client is gone and its work has stopped.
 *
 * Only a read can tell how large its result is. So it begins in a lane that no large response can block, and a large
 * result then moves to a second lane. If that one is full, the result is dropped, and read again after the wait.
 * Forwarded reads have a third lane: otherwise two nodes could wait for each other.
 *
 * Each lane has a narrow express lane, in which a read passes a queue of much larger ones.
 * @module
 */
import type { Clock } from "../../host/clock.ts";
import { limitExceeded, type TailraceError } from "../../model/errors.ts";
import type { Call } from "./call/call.ts";
import type { Channel } from "./call/channel.ts";
import { ResponseLane } from "./response-lane.ts";

/** How long a client should wait before it retries a read that was rejected for lack of memory. */
const retryAfterMs = 1000;
/** How long a read waits for memory. A tail waits for as long as it lasts. */
const readWaitMaxMs = 75_000;
/** A response that takes no more memory than this stays in the first lane. */
export const smallMaxBytes = 256 << 10;

/** A read takes the express lane if the next one in the queue is this many times as large. */
const expressRatio = 3;

interface Lanes {
  readonly main: ResponseLane;
  readonly express: ResponseLane;
}

interface Reservation {
  readonly call: Call;
  lane: ResponseLane;
  /** Running work, for which the reservation outlasts its client. */
  pins: number;
}

export class ResponseMemory {
  #maxBytes: number;
  readonly #clock: Clock;
  readonly #first: Lanes;
  readonly #large: Lanes;
  readonly #forwarded: Lanes;
  readonly #reservations = new WeakMap<Channel, Reservation>();

  /** @param maxBytes The size of each lane. */
  constructor(maxBytes: number, clock: Clock) {
    this.#maxBytes = maxBytes;
    this.#clock = clock;
    const lanes = () => ({ main: new ResponseLane(maxBytes, clock), express: new ResponseLane(maxBytes / 8, clock) });
    this.#first = lanes();
    this.#large = lanes();
    this.#forwarded = lanes();
  }

  /** Bytes that are reserved now. */
  get bytes(): number {
    return [this.#first, this.#large, this.#forwarded].reduce(
      (sum, { main, express }) => sum + main.bytes + express.bytes,
      0,
    );
  }

  shrink(maxBytes: number): void {
    this.#maxBytes = maxBytes;
    for (const { main, express } of [this.#first, this.#large, this.#forwarded]) {
      main.shrink(maxBytes);
      express.shrink(maxBytes / 8);
    }
  }

  /**
   * Replaces the call's reservation with one for a response of `bytes`, as soon as enough memory is free.
   * @throws {TailraceError} `limit`: no memory became free in time.
   */
  take(call: Call, bytes: number): Promise<void> | undefined {
    return this.#take(call, bytes, this.#lanesOf(call, bytes));
  }

  /** Like `take`, for a read of at most `bytes`. Its result needs `keep`. */
  takeForRead(call: Call, bytes: number): Promise<void> | undefined {
    return this.#take(call, bytes, this.#lanesOf(call, 0));
  }

  /** Changes the reservation to the size of a read's result. If false, the call has none, and must drop the result. */
  keep(call: Call, bytes: number): boolean {
    const lane = this.#laneOf(call, bytes);
    this.#moveTo(call, lane);
    if (bytes <= smallMaxBytes) lane.hold(call, bytes);
    else if (!lane.tryHold(call, bytes)) {
      lane.hold(call, 0);
      return false;
    }
    return true;
  }

  /** Changes the reservation to memory that is in use already. */
  correct(call: Call, bytes: number): void {
    const lane = this.#laneOf(call, bytes);
    this.#moveTo(call, lane);
    lane.hold(call, bytes);
  }

  /** Like `correct`, but the reservation stays in the lane that has admitted it. */
  resize(call: Call, bytes: number): void {
    this.#reservations.get(call.channel)?.lane.hold(call, bytes);
  }

  /** Adds memory that is in use already to the call's reservation, if it has one. `bytes` may be negative. */
  add(call: Call, bytes: number): void {
    this.taken(call.channel, -bytes);
  }

  /** Releases `bytes` of the reservation, after the client has received that much of the response. */
  taken(channel: Channel, bytes: number): void {
    const held = this.#reservations.get(channel);
    held?.lane.hold(held.call, Math.max(0, held.lane.heldBy(held.call) - bytes));
  }

  /** Keeps the reservation until `work` has settled: a disconnect stops neither a disk read nor a wait in a queue. */
  pin<T>(call: Call, work: Promise<T>): Promise<T> {
    const held = this.#reservations.get(call.channel);
    if (held === undefined) return work;
    held.pins++;
    const unpin = () => {
      if (--held.pins === 0 && call.channel.isClosed) held.lane.hold(call, 0);
    };
    work.then(unpin, unpin);
    return work;
  }

  #laneOf(call: Call, bytes: number, { main, express } = this.#lanesOf(call, bytes)): ResponseLane {
    if (main.heldBy(call) > 0) return main;
    return express.heldBy(call) > 0 || expressRatio * bytes < main.nextBytes ? express : main;
  }

  #lanesOf({ routing }: Call, bytes: number): Lanes {
    if (routing === "forwarded") return this.#forwarded;
    return bytes <= smallMaxBytes ? this.#first : this.#large;
  }

  #moveTo(call: Call, lane: ResponseLane): void {
    const { channel } = call;
    const known = this.#reservations.get(channel);
    if (known === undefined) {
      const reservation = { call, lane, pins: 0 };
      this.#reservations.set(channel, reservation);
      channel.unsent = undefined;
      channel.whenClosed(() => reservation.pins === 0 && reservation.lane.hold(call, 0));
    } else if (known.lane !== lane) {
      known.lane.hold(call, 0);
      known.lane = lane;
    }
  }

  #take(call: Call, bytes: number, lanes: Lanes): Promise<void> | undefined {
    if (call.ended !== undefined) throw call.ended;
    this.resize(call, 0);
    const lane = this.#laneOf(call, bytes, lanes);
    this.#moveTo(call, lane);
    if (lane.tryHold(call, bytes)) return undefined;
    return new Promise((resolve, reject) => {
      const leave = () => {
        timer?.cancel();
        stop();
      };
      const fail = (reason: Error) => {
        leave();
        giveUp();
        reject(reason);
      };
      const timer = call.channel.mayPause ? undefined : this.#clock.after(readWaitMaxMs, () => fail(this.#full()));
      const stop = call.onEnd(fail);
      const giveUp = lane.wait(call, bytes, () => {
        leave();
        resolve();
      });
    });
  }

  #full(): TailraceError {
    const limit = { name: "answers_max_bytes", value: this.#maxBytes };
    const hint = "Try again in a moment: the node is sending too many large responses at once";
    return limitExceeded("Cannot read now", limit, hint, { retryAfterMs });
  }
}
