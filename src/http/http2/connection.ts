/**
 * The HTTP/2 protocol logic that the client and the server share (RFC 9113). It turns received frames into events, and
 * produces the bytes to write. It has no socket and no clock. A *call* is one HTTP/2 stream.
 *
 * The owner (the code that holds the socket) passes received bytes to `receive`. The owner also flushes the output, by
 * calling `take` and writing the result until `take` returns nothing. A flush is due at the end of each event loop
 * iteration with any activity, and whenever the socket becomes writable again.
 * @module
 */
import { assert } from "../../base/assert.ts";
import { readUint32 } from "../../base/big-endian.ts";
import { ConnectionError, ErrorCode, flowControlError, frameSizeError, protocolError, StreamError } from "./errors.ts";
import { FrameWriter } from "./frame-writer.ts";
import { Flag, FrameReader, FrameType, frameMinMaxBytes, max31Bits } from "./frames.ts";
import { checkDependency, HeaderReader, trimPadding } from "./header-reader.ts";
import type { HeaderField } from "./header-table.ts";
import type { HeaderBlock } from "./hpack.ts";
import type { Http2Options } from "./options.ts";
import { Sender, windowDefaultBytes } from "./sender.ts";
import { type PeerSettings, readSettings } from "./settings.ts";
import type { Stream, StreamEvents } from "./stream.ts";

const encoder = new TextEncoder();

/** The first bytes that a client sends. */
export const preface = encoder.encode("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");

const noFields: readonly HeaderField[] = [];

/** The data of a ping that checks whether the other side is alive. */
const keepAlive = encoder.encode("  alive?");

/** Events of a connection, on either side. */
export interface ConnectionEvents {
  /**
   * The last event, after `onClose` of each call. The owner writes the output of `take` and closes the socket.
   * @param error The other side's protocol violation, if that is the reason.
   */
  onClose(error: ConnectionError | undefined): void;
}

interface WindowOwner {
  /** Whether a call's receive window may grow. By default, it may. */
  mayWiden?(): boolean;
}

export abstract class Http2Connection<Events extends StreamEvents = StreamEvents> {
  protected readonly options: Http2Options;
  protected readonly writer = new FrameWriter();
  protected readonly sender: Sender<Events>;
  /** Nothing more can be received or sent. */
  isClosed = false;
  /** Open calls. */
  protected readonly streams = new Map<number, Stream<Events>>();
  /** The highest stream id that the client has opened. */
  protected lastStreamId = 0;
  /** The initial send window of a stream. */
  protected sendWindow = windowDefaultBytes;

  readonly #frames = new FrameReader(frameMinMaxBytes);
  readonly #headers: HeaderReader;
  /** Counts the calls of `receive`. */
  #inputNumber = 0;
  #hasSettings = false;
  /** The connection's remaining receive window. */
  #receiveWindow: number;
  /** Bytes that the next WINDOW_UPDATE will return to the connection's receive window. */
  #consumedBytes = 0;
  /** Control frames queued in reply to the other side since the last `take`. Flow control doesn't limit them. */
  protected replyCount = 0;
  /** Whether `receive` stopped before the end of its bytes. */
  hasBacklog = false;
  /** Streams for which `write` returned false, and which are waiting for `onWritable`. */
  readonly #writers = new Set<Stream<Events>>();

  /** @param blockStart Bytes to prepend to the first header block that is sent. */
  constructor(options: Http2Options, blockStart: HeaderBlock) {
    this.options = options;
    const { connectionWindowBytes, streamWindowBytes, streamWindowMaxBytes } = options;
    assert(streamWindowBytes <= streamWindowMaxBytes, "streamWindowBytes is above streamWindowMaxBytes");
    assert(streamWindowBytes >= windowDefaultBytes, `streamWindowBytes is below ${windowDefaultBytes}`);
    assert(connectionWindowBytes >= windowDefaultBytes, `connectionWindowBytes is below ${windowDefaultBytes}`);
    this.#headers = new HeaderReader(options);
    this.sender = new Sender(this.writer, options.outputMaxBytes, blockStart, (stream) => this.onSent(stream));
    this.#receiveWindow = connectionWindowBytes;
  }

