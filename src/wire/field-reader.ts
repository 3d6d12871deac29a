/**
 * Reads varints and byte strings in place, for messages that are too many or too large for the protobuf library.
 * @module
 */

/** The most arguments of one call to `String.fromCharCode`. */
const charsPerCall = 4096;

/** Each method throws if the bytes end too early. */
export class FieldReader {
  readonly #bytes: Uint8Array;
  at: number;

  constructor(bytes: Uint8Array, at = 0) {
    this.#bytes = bytes;
    this.at = at;
  }

  get hasMore(): boolean {
    return this.at < this.#bytes.length;
  }

  /** Reads a varint below 2^53. */
  number(): number {
    let value = 0;
    for (let scale = 1; scale < 2 ** 56; scale *= 128) {
      const byte = this.#bytes[this.at++];
      if (byte === undefined) break;
      value += (byte & 0x7f) * scale;
      if (byte < 0x80 && Number.isSafeInteger(value)) return value;
    }
    throw new RangeError(`the varint before byte ${this.at} is incomplete, or not below 2^53`);
  }

  /** Reads a length, and that many bytes. Returns a view. */
  bytes(): Uint8Array {
    const length = this.#skip();
    return this.#bytes.subarray(this.at - length, this.at);
  }

  /** Like `bytes`, as a string. */
  text(): ByteString {
    const length = this.#skip();
    return byteStringAt(this.#bytes, this.at - length, length);
  }

  #skip(): number {
    const length = this.number();
    this.at += length;
    if (this.at > this.#bytes.length) throw new RangeError(`a field of ${length} bytes is incomplete`);
    return length;
  }
}

/** One character for each byte. Unlike an array, such a string can be the key of a map, and needs no buffer. */
export type ByteString = string;

export function byteString(bytes: Uint8Array): ByteString {
  if (bytes.length <= charsPerCall) return Reflect.apply(String.fromCharCode, undefined, bytes);
  return byteString(bytes.subarray(0, bytes.length >>> 1)) + byteString(bytes.subarray(bytes.length >>> 1));
}

/** An array for each length of a name. Filling one is faster than creating a view. */
const charCodes = Array.from({ length: 256 }, (): number[] => []);

export function byteStringAt(bytes: Uint8Array, start: number, length: number): ByteString {
  const codes = charCodes[length];
  if (codes === undefined) return byteString(bytes.subarray(start, start + length));
  for (let at = 0; at < length; at++) codes[at] = bytes[start + at] ?? 0;
  return String.fromCharCode.apply(undefined, codes);
}

/** Returns the position after the bytes. The caller checks the bounds. */
export function writeByteString(text: ByteString, into: Uint8Array, at: number): number {
  for (let i = 0; i < text.length; i++) into[at + i] = text.charCodeAt(i);
  return at + text.length;
}

export function bytesIn(text: ByteString): Uint8Array {
  const bytes = new Uint8Array(text.length);
  writeByteString(text, bytes, 0);
  return bytes;
}
