/**
 * Lends producer ids to the outboxes of all clients in this process. A stream remembers a limited number of producers,
 * so a server that creates a client for each request should not use a new id each time. The ids are marked as
 * throwaway, so that they don't displace the named producers of `appendOnce`.
 * @module
 */
import { RecentValues } from "../../base/recent-values.ts";
import { newThrowawayId } from "../../model/throwaway-id.ts";

/** A producer, and the batch that it sends next. */
export interface PooledProducer {
  readonly id: Uint8Array;
  epoch: number;
  sequence: number;
  idleSinceMs: number;
  /** Another outbox has continued with this id. */
  isTakenOver: boolean;
}

/** Maximum number of streams with idle producers. */
const streamsMax = 1_000;
/** Maximum number of idle producers of a stream. */
const idleMax = 100;
/** Older ids are not taken over: several processes that resume from one memory snapshot must not share an id. */
const idleMaxMs = 60_000;
/** Leaves room for more epochs in the protocol's 32 bits. */
const takenOverEpochMax = 2 ** 31;

/** By the stream's name, most recently used last. */
let idle = new RecentValues<PooledProducer[]>(streamsMax);

/** Returns a producer that only the caller uses. @param last The producer that the caller has released last. */
export function takeProducer(stream: string, last: PooledProducer | undefined): PooledProducer {
  const producers = idle.get(stream) ?? [];
  if (last !== undefined && !last.isTakenOver) {
    const at = producers.lastIndexOf(last);
    if (at >= 0) producers.splice(at, 1);
    return last;
  }
  const start = { sequence: 0, idleSinceMs: 0, isTakenOver: false };
  const other = producers.pop();
  if (other === undefined || Date.now() - other.idleSinceMs > idleMaxMs || other.epoch >= takenOverEpochMax) {
    return { ...start, id: newThrowawayId(), epoch: 0 };
  }
  other.isTakenOver = true;
  // Any cluster accepts a new epoch, whatever it knows about the id.
  return { ...start, id: other.id, epoch: other.epoch + 1 };
}

/** Call this when no batch of the producer is in flight. */
export function releaseProducer(stream: string, producer: PooledProducer): void {
  const producers = idle.get(stream) ?? [];
  producer.idleSinceMs = Date.now();
  if (producers.push(producer) > idleMax) producers.shift();
  idle.set(stream, producers);
}

/** For programs that must behave the same however often they run in one process. */
export function forgetProducers(): void {
  idle = new RecentValues(streamsMax);
}