  protected abstract readonly events: ConnectionEvents;
  /** Name of the other side in messages. */
  protected abstract readonly peer: "client" | "server";
  /** The highest id of a stream that the other side opened and this side accepted. It is sent in GOAWAY. */
  protected abstract readonly acceptedStreamId: number;
  protected abstract onHeaders(headers: HeaderReader): void;
  protected abstract onSettings(settings: PeerSettings): void;
  protected abstract onGoAway(lastStreamId: number, errorCode: number, message: string): void;
  /** The other side has answered a ping. */
  protected abstract onPong(data: Uint8Array): void;
  /** All output of a stream has been handed over for writing. */
  protected abstract onSent(stream: Stream<Events>): void;
  /** The other side has ended a stream, but this side hasn't ended it yet. */
  protected abstract onReceived(stream: Stream<Events>): void;
  protected abstract onStreamClosed(stream: Stream<Events>): void;
  /** Whether data for a closed stream is valid, because it was sent before the other side learned of the closure. */
  protected abstract isLate(streamId: number): boolean;

  /** Open calls, which count toward the limit of concurrent streams. */
  get callCount(): number {
    return this.streams.size;
  }

  /** The memory of headers that have arrived in part. */
  get partialHeadersBytes(): number {
    return this.#headers.heldBytes;
  }

  /** Whether replies to received frames were queued since the last `take`. */
  get hasReplies(): boolean {
    return this.replyCount > 0;
  }

  /**
   * Processes received bytes. They must not change afterwards: `onData` passes on views of them. If `hasReplies` is
   * true, write the pending output before this call. Otherwise the unsent replies accumulate, and may exceed
   * `controlFramesMax` although the other side is reading.
   * @param overheadMax Stops after this many frames that bring no call forward, such as resets, pings and rejected
   * requests. Then `hasBacklog` is true, and `receiveBacklog` must finish before more bytes are passed.
   */
  receive(bytes: Uint8Array, overheadMax = Number.POSITIVE_INFINITY): void {
    if (this.isClosed) return;
    const { controlFramesMax } = this.options;
    if (this.replyCount > controlFramesMax) {
      const message = `the ${this.peer} is not reading: unsent replies exceed controlFramesMax (${controlFramesMax})`;
      this.fail(new ConnectionError(ErrorCode.enhanceYourCalm, message));
      return;
    }
    this.#inputNumber++;
    this.#frames.push(bytes);
    this.receiveBacklog(overheadMax);
  }

