/**
 * Parses HTTP/2 frames from chunks of any size, and writes frame headers (RFC 9113, sections 4 and 6).
 * @module
 */
import { assert } from "../../base/assert.ts";
import { readUint32, writeUint32 } from "../../base/big-endian.ts";
import { ConnectionError, ErrorCode } from "./errors.ts";

export const FrameType = {
  data: 0x0,
  headers: 0x1,
  priority: 0x2,
  resetStream: 0x3,
  settings: 0x4,
  pushPromise: 0x5,
  ping: 0x6,
  goAway: 0x7,
  windowUpdate: 0x8,
  continuation: 0x9,
} as const;

export const Flag = { endStream: 0x1, acknowledge: 0x1, endHeaders: 0x4, padded: 0x8, priority: 0x20 } as const;

export const frameHeaderBytes = 9;

/** The default and minimum of SETTINGS_MAX_FRAME_SIZE. */
export const frameMinMaxBytes = 16_384;

/** Stream ids, windows and their increments have 31 bits. */
export const max31Bits = 0x7fff_ffff;

const noBytes: Uint8Array = new Uint8Array(0);

/**
 * Splits received data into frames. A frame that arrives in one chunk is not copied. A frame that is split across
 * chunks is assembled in a new array, which is never reused. So views of a payload stay valid.
 */
export class FrameReader {
  // The public fields describe the frame that `next` found. Its payload is `bytes[start, end)`.
  type = 0;
  flags = 0;
  streamId = 0;
  bytes = noBytes;
  start = 0;
  end = 0;

  readonly #payloadMaxBytes: number;
  #input = noBytes;
  #at = 0;
  /** Collects the header of a frame that is split across chunks. */
  readonly #header = new Uint8Array(frameHeaderBytes);
  #headerFilled = 0;
  /** Collects the payload of a frame that is split across chunks. */
  #payload = noBytes;
  #payloadFilled = 0;

  constructor(payloadMaxBytes: number) {
    this.#payloadMaxBytes = payloadMaxBytes;
  }

  /** Adds received bytes, which must not change afterwards. Call it only after `next` has returned false. */
  push(bytes: Uint8Array): void {
    assert(this.#at === this.#input.length, "all frames of the previous input were read");
    this.#input = bytes;
    this.#at = 0;
  }

  /**
   * Moves to the next frame. Returns false if more bytes are needed.
   * @throws {ConnectionError} if the frame is too large, as soon as its header says so.
   */
  next(): boolean {
    const input = this.#input;
    const start = this.#at + frameHeaderBytes;
    if (this.#headerFilled > 0 || start > input.length) return this.#assemble();
    const payloadBytes = this.#readHeader(input, this.#at);
    if (start + payloadBytes > input.length) return this.#assemble();
    this.bytes = input;
    this.start = start;
    this.end = start + payloadBytes;
    this.#at = this.end;
    return true;
  }

  #assemble(): boolean {
    const input = this.#input;
    while (this.#headerFilled < frameHeaderBytes) {
      if (this.#at === input.length) return this.#needMore();
      this.#header[this.#headerFilled++] = input[this.#at++] ?? 0;
      if (this.#headerFilled < frameHeaderBytes) continue;
      this.#payload = new Uint8Array(this.#readHeader(this.#header, 0));
      this.#payloadFilled = 0;
    }
    const payload = this.#payload;
    const count = Math.min(payload.length - this.#payloadFilled, input.length - this.#at);
    payload.set(input.subarray(this.#at, this.#at + count), this.#payloadFilled);
    this.#payloadFilled += count;
    this.#at += count;
    if (this.#payloadFilled < payload.length) return this.#needMore();
    // The type, flags and stream id from `#readHeader` are still valid: no other frame came in between.
    this.bytes = payload;
    this.start = 0;
    this.end = payload.length;
    this.#headerFilled = 0;
    this.#payload = noBytes;
    return true;
  }

  /** Releases the input: a connection may be idle for a long time. */
  #needMore(): false {
    this.bytes = noBytes;
    this.#input = noBytes;
    this.#at = 0;
    return false;
  }

  /** Returns the length of the payload. */
  #readHeader(from: Uint8Array, at: number): number {
    const payloadBytes = ((from[at] ?? 0) << 16) | ((from[at + 1] ?? 0) << 8) | (from[at + 2] ?? 0);
    if (payloadBytes > this.#payloadMaxBytes) {
      const message = `a frame has ${payloadBytes} bytes, more than SETTINGS_MAX_FRAME_SIZE (${this.#payloadMaxBytes})`;
      throw new ConnectionError(ErrorCode.frameSizeError, message);
    }
    this.type = from[at + 3] ?? 0;
    this.flags = from[at + 4] ?? 0;
    this.streamId = readUint32(from, at + 5) & max31Bits;
    return payloadBytes;
  }
}

/** Writes a frame's header at `at`; returns the position of its payload. */
export function writeFrameHeader(
  into: Uint8Array,
  at: number,
  payloadBytes: number,
  type: number,
  flags: number,
  streamId: number,
): number {
  into[at] = payloadBytes >>> 16;
  into[at + 1] = payloadBytes >>> 8;
  into[at + 2] = payloadBytes;
  into[at + 3] = type;
  into[at + 4] = flags;
  return writeUint32(into, at + 5, streamId);
}
