/**
 * The order in which the streams of one subscription get their rounds. Pure: times are arguments.
 * @module
 */
import { Deadlines } from "../base/deadlines.ts";

/** A stream's needs. A time that has passed means now, and Infinity means not before another event. */
export interface Scheduled {
  readonly streamId: number;
  /** When it may have records to lease. */
  readonly leaseAtMs: number;
  /** When it needs a round even if it can't send. */
  readonly storeAtMs: number;
  readonly hasOpenRecords: boolean;
  readonly isInRound: boolean;
}

export class Schedule<T extends Scheduled> {
  /** The streams that wait to lease, in order. */
  readonly #leasing = new Set<T>();
  /** Streams that were next to lease, but have no open record, while the subscription had no room for one. */
  readonly #crowded = new Set<T>();
  readonly #storing = new Set<T>();
  readonly #deadlines = new Deadlines();

  /** How many streams wait to lease. */
  get waiting(): number {
    return this.#leasing.size;
  }

  /** How many streams wait to lease, or for room to do so. */
  get queued(): number {
    return this.#leasing.size + this.#crowded.size;
  }

  get isStored(): boolean {
    return this.#storing.size === 0;
  }

  /** When `takeDue` has a result. */
  get nextMs(): number {
    return this.#deadlines.nextMs;
  }

  /** Must follow each change of a stream's needs. A stream that is waiting keeps its place. */
  update(stream: T, nowMs: number): void {
    const { streamId, leaseAtMs, storeAtMs } = stream;
    if (leaseAtMs > nowMs) this.#leave(stream);
    else if (!this.#crowded.has(stream)) this.#leasing.add(stream);
    if (storeAtMs > nowMs) this.#storing.delete(stream);
    else this.#storing.add(stream);
    this.#deadlines.set(streamId, Math.min(...[leaseAtMs, storeAtMs].filter((atMs) => atMs > nowMs)));
  }

  remove(stream: T): void {
    this.#leave(stream);
    this.#storing.delete(stream);
    this.#deadlines.set(stream.streamId, Number.POSITIVE_INFINITY);
  }

  /** The id of a stream that needs an `update`, because its time has come. */
  takeDue(nowMs: number): number | undefined {
    return this.#deadlines.takeDue(nowMs);
  }

  /**
   * The next stream to lease.
   * @param hasRoom Whether the subscription may open more records.
   * @param isWanted Other streams keep their place.
   */
  nextLeasing(hasRoom: boolean, isWanted: (stream: T) => boolean): T | undefined {
    for (const queue of hasRoom ? [this.#crowded, this.#leasing] : [this.#leasing]) {
      for (const stream of queue) {
        if (stream.isInRound || !isWanted(stream)) continue;
        if (hasRoom || stream.hasOpenRecords) return stream;
        this.#leasing.delete(stream);
        this.#crowded.add(stream);
      }
    }
    return undefined;
  }

  /** A stream that needs a round without a lease. It keeps its place in the queue for leases. */
  takeStoring(): T | undefined {
    for (const stream of this.#storing) {
      this.#storing.delete(stream);
      if (!stream.isInRound) return stream;
    }
    return undefined;
  }

  #leave(stream: T): void {
    this.#leasing.delete(stream);
    this.#crowded.delete(stream);
  }
}
