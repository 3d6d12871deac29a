/**
 * Reuses the large buffers of bulk reads and writes. A new buffer costs more time than the file read and the socket
 * write together: it must be zeroed, it causes page faults, and it brings the next garbage collection closer.
 *
 * Recycling is optional: a buffer that is not recycled is collected like any other. Only code that owns every view of a
 * buffer may recycle it.
 * @module
 */

/** Sizes are rounded up to a multiple of this, and smaller buffers are not pooled. */
const stepBytes = 64 << 10;
/** Larger buffers are not pooled. */
const bufferMaxBytes = 8 << 20;
const spareMaxBytes = 24 << 20;

interface Spare {
  readonly bySize: Map<number, ArrayBuffer[]>;
  bytes: number;
}

const lent = new WeakSet<ArrayBufferLike>();
/** Held weakly, so that an idle process doesn't keep the memory. */
let spare: WeakRef<Spare> | undefined;

/** Returns an array that may still hold old data: expose only the bytes that were written to it. */
export function borrowBytes(length: number): Uint8Array<ArrayBuffer> {
  if (length < stepBytes || length > bufferMaxBytes) return new Uint8Array(length);
  const size = Math.ceil(length / stepBytes) * stepBytes;
  const buffer = takeSpare(size) ?? new ArrayBuffer(size);
  lent.add(buffer);
  return new Uint8Array(buffer, 0, length);
}

/** Gives back the whole buffer behind a view. Does nothing if it is not from `borrowBytes`, or was recycled already. */
export function recycle({ buffer }: Uint8Array): void {
  if (!lent.delete(buffer) || !(buffer instanceof ArrayBuffer)) return;
  let pool = spare?.deref();
  if (pool === undefined) {
    pool = { bySize: new Map(), bytes: 0 };
    spare = new WeakRef(pool);
  }
  const size = buffer.byteLength;
  // Clear the pool when it is full. Otherwise buffers of sizes that are no longer used could occupy it forever.
  if (pool.bytes + size > spareMaxBytes) {
    pool.bySize.clear();
    pool.bytes = 0;
  }
  const buffers = pool.bySize.get(size) ?? [];
  pool.bySize.set(size, buffers);
  buffers.push(buffer);
  pool.bytes += size;
}

/** Makes sure that the buffer behind a view is never recycled, because it is about to have several owners. */
export function withdraw({ buffer }: Uint8Array): void {
  lent.delete(buffer);
}

function takeSpare(size: number): ArrayBuffer | undefined {
  const pool = spare?.deref();
  const buffer = pool?.bySize.get(size)?.pop();
  if (pool !== undefined && buffer !== undefined) pool.bytes -= size;
  return buffer;
}
