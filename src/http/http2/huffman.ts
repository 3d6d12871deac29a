/**
 * The Huffman code of HPACK (RFC 7541, appendix B). The code is canonical, so it can be rebuilt from the code lengths
 * alone: shorter codes come first, and codes of equal length are ordered by the byte that they encode.
 * @module
 */
import { compressionError } from "./errors.ts";

/** The bytes for each code length in bits. The last code, 30 ones, is EOS, which is never sent. */
// biome-ignore format: a line for each length
const bytesByCodeLength: readonly (readonly [bits: number, bytes: string])[] = [
  [5, "30 31 32 61 63 65 69 6f 73 74"],
  [6, "20 25 2d 2e 2f 33 34 35 36 37 38 39 3d 41 5f 62 64 66 67 68 6c 6d 6e 70 72 75"],
  [7, "3a 42 43 44 45 46 47 48 49 4a 4b 4c 4d 4e 4f 50 51 52 53 54 55 56 57 59 6a 6b 71 76 77 78 79 7a"],
  [8, "26 2a 2c 3b 58 5a"],
  [10, "21 22 28 29 3f"],
  [11, "27 2b 7c"],
  [12, "23 3e"],
  [13, "00 24 40 5b 5d 7e"],
  [14, "5e 7d"],
  [15, "3c 60 7b"],
  [19, "5c c3 d0"],
  [20, "80 82 83 a2 b8 c2 e0 e2"],
  [21, "99 a1 a7 ac b0 b1 b3 d1 d8 d9 e3 e5 e6"],
  [22, "81 84 85 86 88 92 9a 9c a0 a3 a4 a9 aa ad b2 b5 b9 ba bb bd be c4 c6 e4 e8 e9"],
  [23, "01 87 89 8a 8b 8c 8d 8f 93 95 96 97 98 9b 9d 9e a5 a6 a8 ae af b4 b6 b7 bc bf c5 e7 ef"],
  [24, "09 8e 90 91 94 9f ab ce d7 e1 ec ed"],
  [25, "c7 cf ea eb"],
  [26, "c0 c1 c8 c9 ca cd d2 d5 da db ee f0 f2 f3 ff"],
  [27, "cb cc d3 d4 d6 dd de df f1 f4 f5 f6 f7 f8 fa fb fc fd fe"],
  [28, "02 03 04 05 06 07 08 0b 0c 0e 0f 10 11 12 13 14 15 17 18 19 1a 1b 1c 1d 1e 1f 7f dc f9"],
  [30, "0a 0d 16"],
];

const shortMaxBits = 8;
const longMaxBits = 30;

/**
 * A lookup table, indexed by the next 8 bits of input. An entry is `length << 8 | byte` if those bits begin with a code
 * of at most 8 bits, and otherwise 0.
 */
const shortCodes = new Uint16Array(1 << shortMaxBits);
/** All bytes, in the order of their codes. */
const byCode = new Uint8Array(256);
/** For each code length: the first 32-bit value above all left-aligned codes of that length. */
const codesEnd = new Float64Array(longMaxBits + 1);
/** For each code length: the number to add to a code of that length to get its position in `byCode`. */
const codesFrom = new Float64Array(longMaxBits + 1);

let code = 0;
let count = 0;
for (let bits = 1; bits <= longMaxBits; bits++) {
  code *= 2;
  codesFrom[bits] = count - code;
  const bytes = bytesByCodeLength.find(([length]) => length === bits)?.[1].split(" ") ?? [];
  for (const byte of bytes.map((hex) => Number.parseInt(hex, 16))) {
    byCode[count++] = byte;
    if (bits <= shortMaxBits) {
      const rest = shortMaxBits - bits;
      shortCodes.fill((bits << 8) | byte, code << rest, (code + 1) << rest);
    }
    code++;
  }
  codesEnd[bits] = code * 2 ** (32 - bits);
}

/** The largest size that `encodedBytes` can decode to. */
export function decodedMaxBytes(encodedBytes: number): number {
  return Math.floor((encodedBytes * 8) / 5);
}

/**
 * Decodes `from[start, end)`. `into` must hold at least `decodedMaxBytes` bytes.
 * @returns How many bytes were written.
 * @throws {ConnectionError} if the bytes contain EOS, or the padding is invalid: it must be at most 7 bits, all ones.
 */
export function decodeHuffman(from: Uint8Array, start: number, end: number, into: Uint8Array): number {
  const endBit = end * 8;
  let bit = start * 8;
  let written = 0;
  while (bit < endBit) {
    const at = bit >>> 3;
    const shift = bit & 7;
    // Bits after the end are read as ones, like the padding.
    const next = at + 1 < end ? (from[at + 1] ?? 0) : 0xff;
    const short = shortCodes[((((from[at] ?? 0) << 8) | next) >>> (8 - shift)) & 0xff] ?? 0;
    if (short !== 0 && bit + (short >>> 8) <= endBit) {
      into[written++] = short;
      bit += short >>> 8;
      continue;
    }
    const window = next32Bits(from, at, end, shift);
    if (endBit - bit < 8 && window === 0xffff_ffff) return written;
    let bits = shortMaxBits + 1;
    while (bits < longMaxBits && window >= (codesEnd[bits] ?? 0)) bits++;
    if (window >= (codesEnd[bits] ?? 0) || bit + bits > endBit) {
      throw compressionError("a header has a truncated or invalid Huffman code");
    }
    into[written++] = byCode[Math.floor(window / 2 ** (32 - bits)) + (codesFrom[bits] ?? 0)] ?? 0;
    bit += bits;
  }
  return written;
}

function next32Bits(from: Uint8Array, at: number, end: number, shift: number): number {
  let window = 0;
  for (let i = 0; i < 5; i++) window = window * 256 + (at + i < end ? (from[at + i] ?? 0) : 0xff);
  return Math.floor(window / 2 ** (8 - shift)) % 2 ** 32;
}
