import { FairQueue } from "../base/fair-queue.ts";
import type { Clock } from "../host/clock.ts";

/** Maximum total size of the batches that are encoded in one turn of the event loop. */
export const turnMaxBytes = 256 << 10;
/**
 * After a turn that encodes batches, this many turns are kept free of encoding. Free turns are cheap, and they let new
 * clients connect: Node accepts only one connection per turn.
 */
export const freeTurns = 8;
/** A turn that has encoded no more than this needs no free turns. They would keep a quiet node spinning. */
const lightMaxBytes = turnMaxBytes / 16;
/** On a busy node, turns are long, and fewer of them are free. Otherwise the other work would starve the encoding. */
const freeMaxMs = 20;
/** The fixed cost of a batch, added to its size. */
const batchBytes = 1 << 10;
/** Batches up to this size have a budget of their own, so that live readers don't wait behind bulk reads. */
const smallMaxBytes = 16 << 10;

interface Waiting {
  readonly bytes: number;
  readonly begin: () => void;
}

/**
 * Spreads the encoding of many responses over turns of the event loop, so that other work runs in between. A batch is
 * charged to the turn's budget before it is encoded. Otherwise all responses that become due together would be encoded
 * in the same turn.
 */
export class EventLoopTurns {
  readonly #small: TurnQueue;
  readonly #large: TurnQueue;

  constructor(clock: Clock) {
    this.#small = new TurnQueue(clock);
    this.#large = new TurnQueue(clock);
  }

  /** Resolves when a batch of `bytes` may be encoded, or returns undefined if that is now. Waiting clients alternate. */
  take(bytes: number, client = ""): Promise<void> | undefined {
    return (bytes <= smallMaxBytes ? this.#small : this.#large).take(bytes, client);
  }
}

class TurnQueue {
  #leftBytes = turnMaxBytes;
  #isScheduled = false;
  readonly #waiting = new FairQueue<Waiting>();
  readonly #clock: Clock;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  take(bytes: number, client: string): Promise<void> | undefined {
    if (!this.#isScheduled) this.#schedule();
    if (this.#leftBytes > 0) {
      this.#leftBytes -= bytes + batchBytes;
      return undefined;
    }
    return new Promise((begin) => {
      this.#waiting.push(client, { bytes, begin });
    });
  }

  #schedule(): void {
    this.#isScheduled = true;
    let leftTurns = freeTurns;
    let endMs: number | undefined;
    const pass = () => {
      const nowMs = this.#clock.monotonicMs();
      endMs ??= nowMs + freeMaxMs;
      const isLight = turnMaxBytes - this.#leftBytes <= lightMaxBytes;
      if (!isLight && leftTurns-- > 0 && nowMs < endMs) setImmediate(pass);
      else this.#nextTurn();
    };
    setImmediate(pass);
  }

  #nextTurn(): void {
    this.#isScheduled = false;
    this.#leftBytes = turnMaxBytes;
    while (this.#leftBytes > 0) {
      const next = this.#waiting.shift();
      if (next === undefined) break;
      this.#leftBytes -= next.bytes + batchBytes;
      next.begin();
    }
    if (this.#leftBytes < turnMaxBytes) this.#schedule();
  }
}
