/**
 * Reads the frames of a journal file, and finds valid frames beyond the first invalid one.
 * @module
 */
import { getU64, roundUp, sameBytes, viewOf } from "../../base/bytes.ts";
import type { DiskFile } from "../../host/disk.ts";
import type { Hash } from "../../host/hash.ts";
import { FileWindow } from "../disk/file-window.ts";
import { newerVersion } from "./batch-reader.ts";
import { FrameKind, formatVersion, frameHeader, RecordKind, recordHeader } from "./format.ts";

/** A valid frame. `bytes` is a view that is valid until the next frame is read. */
export interface Frame {
  readonly kind: FrameKind;
  readonly number: number;
  readonly incarnation: number;
  readonly freed: number;
  /** Number of journal files when the frame was written. */
  readonly files: number;
  /** Synced size of the frame's file before the frame was written; 0 if the writer didn't record it. */
  readonly allocatedBytes: number;
  /** Position in the file. For a replay, it is converted to a position in the whole journal (a ring position). */
  readonly position: number;
  readonly bytes: Uint8Array;
}

/** One record of a frame. */
export interface FrameRecord {
  readonly kind: RecordKind;
  readonly flags: number;
  readonly logNumber: number;
  readonly group: number;
  /** The body with its padding. */
  readonly body: Uint8Array;
  /** Position of the body, counted in the same way as `Frame.position`. */
  readonly position: number;
}

/** The values that distinguish this journal's frames from those of other journals. */
export interface FrameOwner {
  readonly diskId: Uint8Array;
  readonly crcKey: number;
}

const kinds: readonly FrameKind[] = Object.values(FrameKind);
/** Record kinds, indexed by their numeric value. */
const recordKinds: readonly (RecordKind | undefined)[] = [
  undefined,
  ...Object.values(RecordKind).sort((a, b) => a - b),
];

/** Reads one journal file. Uses `windowBytes` of memory, or more if a frame is larger. */
export class FrameReader {
  readonly #file: DiskFile;
  readonly #owner: FrameOwner;
  readonly #hash: Hash;
  readonly #windowBytes: number;

  constructor(file: DiskFile, owner: FrameOwner, hash: Hash, windowBytes = 8 << 20) {
    this.#file = file;
    this.#owner = owner;
    this.#hash = hash;
    this.#windowBytes = windowBytes;
  }

  /** Valid frames with consecutive numbers, from the start of the file on. */
  async *frames(): AsyncGenerator<Frame> {
    const fileBytes = await this.#file.size();
    const window = new FileWindow(this.#file, fileBytes, this.#windowBytes);
    let position = 0;
    let next: number | undefined;
    for (;;) {
      const frame = await this.#frameAt(window, position);
      if (!frame || (next !== undefined && frame.number !== next)) return;
      yield frame;
      next = frame.number + 1;
      position += roundUp(viewOf(frame.bytes).getUint32(frameHeader.lengthAt, true), frameHeader.border);
    }
  }

  /** The valid frame at a position, if there is one. Reads nothing else. */
  async frameAt(position: number): Promise<Frame | undefined> {
    return await this.#frameAt(new FileWindow(this.#file, await this.#file.size(), 0), position);
  }

  /**
   * The first valid frame at or after `from` whose number is above `number`. A torn write is never followed by such a
   * frame, so finding one after an invalid frame proves corruption.
   */
  async validFrameBeyond(from: number, number: number): Promise<Frame | undefined> {
    for await (const frame of this.framesBeyond(from)) if (frame.number > number) return frame;
    return undefined;
  }

  /** All valid frames from `from` on, whatever their numbers. */
  async *framesBeyond(from: number): AsyncGenerator<Frame> {
    const fileBytes = await this.#file.size();
    const window = new FileWindow(this.#file, fileBytes, this.#windowBytes);
    for (let position = from; position < fileBytes; position += frameHeader.border) {
      const frame = await this.#frameAt(window, position);
      if (frame) yield frame;
    }
  }

  /** Reads a frame's number and length from the header at `position`. Doesn't verify the frame's checksum. */
  async headerAt(position: number): Promise<{ number: number; length: number } | undefined> {
    const header = await this.#ownHeaderAt(new FileWindow(this.#file, await this.#file.size(), 0), position);
    return (
      header && { number: getU64(header, frameHeader.numberAt), length: header.getUint32(frameHeader.lengthAt, true) }
    );
  }

  async #ownHeaderAt(window: FileWindow, position: number): Promise<DataView | undefined> {
    const header = await window.bytesAt(position, frameHeader.bytes);
    if (!header) return undefined;
    const view = viewOf(header);
    if (view.getUint32(frameHeader.magicAt, true) !== frameHeader.magic) return undefined;
    // rule frames-name-their-disk: otherwise the journal of another disk could pass for this disk's
    if (!sameBytes(header.subarray(frameHeader.diskIdAt, frameHeader.diskIdAt + 16), this.#owner.diskId))
      return undefined;
    return view;
  }

  async #frameAt(window: FileWindow, position: number): Promise<Frame | undefined> {
    const header = await this.#ownHeaderAt(window, position);
    const length = header?.getUint32(frameHeader.lengthAt, true) ?? 0;
    if (length < frameHeader.bytes) return undefined;
    const bytes = await window.bytesAt(position, length);
    if (!bytes) return undefined;
    const whole = viewOf(bytes);
    const crc = this.#hash.crc32(bytes.subarray(frameHeader.magicAt), this.#owner.crcKey);
    if (whole.getUint32(frameHeader.crcAt, true) !== crc) return undefined;
    const kind = kinds.find((known) => known === whole.getUint8(frameHeader.kindAt));
    if (whole.getUint8(frameHeader.versionAt) !== formatVersion || kind === undefined) {
      throw newerVersion(`The journal frame at ${position}`);
    }
    return {
      kind,
      number: getU64(whole, frameHeader.numberAt),
      incarnation: getU64(whole, frameHeader.incarnationAt),
      freed: getU64(whole, frameHeader.freedAt),
      files: whole.getUint16(frameHeader.filesAt, true),
      allocatedBytes: whole.getUint32(frameHeader.allocatedAt, true),
      position,
      bytes,
    };
  }
}

/**
 * The records of a frame, in order.
 * @throws {DataFolderError} A record has an unknown kind, so a newer version wrote it.
 */
export function* recordsOf(frame: Frame): Generator<FrameRecord> {
  const { bytes } = frame;
  const view = viewOf(bytes);
  let at: number = frameHeader.bytes;
  while (at < bytes.length) {
    const kind = recordKinds[view.getUint8(at + recordHeader.kindAt)];
    if (kind === undefined)
      throw newerVersion(`A journal record of kind ${view.getUint8(at)} in frame ${frame.number}`);
    const end = at + view.getUint32(at + recordHeader.lengthAt, true);
    yield {
      kind,
      flags: view.getUint8(at + recordHeader.flagsAt),
      logNumber: view.getUint16(at + recordHeader.logNumberAt, true),
      group: getU64(view, at + recordHeader.groupAt),
      body: bytes.subarray(at + recordHeader.bytes, end),
      position: frame.position + at + recordHeader.bytes,
    };
    at = end;
  }
}
