/**
 * Writes the frames of a tail straight to an exchange, for all fronts.
 * @module
 */

import type { Exchange } from "../../http/exchange.ts";
import { encodedOnce } from "../service/feeds.ts";
import type { BatchesFrame } from "../service/operations/tail.ts";

/**
 * The bytes of a frame of batches. If other readers send the same batches, `encode` is called once for each form.
 * Otherwise its chunks may be produced while the client reads.
 * @param form Names the front, and everything besides the batches that the bytes depend on.
 */
export function sharedChunks(
  { shared }: BatchesFrame,
  form: string,
  encode: () => Iterable<Uint8Array>,
): Iterable<Uint8Array> {
  return shared?.encodings === undefined ? encode() : encodedOnce(shared, form, () => [...encode()]);
}

/** Writes chunks in order. Returns a promise only under backpressure. */
export function writeChunks(exchange: Exchange, chunks: Iterable<Uint8Array>): Promise<void> | undefined {
  if (Array.isArray(chunks) && chunks.length === 1) return exchange.write(chunks[0]);
  return writeRest(exchange, chunks[Symbol.iterator]());
}

function writeRest(exchange: Exchange, chunks: Iterator<Uint8Array>): Promise<void> | undefined {
  for (let next = chunks.next(); next.done !== true && !exchange.isClosed; next = chunks.next()) {
    const writable = exchange.write(next.value);
    if (writable !== undefined) return writable.then(() => writeRest(exchange, chunks));
  }
  return undefined;
}
