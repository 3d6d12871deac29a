/**
 * Collects the frames that a connection has to write, in a few large arrays.
 * @module
 */
import { writeUint32 } from "../../base/big-endian.ts";
import { borrowBytes } from "../../base/buffer-pool.ts";
import { FrameType, frameHeaderBytes, writeFrameHeader } from "./frames.ts";

const blockMinBytes = 4096;
/** A larger block is not kept between writes: the connection may be idle for a long time. */
const keptMaxBytes = 1 << 16;
const copiedMaxBytes = 1 << 14;
/** Size of the blocks for bulk output: a little more than a connection collects for one write. */
const bulkBytes = 320 << 10;
const noBytes: Uint8Array = new Uint8Array(0);
const encoder = new TextEncoder();

export class FrameWriter {
  /** The block that holds the last frame. */
  block = noBytes;
  /** Bytes that were written since the last `take`. */
  bytes = 0;
  /**
   * Number of bytes that the last `take` returned. Used to size the next block, so that the next output fits into one
   * block and needs only one socket write.
   */
  #lastBytes = 0;
  #full: Uint8Array[] = [];
  /**
   * `block[#start, #end)` was written since the last `take`. The bytes before `#start` were returned by an earlier
   * `take`, and must not change: the socket may still be sending them.
   */
  #start = 0;
  #end = 0;

  /** Begins a frame. The caller must immediately write the payload into `block`, at the returned position. */
  begin(type: number, flags: number, streamId: number, payloadBytes: number): number {
    const bytes = frameHeaderBytes + payloadBytes;
    const neededBytes = this.bytes === 0 ? Math.max(bytes, this.#lastBytes) : bytes;
    if (this.#end + neededBytes > this.block.length) this.#addBlock(bytes);
    const at = this.#end;
    this.#end += bytes;
    this.bytes += bytes;
    return writeFrameHeader(this.block, at, payloadBytes, type, flags, streamId);
  }

  resetStream(streamId: number, errorCode: number): void {
    const at = this.begin(FrameType.resetStream, 0, streamId, 4);
    writeUint32(this.block, at, errorCode);
  }

  /** @param streamId 0 for the connection. */
  windowUpdate(streamId: number, moreBytes: number): void {
    const at = this.begin(FrameType.windowUpdate, 0, streamId, 4);
    writeUint32(this.block, at, moreBytes);
  }

  ping(flags: number, data: Uint8Array): void {
    const at = this.begin(FrameType.ping, flags, 0, 8);
    this.block.set(data, at);
  }

  /** @param lastStreamId Higher streams are not served, so the client may repeat their requests elsewhere. */
  goAway(lastStreamId: number, errorCode: number, message: string): void {
    const text = encoder.encode(message);
    const at = this.begin(FrameType.goAway, 0, 0, 8 + text.length);
    const codeAt = writeUint32(this.block, at, lastStreamId);
    this.block.set(text, writeUint32(this.block, codeAt, errorCode));
  }

  /** Returns the written bytes, in order. Once an array is sent, pass it to the buffer pool's `recycle`. */
  take(): Uint8Array[] {
    const taken = this.#full;
    if (this.#end > this.#start) taken.push(this.block.subarray(this.#start, this.#end));
    this.#full = [];
    this.#start = this.#end;
    this.#lastBytes = this.bytes;
    this.bytes = 0;
    if (this.block.length > keptMaxBytes) this.#useBlock(noBytes);
    return taken;
  }

  #addBlock(bytes: number): void {
    let written = this.block.subarray(this.#start, this.#end);
    // Copying a few bytes into the new block is cheaper than an extra socket write.
    if (written.length > copiedMaxBytes) {
      this.#full.push(written);
      written = noBytes;
    }
    const expectedBytes = Math.max(this.bytes, this.#lastBytes);
    const neededBytes = written.length + bytes;
    const isBulk = bytes > copiedMaxBytes || expectedBytes >= keptMaxBytes;
    // `take` gives up a bulk block instead of keeping it for later frames. So only one view of the block is ever
    // returned, and the block can be recycled as soon as that view is sent.
    if (isBulk) this.#useBlock(borrowBytes(Math.max(neededBytes, bulkBytes)));
    else
      this.#useBlock(new Uint8Array(Math.max(neededBytes, blockMinBytes, Math.min(4 * expectedBytes, keptMaxBytes))));
    this.block.set(written);
    this.#end = written.length;
  }

  #useBlock(block: Uint8Array): void {
    this.block = block;
    this.#start = 0;
    this.#end = 0;
  }
}
