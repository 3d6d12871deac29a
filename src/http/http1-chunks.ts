/**
 * The chunked transfer coding of HTTP/1.1 (RFC 9112, section 7.1), for responses that are written straight to their
 * socket. `node:http` frames each chunk for each response, and passes it to the socket in three writes.
 * @module
 */
import type { Writable } from "node:stream";

/** Larger data is not worth the copy. */
export const framedMaxBytes = 16 << 10;

/** A live stream sends the same data to its readers one after the other, so the last array is not framed again. */
let lastData: Uint8Array | undefined;
let lastChunk = Buffer.alloc(0);

const [carriageReturn, lineFeed] = [0x0d, 0x0a];

/**
 * Returns whether the socket takes more.
 * @param data Not empty, because an empty chunk ends the response. Never modified afterwards.
 */
export function writeChunk(socket: Writable, data: Uint8Array): boolean {
  if (data.length <= framedMaxBytes) return socket.write(chunkOf(data));
  socket.cork();
  socket.write(`${data.length.toString(16)}\r\n`);
  socket.write(data);
  socket.write("\r\n");
  socket.uncork();
  return !socket.writableNeedDrain;
}

function chunkOf(data: Uint8Array): Buffer {
  if (data === lastData) return lastChunk;
  const size = data.length.toString(16);
  const chunk = Buffer.allocUnsafe(size.length + data.length + 4);
  for (let at = 0; at < size.length; at++) chunk[at] = size.charCodeAt(at);
  chunk[size.length] = chunk[chunk.length - 2] = carriageReturn;
  chunk[size.length + 1] = chunk[chunk.length - 1] = lineFeed;
  chunk.set(data, size.length + 2);
  lastData = data;
  lastChunk = chunk;
  return chunk;
}
