/**
 * The chunked transfer coding of HTTP/1.1 (RFC 9112, section 7.1), for responses that are written straight to their
 * socket. `node:http` frames each chunk for each response, and passes it to the socket in three writes.
 * @module
 */

/** Larger data is not worth the copy: the runtime frames it. */
export const framedMaxBytes = 16 << 10;

/** A live stream sends the same data to all its readers, so each array is framed only once. */
const chunks = new WeakMap<Uint8Array, Buffer>();

/** @param data Not empty, because an empty chunk ends the response. Never modified afterwards. */
export function chunkOf(data: Uint8Array): Buffer {
  const known = chunks.get(data);
  if (known !== undefined) return known;
  const size = `${data.length.toString(16)}\r\n`;
  const chunk = Buffer.allocUnsafe(size.length + data.length + 2);
  chunk.write(size, "latin1");
  chunk.set(data, size.length);
  chunk.write("\r\n", size.length + data.length, "latin1");
  chunks.set(data, chunk);
  return chunk;
}
