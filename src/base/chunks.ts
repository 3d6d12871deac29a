import { joinBytes } from "./bytes.ts";

const copiedMaxBytes = 4 << 10;
const mergedMaxBytes = 512;

/**
 * Adds a received chunk to a list whose memory must stay close to its bytes. Tiny chunks are merged, because each costs
 * an object. Small ones are copied, because a view retains its whole buffer. The first is kept: most bodies have no other.
 */
export function addChunk(chunks: Uint8Array[], chunk: Uint8Array): void {
  const last = chunks.at(-1);
  if (last === undefined || chunk.length > copiedMaxBytes) chunks.push(chunk);
  else if (last.length + chunk.length > mergedMaxBytes) chunks.push(new Uint8Array(chunk));
  else chunks[chunks.length - 1] = joinBytes([last, chunk]);
}
