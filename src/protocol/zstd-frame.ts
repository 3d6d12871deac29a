/**
 * Finds the end of a zstd frame (RFC 8878, section 3.1). For a truncated frame, the decoders of Bun and Deno return
 * partial output without an error, so truncation must be detected before decoding.
 * @module
 */

const magicBytes = 4;
const zstdMagic = 0xfd2fb528;
/** The magic number of a skippable frame. Its last 4 bits may have any value. */
const skippableMagic = 0x184d2a50;
const checksumBytes = 4;
const blockHeaderBytes = 3;
const repeatedByteBlock = 1;

/** The length of the first frame in `bytes`. Undefined if it is truncated, or not a zstd frame. */
export function zstdFrameBytes(bytes: Uint8Array): number | undefined {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  if (bytes.length < 2 * magicBytes) return undefined;
  const magic = view.getUint32(0, true);
  let at = magicBytes;
  if ((magic & 0xfffffff0) >>> 0 === skippableMagic) at += 4 + view.getUint32(at, true);
  else if (magic !== zstdMagic) return undefined;
  else {
    const descriptor = view.getUint8(at);
    at += headerBytes(descriptor);
    for (let isLast = false; !isLast;) {
      if (at + blockHeaderBytes > bytes.length) return undefined;
      const header = view.getUint16(at, true) | (view.getUint8(at + 2) << 16);
      isLast = (header & 1) === 1;
      at += blockHeaderBytes + (((header >> 1) & 3) === repeatedByteBlock ? 1 : header >> 3);
    }
    if ((descriptor & 4) !== 0) at += checksumBytes;
  }
  return at <= bytes.length ? at : undefined;
}

/** Length of the frame header. Its first byte tells which fields follow. */
function headerBytes(descriptor: number): number {
  const isSingleSegment = (descriptor & 0x20) !== 0;
  const windowBytes = isSingleSegment ? 0 : 1;
  const dictionaryBytes = [0, 1, 2, 4][descriptor & 3] ?? 0;
  const sizeBytes = [isSingleSegment ? 1 : 0, 2, 4, 8][descriptor >> 6] ?? 0;
  return 1 + windowBytes + dictionaryBytes + sizeBytes;
}
