/**
 * The sending half of a connection: turns the output of calls into frames, as far as the flow-control windows and the
 * output limit allow.
 * @module
 */
import { joinBytes } from "../../base/bytes.ts";
import type { FrameWriter } from "./frame-writer.ts";
import { Flag, FrameType, frameMinMaxBytes, max31Bits } from "./frames.ts";
import type { HeaderBlock } from "./hpack.ts";
import type { Stream, StreamEvents } from "./stream.ts";

/** The flow-control window of a connection or stream, until a setting or a WINDOW_UPDATE changes it. */
export const windowDefaultBytes = 65_535;

/** Maximum number of bytes that a call sends before the next waiting call sends. */
const burstMaxBytes = 4 * frameMinMaxBytes;

const noBytes: HeaderBlock = new Uint8Array(0);

export class Sender<Events extends StreamEvents> {
  readonly #writer: FrameWriter;
  readonly #outputMaxBytes: number;
  readonly #onSent: (stream: Stream<Events>) => void;
  /** Bytes to prepend to the next header block. */
  #blockStart: HeaderBlock;
  /** Send window of the connection. */
  #window = windowDefaultBytes;
  /** Streams with output that is blocked by the connection's window or by a full output buffer. */
  readonly #waiting = new Set<Stream<Events>>();

  /**
   * @param blockStart Bytes to prepend to the first header block.
   * @param onSent Called when all output of a stream is in the output buffer.
   */
  constructor(
    writer: FrameWriter,
    outputMaxBytes: number,
    blockStart: HeaderBlock,
    onSent: (stream: Stream<Events>) => void,
  ) {
    this.#blockStart = blockStart;
    this.#writer = writer;
    this.#outputMaxBytes = outputMaxBytes;
    this.#onSent = onSent;
  }

  get isFull(): boolean {
    return this.#writer.bytes >= this.#outputMaxBytes;
  }

  /** Sends the output of `stream`, or queues the stream if the output buffer is full. */
  send(stream: Stream<Events>, maxBytes = Number.POSITIVE_INFINITY): void {
    // An event of another stream may have closed this stream.
    if (stream.isClosed) return;
    if (this.isFull) this.#waiting.add(stream);
    else if (this.#sendParts(stream, maxBytes)) this.#onSent(stream);
  }

  /** Continues with the waiting streams, one after the other. */
  sendWaiting(): void {
    while (this.#waiting.size > 0 && !this.isFull) {
      const { bytes } = this.#writer;
      const streams = [...this.#waiting];
      this.#waiting.clear();
      for (const stream of streams) this.send(stream, burstMaxBytes);
      if (this.#writer.bytes === bytes) return;
    }
  }

  /** Drops the output of a stream. */
  drop(stream: Stream<Events>): void {
    stream.headers = undefined;
    stream.trailers = undefined;
    stream.chunks.length = 0;
    if (this.#waiting.size > 0) this.#waiting.delete(stream);
  }

  /** Applies the other side's WINDOW_UPDATE to the connection's window. Returns false if the window would overflow. */
  extendWindow(moreBytes: number): boolean {
    if (this.#window + moreBytes > max31Bits) return false;
    this.#window += moreBytes;
    this.sendWaiting();
    return true;
  }

  /** Returns whether the stream's output is complete. */
  #sendParts(stream: Stream<Events>, maxBytes: number): boolean {
    const { chunks, trailers, isOutputOver } = stream;
    const isEndInData = isOutputOver && trailers === undefined;
    if (stream.headers !== undefined) {
      const isEnd = isEndInData && chunks.length === 0;
      this.writeHeaders(stream.id, stream.headers, isEnd);
      stream.headers = undefined;
      if (isEnd) return true;
    }
    let leftBytes = maxBytes;
    for (let chunk = chunks[0]; chunk !== undefined; chunk = chunks[0]) {
      const isEnd = isEndInData && chunks.length === 1;
      const sentBytes = this.#writeData(stream, chunk, leftBytes, isEnd);
      leftBytes -= sentBytes;
      if (sentBytes < chunk.length) {
        chunks[0] = chunk.subarray(sentBytes);
        // A stream that has used up its own window is not queued: it continues after its next WINDOW_UPDATE.
        if (stream.sendWindow > 0) this.#waiting.add(stream);
        return false;
      }
      chunks.shift();
      if (isEnd) return true;
    }
    if (!isOutputOver) return false;
    if (trailers === undefined) this.#writer.begin(FrameType.data, Flag.endStream, stream.id, 0);
    else this.writeHeaders(stream.id, trailers, true);
    return true;
  }

  /** Writes as much as the windows and the output limit allow, and returns the number of bytes. */
  #writeData(stream: Stream<Events>, chunk: Uint8Array, maxBytes: number, isEnd: boolean): number {
    const endBytes = Math.min(chunk.length, maxBytes, stream.sendWindow, this.#window);
    let sentBytes = 0;
    while (sentBytes < endBytes && !this.isFull) {
      const frameBytes = Math.min(endBytes - sentBytes, frameMinMaxBytes);
      const isLast = isEnd && sentBytes + frameBytes === chunk.length;
      const at = this.#writer.begin(FrameType.data, isLast ? Flag.endStream : 0, stream.id, frameBytes);
      const isWhole = frameBytes === chunk.length;
      this.#writer.block.set(isWhole ? chunk : chunk.subarray(sentBytes, sentBytes + frameBytes), at);
      sentBytes += frameBytes;
    }
    stream.sendWindow -= sentBytes;
    this.#window -= sentBytes;
    return sentBytes;
  }

  /** Writes headers or trailers at once, because they aren't subject to flow control. */
  writeHeaders(streamId: number, block: HeaderBlock, isEnd: boolean): void {
    if (this.#blockStart.length > 0) {
      const whole = joinBytes([this.#blockStart, block]);
      this.#blockStart = noBytes;
      this.writeHeaders(streamId, whole, isEnd);
      return;
    }
    const endStream = isEnd ? Flag.endStream : 0;
    if (block.length <= frameMinMaxBytes) {
      const at = this.#writer.begin(FrameType.headers, Flag.endHeaders | endStream, streamId, block.length);
      this.#writer.block.set(block, at);
      return;
    }
    for (let start = 0; start < block.length; start += frameMinMaxBytes) {
      const part = block.subarray(start, start + frameMinMaxBytes);
      const type = start === 0 ? FrameType.headers : FrameType.continuation;
      const endHeaders = start + part.length === block.length ? Flag.endHeaders : 0;
      const at = this.#writer.begin(type, start === 0 ? endStream : endHeaders, streamId, part.length);
      this.#writer.block.set(part, at);
    }
  }
}
