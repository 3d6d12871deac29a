/**
 * Ends the wait for new records on a node that would not learn of them. See `ServedStream.isStale`.
 * @module
 */
import { every } from "../../../base/every.ts";
import type { Clock } from "../../../host/clock.ts";
import { TailraceError } from "../../../model/errors.ts";
import type { ServedStream } from "../../../routing/served-stream.ts";

/** Also the shortest wait, so that the clients of a stale node don't poll in a tight loop. */
const checkIntervalMs = 3_000;
const retryAfterMs = 1_000;

/** Calls `listener` once if the stream turns out to be stale, until the returned function is called. */
export function whenStale(clock: Clock, stream: ServedStream, listener: () => void): () => void {
  if (stream.isStale === undefined) return () => {};
  const timer = every(clock, checkIntervalMs, () => {
    if (!stream.isStale?.()) return;
    timer.cancel();
    listener();
  });
  return () => timer.cancel();
}

/** For the readers whose protocol has no other way to say so, or to send them to another node. */
export function streamStale(stream: string): TailraceError {
  const words = {
    what: `Cannot wait for new records of stream "${stream}"`,
    why: "this node has lost contact with the leader",
    todo: 'Use another node, or try again. "tailrace cluster status" shows which nodes are reachable',
  };
  return new TailraceError("not_ready", words, { stream, retryAfterMs, fate: "nothing_written" });
}
