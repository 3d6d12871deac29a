/**
 * Writes the frames of a tail straight to an exchange, for all fronts.
 * @module
 */

import type { Pause, Steps, Work } from "../../base/steps.ts";
import type { HttpCall } from "./context.ts";

/** The call may end at a pause, so pauses occur only between whole messages or events. */
export type Chunks = Iterable<Uint8Array | Pause>;

/** The pauses of an encoding, and then its result. */
export function chunksOf(encoding: Work<Uint8Array[]>): Chunks {
  const first = encoding.next();
  return first.done ? first.value : laterChunks(encoding);
}

function* laterChunks(encoding: Work<Uint8Array[]>): Chunks {
  for (;;) {
    yield undefined;
    const step = encoding.next();
    if (step.done) return yield* step.value;
  }
}

export function* collected(chunks: Chunks): Steps<Uint8Array[]> {
  const all: Uint8Array[] = [];
  for (const chunk of chunks) {
    if (typeof chunk === "object") all.push(chunk);
    else yield;
  }
  return all;
}

/** Writes chunks in order. Returns a promise only under backpressure, or if the call must wait for its turn. */
export function writeChunks(call: HttpCall, chunks: Chunks): Promise<void> | undefined {
  if (Array.isArray(chunks) && chunks.length === 1) return call.channel.write(chunks[0]);
  return writeRest(call, chunks[Symbol.iterator]());
}

function writeRest(call: HttpCall, chunks: Iterator<Uint8Array | Pause>): Promise<void> | undefined {
  const { channel: exchange } = call;
  for (let next = chunks.next(); next.done !== true && !exchange.isClosed; next = chunks.next()) {
    const ready = typeof next.value === "object" ? exchange.write(next.value) : call.turn(0, "bulk");
    if (ready !== undefined) return ready.then(() => writeRest(call, chunks));
  }
  return undefined;
}
