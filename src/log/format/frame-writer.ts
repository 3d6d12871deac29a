/**
 * Builds journal frames. Recent frames stay in memory, so that their unflushed batches can be read without disk I/O.
 * @module
 */
import { putU16, putU32, putU64, roundUp } from "../../base/bytes.ts";
import type { Hash } from "../../host/hash.ts";
import { type FrameKind, formatVersion, frameHeader, type RecordKind, recordHeader } from "./format.ts";

/** Fields of a frame's header, except its length. */
export interface FrameFields {
  /** The synced size of the frame's file. Recovery treats a shorter file as truncated. */
  readonly allocatedBytes?: number;
  readonly kind: FrameKind;
  /** Number of journal files. */
  readonly files: number;
  readonly number: number;
  readonly incarnation: number;
  readonly freed: number;
  readonly diskId: Uint8Array;
  readonly crcKey: number;
}

/** A frame under construction. The size of `bytes` is the frame's maximum length. */
export class FrameBuilder {
  readonly bytes: Uint8Array;
  #length: number = frameHeader.bytes;
  #records = 0;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
  }

  get records(): number {
    return this.#records;
  }

  /** Whether records with bodies of these lengths fit together. */
  fits(...bodies: readonly number[]): boolean {
    let needed = 0;
    for (const bodyBytes of bodies) needed += recordBytes(bodyBytes);
    return this.#length + needed <= this.bytes.length;
  }

  /** Adds a record, and returns the position of its body in `bytes`. The caller must fill all `bodyBytes`. */
  add(kind: RecordKind, group: number, logNumber: number, bodyBytes: number, flags = 0): number {
    const start = this.#length;
    const length = recordBytes(bodyBytes);
    this.bytes[start + recordHeader.kindAt] = kind;
    this.bytes[start + recordHeader.flagsAt] = flags;
    putU16(this.bytes, start + recordHeader.logNumberAt, logNumber);
    putU32(this.bytes, start + recordHeader.lengthAt, length);
    putU64(this.bytes, start + recordHeader.groupAt, group);
    const body = start + recordHeader.bytes;
    this.bytes.fill(0, body + bodyBytes, start + length);
    this.#length = start + length;
    this.#records += 1;
    return body;
  }

  /** Writes the header. Returns the bytes to write to the file, padded to a multiple of 4 KiB. */
  finish(fields: FrameFields, hash: Hash): Uint8Array {
    const { bytes } = this;
    bytes.fill(0, 0, frameHeader.bytes);
    putU32(bytes, frameHeader.magicAt, frameHeader.magic);
    putU32(bytes, frameHeader.lengthAt, this.#length);
    bytes[frameHeader.versionAt] = formatVersion;
    bytes[frameHeader.kindAt] = fields.kind;
    putU16(bytes, frameHeader.filesAt, fields.files);
    putU64(bytes, frameHeader.numberAt, fields.number);
    putU64(bytes, frameHeader.incarnationAt, fields.incarnation);
    putU64(bytes, frameHeader.freedAt, fields.freed);
    bytes.set(fields.diskId, frameHeader.diskIdAt);
    putU32(bytes, frameHeader.recordsAt, this.#records);
    putU32(bytes, frameHeader.allocatedAt, fields.allocatedBytes ?? 0);
    putU32(bytes, frameHeader.crcAt, hash.crc32(bytes.subarray(frameHeader.magicAt, this.#length), fields.crcKey));
    const padded = roundUp(this.#length, frameHeader.border);
    bytes.fill(0, this.#length, padded);
    return bytes.subarray(0, padded);
  }
}

/** Length of a record with a body of `bodyBytes`. */
export function recordBytes(bodyBytes: number): number {
  return recordHeader.bytes + roundUp(bodyBytes, 8);
}

/**
 * A circular buffer for the newest frames.
 *
 * A logical position counts bytes in the journal, and never wraps. A frame at logical position p is stored contiguously
 * from p modulo the capacity. If the frame reaches beyond the capacity, it continues in a slack area at the end of the
 * buffer.
 */
export class FrameArena {
  readonly #memory: Uint8Array;
  readonly #capacity: number;
  readonly #frameMaxBytes: number;
  /** The range of logical positions that is stored in the slack area. `#slackStart` is a multiple of the capacity. */
  #slackStart = -1;
  #slackEnd = -1;
  /** Logical position of the frame that is being built. */
  #head = 0;
  /** The first logical position written since the folder was opened. */
  readonly #first: number;

  /**
   * @param options `capacity` and `frameMaxBytes` must be multiples of 4 KiB. Positions before `first` are not in
   * memory.
   */
  constructor(options: { capacity: number; frameMaxBytes: number; first: number }) {
    this.#capacity = options.capacity;
    this.#frameMaxBytes = options.frameMaxBytes;
    this.#memory = new Uint8Array(options.capacity + options.frameMaxBytes);
    this.#first = options.first;
    this.#head = options.first;
  }

  /** Begins a frame at a logical position, with at most `maxBytes`. */
  begin(position: number, maxBytes: number): FrameBuilder {
    this.#head = position;
    const start = position % this.#capacity;
    return new FrameBuilder(this.#memory.subarray(start, start + Math.min(maxBytes, this.#frameMaxBytes)));
  }

  /** Records the length of the most recent frame, once it is written. */
  end(bytes: number): void {
    const border = (Math.floor(this.#head / this.#capacity) + 1) * this.#capacity;
    if (this.#head + bytes <= border) return;
    this.#slackStart = border;
    this.#slackEnd = this.#head + bytes;
  }

  /** A view of the bytes at a logical position, valid until the next `await`; `undefined` if overwritten. */
  bytesAt(position: number, length: number): Uint8Array | undefined {
    // The readable window is two frames smaller than the capacity. That excludes the frame being built, and an old
    // frame whose part in the slack area may have been overwritten.
    if (position < this.#first || position < this.#head - this.#capacity + 2 * this.#frameMaxBytes) return undefined;
    const inSlack = position >= this.#slackStart && position < this.#slackEnd;
    const start = (position % this.#capacity) + (inSlack ? this.#capacity : 0);
    return this.#memory.subarray(start, start + length);
  }
}