  /** Continues where `receive` stopped. */
  receiveBacklog(overheadMax: number): void {
    const frame = this.#frames;
    let overhead = 0;
    while (!this.isClosed && overhead < overheadMax) {
      const { replyCount } = this;
      if (!this.#receiveFrame()) break;
      const isUseful = frame.type === FrameType.headers || (frame.type === FrameType.data && frame.end > frame.start);
      if (!isUseful || this.replyCount > replyCount) overhead++;
    }
    this.hasBacklog = overhead === overheadMax && !this.isClosed;
    this.#notifyWriters();
  }

  /** Returns the bytes to write now. While the socket is writable, call this repeatedly until it returns nothing. */
  take(): Uint8Array[] {
    const taken = this.writer.take();
    this.replyCount = 0;
    if (!this.isClosed) {
      this.sender.sendWaiting();
      this.#notifyWriters();
    }
    return taken;
  }

  /**
   * Sends a part of the body. Like `reset`, it does nothing if the call is over.
   * @param chunk Must not change afterwards: it stays queued until flow control lets it be sent.
   * @returns Whether more can be sent immediately. If not, wait for `onWritable`.
   */
  write(streamId: number, chunk: Uint8Array): boolean {
    const stream = this.streams.get(streamId);
    if (!stream?.canSend) return true;
    assert(stream.hasBegun, "the headers are sent before the body");
    if (chunk.length > 0) {
      stream.chunks.push(chunk);
      // If earlier chunks are still queued, this chunk is sent after them.
      if (stream.chunks.length === 1) this.sender.send(stream);
    }
    if (this.#isWritable(stream)) return true;
    this.#writers.add(stream);
    return false;
  }

  /** Ends a call early. */
  reset(streamId: number, errorCode: number): void {
    const stream = this.liveStream(streamId);
    if (stream !== undefined) this.resetStream(stream, errorCode);
  }

  /**
   * Reports that the owner now counts `bytes` of a call's unprocessed data against its own memory limit. They stop
   * counting toward the connection's window, but still count toward the call's window until `consumed`. So the other
   * side may send that many more bytes in other calls.
   */
  claimed(streamId: number, bytes: number): void {
    const stream = this.streams.get(streamId);
    if (stream !== undefined) this.#claim(stream, bytes);
  }

  /**
   * Reports that the owner has processed `bytes` of a call, so the other side may send that many more.
   * @returns Whether there is something to write.
   */
  consumed(streamId: number, bytes: number, owner?: WindowOwner): boolean {
    const stream = this.streams.get(streamId);
    if (stream === undefined || this.isClosed) return false;
    assert(bytes <= stream.unreadBytes, "more was consumed than received");
    stream.unreadBytes -= bytes;
    if (stream.unclaimedBytes > stream.unreadBytes) this.#claim(stream, stream.unclaimedBytes - stream.unreadBytes);
    return this.#extendStreamWindow(stream, owner);
  }

  /** Checks whether the other side is alive. */
  ping(): void {
    if (!this.isClosed) this.writer.ping(0, keepAlive);
  }

  /** Ends the connection and all its calls at once, and tells the other side why. */
  goAway(message: string): void {
    if (this.isClosed) return;
    this.writer.goAway(this.acceptedStreamId, ErrorCode.noError, message);
    this.close(undefined);
  }

  /** The socket is gone. */
  disconnected(): void {
    if (!this.isClosed) this.close(undefined);
  }

  /** Returns false if more bytes are needed. */
  #receiveFrame(): boolean {
    try {
      if (!this.#frames.next()) return false;
      this.#onFrame(this.#frames);
    } catch (error) {
      if (error instanceof StreamError) this.#onStreamError(error);
      else if (error instanceof ConnectionError) this.fail(error);
      else throw error;
    }
    return true;
  }

  #onFrame(frame: FrameReader): void {
    const { type } = frame;
    if (!this.#hasSettings && type !== FrameType.settings) throw protocolError("the first frame is not SETTINGS");
    this.#headers.checkOrder(frame);
    switch (type) {
      case FrameType.data:
        this.#onData(frame);
        break;
      case FrameType.headers:
      case FrameType.continuation:
        if (this.#headers.read(frame)) this.onHeaders(this.#headers);
        break;
      case FrameType.priority:
        this.#onPriority(frame);
        break;
      case FrameType.resetStream:
        this.#onResetStream(frame);
        break;
      case FrameType.settings:
        this.#onSettings(frame);
        break;
      case FrameType.pushPromise:
        throw protocolError(`a ${this.peer} can't push`);
      case FrameType.ping:
        this.#onPing(frame);
        break;
      case FrameType.goAway:
        this.#onGoAway(frame);
        break;
      case FrameType.windowUpdate:
        this.#onWindowUpdate(frame);
    }
  }

  #onData(frame: FrameReader): void {
    const { streamId } = frame;
    this.checkNotIdle("DATA", streamId);
    const frameBytes = frame.end - frame.start;
    this.#receiveWindow -= frameBytes;
    if (this.#receiveWindow < 0) throw flowControlError("DATA exceeds the window of the connection");
    trimPadding(frame);
    const stream = this.liveStream(streamId);
    if (stream === undefined || stream.isReceived) {
      this.#extendWindow(frameBytes);
      if (this.isLate(streamId)) return;
      throw new StreamError(streamId, ErrorCode.streamClosed);
    }
    const dataBytes = frame.end - frame.start;
    stream.unreadBytes += frameBytes;
    stream.unclaimedBytes += frameBytes;
    if (!stream.hasHead) throw new StreamError(streamId, ErrorCode.protocolError);
    stream.receiveWindow -= frameBytes;
    if (stream.receiveWindow < 0) throw new StreamError(streamId, ErrorCode.flowControlError);
    if (dataBytes < frameBytes) this.consumed(streamId, frameBytes - dataBytes);
    if (stream.missingBytes !== undefined) {
      stream.missingBytes -= dataBytes;
      if (stream.missingBytes < 0) throw new StreamError(streamId, ErrorCode.protocolError);
    }
    if (dataBytes > 0) stream.events?.onData(this.#dataOf(stream, frame));
    if ((frame.flags & Flag.endStream) !== 0 && !stream.isClosed) this.onEnd(stream, noFields);
  }

  /** A view retains the whole input, so a request gets copies until it has had a quarter of a large input. */
  #dataOf(stream: Stream<Events>, { bytes, start, end }: FrameReader): Uint8Array {
    if (this.peer === "server" || bytes.length <= frameMinMaxBytes) return bytes.subarray(start, end);
    if (stream.inputNumber !== this.#inputNumber) stream.inputBytes = 0;
    stream.inputNumber = this.#inputNumber;
    stream.inputBytes += end - start;
    return 4 * stream.inputBytes < bytes.length ? bytes.slice(start, end) : bytes.subarray(start, end);
  }

  /** The other side has ended a stream. */
  protected onEnd(stream: Stream<Events>, trailers: readonly HeaderField[]): void {
    stream.checkLength();
    stream.isReceived = true;
    stream.events?.onEnd(trailers);
    if (stream.isClosed) return;
    if (stream.isSent) this.closeStream(stream, undefined);
    else this.onReceived(stream);
  }

  #onPriority(frame: FrameReader): void {
    if (frame.streamId === 0) throw protocolError("PRIORITY is on stream 0");
    if (frame.end - frame.start === 5) checkDependency(frame);
    else if (this.streams.has(frame.streamId)) throw new StreamError(frame.streamId, ErrorCode.frameSizeError);
    else throw frameSizeError("PRIORITY");
  }

  #onResetStream({ streamId, bytes, start, end }: FrameReader): void {
    this.checkNotIdle("RST_STREAM", streamId);
    if (end - start !== 4) throw frameSizeError("RST_STREAM");
    const stream = this.liveStream(streamId);
    if (stream === undefined) return;
    stream.isReceived = true;
    this.closeStream(stream, readUint32(bytes, start));
  }

  #onSettings(frame: FrameReader): void {
    if (frame.streamId !== 0) throw protocolError("SETTINGS is not on stream 0");
    if ((frame.flags & Flag.acknowledge) !== 0) {
      if (!this.#hasSettings) throw protocolError("the first frame acknowledges settings");
      if (frame.end > frame.start) throw frameSizeError("SETTINGS");
      return;
    }
    const settings = readSettings(frame);
    this.#hasSettings = true;
    // The other side enlarges its receive window only when it reads this acknowledgement. So the acknowledgement must
    // precede any data that needs the larger window.
    this.writer.begin(FrameType.settings, Flag.acknowledge, 0, 0);
    this.replyCount++;
    if (settings.windowBytes !== undefined) this.#resizeWindows(settings.windowBytes);
    this.onSettings(settings);
  }

  #resizeWindows(sendWindow: number): void {
    const moreBytes = sendWindow - this.sendWindow;
    this.sendWindow = sendWindow;
    if (moreBytes === 0) return;
    for (const stream of this.streams.values()) {
      if (stream.isClosed) continue;
      stream.sendWindow += moreBytes;
      if (stream.sendWindow > max31Bits) throw flowControlError(`SETTINGS overflows the window of stream ${stream.id}`);
      if (stream.hasOutput) this.sender.send(stream);
    }
  }

  #onPing({ streamId, flags, bytes, start, end }: FrameReader): void {
    if (streamId !== 0) throw protocolError("PING is not on stream 0");
    if (end - start !== 8) throw frameSizeError("PING");
    const data = bytes.subarray(start, end);
    if ((flags & Flag.acknowledge) === 0) {
      this.writer.ping(Flag.acknowledge, data);
      this.replyCount++;
    } else this.onPong(data);
  }

