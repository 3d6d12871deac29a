/**
 * Large buffers that are freed as soon as they are sent, so that the allocator reuses their memory at once. Left to the
 * garbage collector, it goes back to the kernel, and the page faults of getting it again take longer than reading a file
 * and writing a socket together.
 * - Freeing is optional: a buffer that is not freed is collected like any other.
 * - A view of a freed buffer is empty, so it can't show another request's data.
 * @module
 */

/** Freeing a smaller buffer costs more than it saves. */
const scratchMinBytes = 16 << 10;

const freeable = new WeakSet<ArrayBufferLike & { transfer?(length: number): ArrayBuffer }>();

/** Returns a new array that `freeScratch` may free. */
export function scratchBytes(length: number): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(length);
  if (length >= scratchMinBytes) freeable.add(bytes.buffer);
  return bytes;
}

/** Frees the whole buffer behind a view, if it is from `scratchBytes`. Does nothing on Node 20, which has no `transfer`. */
export function freeScratch(view: Uint8Array): void {
  const buffer: ArrayBufferLike & { transfer?(length: number): ArrayBuffer } = view.buffer;
  if (freeable.delete(buffer)) buffer.transfer?.(0);
}
