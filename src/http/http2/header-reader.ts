/**
 * Reads header blocks from HEADERS and CONTINUATION frames.
 * @module
 */
import { readUint32 } from "../../base/big-endian.ts";
import { ConnectionError, ErrorCode, frameSizeError, protocolError } from "./errors.ts";
import { Flag, type FrameReader, FrameType, frameHeaderBytes, max31Bits } from "./frames.ts";
import type { HeaderField } from "./header-table.ts";
import { HeaderDecoder, tableDefaultBytes } from "./hpack.ts";
import type { Http2Options } from "./options.ts";

const noBytes: Uint8Array = new Uint8Array(0);

export class HeaderReader {
  /** The stream that the latest header block belongs to. */
  streamId = 0;
  isEnd = false;
  /** The fields of the last complete header block; undefined if they exceeded `headersMaxBytes`. */
  fields: readonly HeaderField[] | undefined;

  readonly #headersMaxBytes: number;
  readonly #decoder: HeaderDecoder;
  /** Whether a CONTINUATION frame must follow. If so, `#block` holds the fragments received so far. */
  #isIncomplete = false;
  #block = noBytes;
  #blockBytes = 0;
  #blockFrames = 0;

  constructor({ headersMaxBytes }: Http2Options) {
    this.#headersMaxBytes = headersMaxBytes;
    this.#decoder = new HeaderDecoder({ headersMaxBytes, tableMaxBytes: tableDefaultBytes });
  }

  /** The memory of an incomplete header block. */
  get heldBytes(): number {
    return this.#block.length;
  }

  /** No other frame may come between the parts of a header block. */
  checkOrder({ type, streamId }: FrameReader): void {
    const isContinuation = type === FrameType.continuation;
    if (this.#isIncomplete && !(isContinuation && streamId === this.streamId)) {
      throw protocolError(`another frame interrupts the headers of stream ${this.streamId}`);
    }
    if (isContinuation && !this.#isIncomplete) throw protocolError("CONTINUATION does not follow HEADERS");
  }

  /** Takes a HEADERS or CONTINUATION frame; returns whether the headers are complete. */
  read(frame: FrameReader): boolean {
    if (frame.type === FrameType.headers) this.#begin(frame);
    const isComplete = (frame.flags & Flag.endHeaders) !== 0;
    if (isComplete && !this.#isIncomplete) {
      this.fields = this.#decoder.decode(frame.bytes, frame.start, frame.end);
      return true;
    }
    this.#addFragment(frame);
    if (!isComplete) return false;
    this.fields = this.#decoder.decode(this.#block, 0, this.#blockBytes);
    this.#isIncomplete = false;
    this.#block = noBytes;
    this.#blockBytes = 0;
    this.#blockFrames = 0;
    return true;
  }

  #begin(frame: FrameReader): void {
    const { flags, streamId } = frame;
    if (streamId % 2 === 0) throw protocolError(`a client can't open stream ${streamId}`);
    this.streamId = streamId;
    this.isEnd = (flags & Flag.endStream) !== 0;
    trimPadding(frame);
    if ((flags & Flag.priority) === 0) return;
    if (frame.end - frame.start < 5) throw frameSizeError("HEADERS");
    checkDependency(frame);
    frame.start += 5;
  }

  #addFragment({ bytes, start, end }: FrameReader): void {
    this.#isIncomplete = true;
    this.#blockFrames++;
    const at = this.#blockBytes;
    this.#blockBytes += end - start;
    // Slightly oversized headers are read to the end, and get an error response. Headers of more than twice the limit
    // end the connection at once.
    if (this.#blockBytes + frameHeaderBytes * this.#blockFrames > 2 * this.#headersMaxBytes) {
      const message = `the headers of a call are much larger than headersMaxBytes (${this.#headersMaxBytes})`;
      throw new ConnectionError(ErrorCode.enhanceYourCalm, message);
    }
    if (this.#blockBytes > this.#block.length) {
      const larger = new Uint8Array(
        Math.max(this.#blockBytes, 2 * Math.min(this.#block.length, this.#headersMaxBytes)),
      );
      larger.set(this.#block);
      this.#block = larger;
    }
    this.#block.set(bytes.subarray(start, end), at);
  }
}

/** Removes the padding of a DATA or HEADERS frame. */
export function trimPadding(frame: FrameReader): void {
  if ((frame.flags & Flag.padded) === 0) return;
  if (frame.start === frame.end) throw frameSizeError("a padded frame");
  const paddingBytes = frame.bytes[frame.start++] ?? 0;
  frame.end -= paddingBytes;
  if (frame.end < frame.start) throw protocolError("the padding of a frame is longer than the frame");
}

/** Priorities are ignored, but a stream that depends on itself is an error. */
export function checkDependency({ streamId, bytes, start }: FrameReader): void {
  if ((readUint32(bytes, start) & max31Bits) === streamId) throw protocolError(`stream ${streamId} depends on itself`);
}