  #onGoAway({ streamId, bytes, start, end }: FrameReader): void {
    if (streamId !== 0) throw protocolError("GOAWAY is not on stream 0");
    if (end - start < 8) throw frameSizeError("GOAWAY");
    const message = new TextDecoder().decode(bytes.subarray(start + 8, end));
    this.onGoAway(readUint32(bytes, start) & max31Bits, readUint32(bytes, start + 4), message);
  }

  #onWindowUpdate({ streamId, bytes, start, end }: FrameReader): void {
    if (end - start !== 4) throw frameSizeError("WINDOW_UPDATE");
    const moreBytes = readUint32(bytes, start) & max31Bits;
    if (streamId === 0) {
      if (moreBytes === 0) throw protocolError("WINDOW_UPDATE has an increment of 0");
      if (this.sender.extendWindow(moreBytes)) return;
      throw flowControlError("WINDOW_UPDATE overflows the window of the connection");
    }
    this.checkNotIdle("WINDOW_UPDATE", streamId);
    const stream = this.liveStream(streamId);
    if (stream === undefined) return;
    if (moreBytes === 0) throw new StreamError(streamId, ErrorCode.protocolError);
    stream.sendWindow += moreBytes;
    if (stream.sendWindow > max31Bits) throw new StreamError(streamId, ErrorCode.flowControlError);
    if (stream.hasOutput) this.sender.send(stream);
  }

  /** Undefined if the stream is unknown or closed. */
  protected liveStream(streamId: number): Stream<Events> | undefined {
    const stream = this.streams.get(streamId);
    return stream?.isClosed ? undefined : stream;
  }

  protected checkNotIdle(frame: string, streamId: number): void {
    const wasOpened = streamId % 2 === 1 && streamId <= this.lastStreamId;
    if (!wasOpened) throw protocolError(`${frame} for stream ${streamId}, which is not open`);
  }

  /** Handles a stream error. The stream may be closed, or may never have been opened. */
  #onStreamError({ streamId, code }: StreamError): void {
    this.replyCount++;
    const stream = this.liveStream(streamId);
    if (stream === undefined) this.writeReset(streamId, code);
    else this.resetStream(stream, code);
  }

  protected resetStream(stream: Stream<Events>, errorCode: number): void {
    this.writeReset(stream.id, errorCode);
    this.closeStream(stream, errorCode);
  }

  protected writeReset(streamId: number, errorCode: number): void {
    this.writer.resetStream(streamId, errorCode);
  }

  protected closeStream(stream: Stream<Events>, errorCode: number | undefined): void {
    stream.isClosed = true;
    stream.errorCode = errorCode;
    this.sender.drop(stream);
    if (this.#writers.size > 0) this.#writers.delete(stream);
    stream.events?.onClose(errorCode);
    this.onStreamClosed(stream);
  }

  /** Forgets a closed stream. Its unread data no longer counts toward the connection's window. */
  protected remove(stream: Stream<Events>): boolean {
    if (!this.streams.delete(stream.id)) return false;
    // In Bun, a long-lived map keeps its deleted entries until a full collection. They must not keep whole calls.
    stream.events = undefined;
    if (stream.unclaimedBytes > 0) this.#extendWindow(stream.unclaimedBytes);
    return true;
  }

  protected fail(error: ConnectionError): void {
    this.writer.goAway(this.acceptedStreamId, error.code, error.message);
    this.close(error);
  }

  protected close(error: ConnectionError | undefined): void {
    this.isClosed = true;
    for (const stream of this.streams.values()) {
      if (!stream.isClosed) this.closeStream(stream, error?.code ?? ErrorCode.cancel);
    }
    this.events.onClose(error);
  }

  #isWritable(stream: Stream<Events>): boolean {
    return stream.headers === undefined && stream.chunks.length === 0 && !this.sender.isFull;
  }

  #notifyWriters(): void {
    for (const stream of this.#writers) {
      if (!this.#isWritable(stream)) continue;
      this.#writers.delete(stream);
      stream.events?.onWritable();
    }
  }

  #claim(stream: Stream<Events>, bytes: number): void {
    assert(bytes <= stream.unclaimedBytes, "more was claimed than received");
    stream.unclaimedBytes -= bytes;
    this.#extendWindow(bytes);
  }

  /** Extends a call's receive window once half of the window is used up. Returns whether the window was extended. */
  #extendStreamWindow(stream: Stream<Events>, owner: WindowOwner | undefined): boolean {
    if (stream.isReceived || stream.isClosed) return false;
    const { receiveWindowFull: fullBytes, receiveWindow, unreadBytes } = stream;
    const usedBytes = fullBytes - receiveWindow - unreadBytes;
    if (usedBytes < fullBytes / 2) return false;
    // If the owner has read everything, the window may be the bottleneck, so double it, up to `streamWindowMaxBytes`.
    const grows = unreadBytes === 0 && owner?.mayWiden?.() !== false;
    const growthBytes = grows ? Math.min(fullBytes, this.options.streamWindowMaxBytes - fullBytes) : 0;
    stream.receiveWindowFull += growthBytes;
    stream.receiveWindow += usedBytes + growthBytes;
    this.writer.windowUpdate(stream.id, usedBytes + growthBytes);
    return true;
  }

  /** Returns `bytes` to the connection's receive window. The update is sent once half of the window can be returned. */
  #extendWindow(bytes: number): void {
    this.#consumedBytes += bytes;
    if (this.#consumedBytes < this.options.connectionWindowBytes / 2 || this.isClosed) return;
    this.writer.windowUpdate(0, this.#consumedBytes);
    this.#receiveWindow += this.#consumedBytes;
    this.#consumedBytes = 0;
  }
}
