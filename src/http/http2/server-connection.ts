/**
 * The server's side of an HTTP/2 connection.
 *
 * The code that owns the connection answers each call with `respond`, or with `start`, `write` and `end`.
 * @module
 */
import { assert } from "../../base/assert.ts";
import { sameBytes } from "../../base/bytes.ts";
import { type ConnectionEvents, Http2Connection, preface } from "./connection.ts";
import { ConnectionError, ErrorCode, headersTooLarge, protocolError, StreamError } from "./errors.ts";
import { max31Bits } from "./frames.ts";
import type { HeaderReader } from "./header-reader.ts";
import type { HeaderField } from "./header-table.ts";
import { type HeaderBlock, responseHeaders } from "./hpack.ts";
import { areTrailers, type RequestHead, requestHead } from "./message-head.ts";
import { defaultHttp2Options, type Http2Options } from "./options.ts";
import { writeSettings } from "./settings.ts";
import { Stream, type StreamEvents } from "./stream.ts";

/**
 * Events of one call. When the call is closed, its handler should end, and `ServerConnection.handlerEnded` must be
 * called.
 */
export interface CallEvents extends StreamEvents {
  /**
   * The response has been handed over for writing, but the client is still sending its request. `onData` continues to
   * receive the request body, because some clients lose the response if their request is stopped at once. To stop the
   * request, call `reset` with `noError`.
   */
  onAnswered(): void;
}

/** Events of a connection. */
export interface ServerEvents extends ConnectionEvents {
  /**
   * A call begins. The returned object receives its further events.
   * @param isEnd The request has no body: neither `onData` nor `onEnd` follows.
   */
  onRequest(streamId: number, request: RequestHead, isEnd: boolean): CallEvents;
}

export interface LeaveOptions {
  /** Closes the connection when its calls have ended. */
  readonly closes: boolean;
  /** Sends the GOAWAY at once, instead of waiting for the open calls to end. */
  readonly isOverdue: boolean;
}

const encoder = new TextEncoder();
const continueHeaders = responseHeaders(100, []);

/** Sets the size of the client's decoding table to 0, since responses don't use it. */
const tableUpdate = Uint8Array.of(0x20);

/** The data of the ping that follows the first GOAWAY. */
const drainPing = encoder.encode("  drain ");

/**
 * How many reset streams are remembered, so that the client's late frames for them can be dropped silently. A frame for
 * a forgotten stream is answered with STREAM_CLOSED.
 */
const resetStreamsMax = 1000;

export class ServerConnection extends Http2Connection<CallEvents> {
  protected readonly events: ServerEvents;
  protected readonly peer = "client";
  #prefaceBytes = 0;
  /** The range of stream ids that the client most recently skipped: `[start, end)`. */
  #skippedStart = 0;
  #skippedEnd = 0;
  /** Streams that this side has reset. Frames that the client sent before it saw the reset are dropped. */
  readonly #reset = new Set<number>();
  /**
   * The kind of GOAWAY that is due. "avoid" asks the client to open its next calls elsewhere, and "close" also closes
   * the connection after its last call.
   */
  #notice: "avoid" | "close" | undefined;
  #isAvoided = false;
  #isDraining = false;
  /** The client has read all data that was sent before `drain`. */
  #hasCaughtUp = false;
  #lastRequest: RequestHead | undefined;
  /** The client has sent GOAWAY. */
  #hasClientLeft = false;
  /** The reason to give the client in the last GOAWAY. */
  #goAwayMessage = "";
  /** The highest stream that is served, as announced in a GOAWAY. */
  #acceptedMax = max31Bits;

  constructor(events: ServerEvents, options: Partial<Http2Options> = {}) {
    super({ ...defaultHttp2Options, ...options }, tableUpdate);
    this.events = events;
    writeSettings(this.writer, this.options, "server");
  }

  protected get acceptedStreamId(): number {
    return Math.min(this.lastStreamId, this.#acceptedMax);
  }

  /** The client was told to open no more calls. */
  get isDraining(): boolean {
    return this.#isDraining;
  }

  /** Whether the client has yet to read the data that was sent before `drain`. */
  get isBehind(): boolean {
    return this.#isDraining && !this.#hasCaughtUp && !this.isClosed;
  }

  override receive(bytes: Uint8Array, overheadMax?: number): void {
    if (this.#prefaceBytes === preface.length || this.isClosed) {
      super.receive(bytes, overheadMax);
      return;
    }
    const expected = preface.subarray(this.#prefaceBytes, this.#prefaceBytes + bytes.length);
    if (!sameBytes(bytes.subarray(0, expected.length), expected)) {
      this.fail(protocolError("the client does not speak HTTP/2: its first bytes are not the connection preface"));
      return;
    }
    this.#prefaceBytes += expected.length;
    super.receive(bytes.subarray(expected.length), overheadMax);
  }

  /**
   * Sends the complete response, and marks the call's handler as ended. Like the methods below, it does nothing if the
   * call is over.
   * @param body Must not change afterwards: it may have to wait for the client's window.
   */
  respond(streamId: number, headers: HeaderBlock, body: Uint8Array, trailers?: HeaderBlock): void {
    const stream = this.streams.get(streamId);
    if (stream === undefined) return;
    if (stream.canSend) {
      stream.begin(headers);
      if (body.length > 0) stream.chunks.push(body);
    }
    this.#end(stream, trailers);
  }

  /** Sends "100 Continue", which tells a waiting client to send the request body. */
  sendContinue(streamId: number): void {
    const stream = this.streams.get(streamId);
    if (!stream?.canSend || stream.hasBegun) return;
    this.sender.writeHeaders(streamId, continueHeaders, false);
    this.replyCount++;
  }

  /** Begins a response. */
  start(streamId: number, headers: HeaderBlock): void {
    const stream = this.streams.get(streamId);
    if (!stream?.canSend) return;
    stream.begin(headers);
    this.sender.send(stream);
  }

  /** Ends the response, and marks the call's handler as ended. */
  end(streamId: number, trailers?: HeaderBlock): void {
    const stream = this.streams.get(streamId);
    if (stream !== undefined) this.#end(stream, trailers);
  }

  /** Marks a call's handler as ended. Needed if the call was closed before the handler responded. */
  handlerEnded(streamId: number): void {
    const stream = this.streams.get(streamId);
    if (stream === undefined) return;
    stream.hasHandlerEnded = true;
    if (stream.isClosed) this.#remove(stream);
  }

  /**
   * Asks the client to open its next calls on another connection, but keeps serving calls that arrive on this one. The
   * GOAWAY is sent when the client's last open call ends. If no call is open, it is sent when the next call ends.
   * Clients that are known to handle GOAWAY safely get it earlier.
   */
  leave({ closes, isOverdue }: LeaveOptions): void {
    this.#notice = closes ? "close" : (this.#notice ?? "avoid");
    if (isOverdue || this.#toleratesGoAway()) this.#sendNotice();
  }

  /** Whether the client is known to handle a GOAWAY at this moment without losing calls. */
  #toleratesGoAway(): boolean {
    const request = this.#lastRequest;
    // connect-node handles a GOAWAY correctly only while it has open calls. Otherwise its next call fails, and its
    // process may exit.
    if (request?.header("user-agent")?.startsWith("connect-es/")) return this.streams.size > 0;
    return request?.header("content-type")?.startsWith("application/grpc") === true;
  }

  #sendNotice(): void {
    if (this.#isDraining || this.isClosed) return;
    if (this.#notice === "close") this.drain();
    else if (!this.#isAvoided && this.#acceptedMax === max31Bits) {
      this.#isAvoided = true;
      this.writer.goAway(max31Bits, ErrorCode.noError, "");
    }
  }

  /**
   * Stops the client from opening more calls, without losing any in flight. The connection closes when the last call
   * has ended.
   * @param why Message for the client.
   */
  drain(why = ""): void {
    if (this.#isDraining || this.isClosed) return;
    this.#isDraining = true;
    this.#goAwayMessage = why;
    // The stream id must not be higher than in an earlier GOAWAY (RFC 9113, section 6.8), so `#acceptedMax` is sent.
    this.writer.goAway(this.#acceptedMax, ErrorCode.noError, why);
    this.writer.ping(0, drainPing);
  }

  /**
   * The client has half-closed the connection. It may be waiting for responses, so the connection closes after the last
   * response. But if the client sent GOAWAY first, the connection closes at once, because `node:http2` destroys a
   * session by sending GOAWAY and then half-closing.
   */
  inputEnded(): void {
    if (this.isClosed) return;
    if (this.#hasClientLeft) {
      this.close(undefined);
      return;
    }
    for (const stream of this.streams.values()) {
      if (!stream.isReceived && !stream.isClosed) this.closeStream(stream, ErrorCode.cancel);
    }
    this.#acceptNoMore();
  }

  protected onHeaders({ streamId, isEnd, fields }: HeaderReader): void {
    if (streamId > this.lastStreamId) {
      this.#onRequest(streamId, isEnd, fields);
      return;
    }
    const stream = this.liveStream(streamId);
    if (stream !== undefined) {
      if (stream.isReceived) throw new StreamError(streamId, ErrorCode.streamClosed);
      if (fields === undefined) throw new StreamError(streamId, ErrorCode.enhanceYourCalm);
      if (!isEnd || !areTrailers(fields)) throw new StreamError(streamId, ErrorCode.protocolError);
      this.onEnd(stream, fields);
    } else if (!this.isLate(streamId)) {
      const isSkipped = streamId >= this.#skippedStart && streamId < this.#skippedEnd;
      if (isSkipped) throw protocolError(`stream ${streamId} comes after stream ${this.lastStreamId}`);
      throw new ConnectionError(ErrorCode.streamClosed, `HEADERS for stream ${streamId}, which is closed`);
    }
  }

  #onRequest(streamId: number, isEnd: boolean, fields: readonly HeaderField[] | undefined): void {
    if (streamId > this.lastStreamId + 2) {
      this.#skippedStart = this.lastStreamId + 1;
      this.#skippedEnd = streamId;
    }
    this.lastStreamId = streamId;
    if (streamId > this.#acceptedMax) return;
    if (this.streams.size >= this.options.concurrentStreamsMax) {
      // Reset the stream directly. A client may send many requests over the limit, and throwing a `StreamError` for
      // each would cost ten times as much.
      this.replyCount++;
      this.writeReset(streamId, ErrorCode.refusedStream);
      return;
    }

    const stream = new Stream<CallEvents>(streamId, this.sendWindow, this.options.streamWindowBytes);
    stream.hasHead = true;
    stream.isReceived = isEnd;
    if (fields === undefined) {
      this.streams.set(streamId, stream);
      this.#rejectHeaders(streamId);
      return;
    }
    const request = requestHead(fields);
    if (request === undefined) throw new StreamError(streamId, ErrorCode.protocolError);
    this.#lastRequest = request;
    stream.missingBytes = request.contentLength;
    if (isEnd) stream.checkLength();
    this.streams.set(streamId, stream);
    if (this.#notice !== undefined && this.#toleratesGoAway()) this.#sendNotice();
    const events = this.events.onRequest(streamId, request, isEnd);
    stream.events = events;
    if (stream.isClosed) events.onClose(stream.errorCode);
  }

  #rejectHeaders(streamId: number): void {
    const headers = responseHeaders(431, [["content-type", "application/json"]]);
    const body = { code: "resource_exhausted", message: headersTooLarge(this.options.headersMaxBytes) };
    this.respond(streamId, headers, encoder.encode(JSON.stringify(body)));
  }

  protected onSettings(): void {}

  /**
   * After sending GOAWAY, some clients wait for the server to close the connection, so close it after the last call.
   */
  protected onGoAway(): void {
    this.#hasClientLeft = true;
    this.#acceptNoMore();
  }

  protected onPong(data: Uint8Array): void {
    // The response to the drain ping proves that the client has read the first GOAWAY, so no more calls will arrive.
    if (!sameBytes(data, drainPing) || !this.#isDraining) return;
    this.#hasCaughtUp = true;
    this.#acceptNoMore();
  }

  /** Accepts no more calls. The connection closes when the last open call has ended. */
  #acceptNoMore(): void {
    if (this.#acceptedMax < max31Bits) return;
    this.#acceptedMax = this.lastStreamId;
    this.writer.goAway(this.lastStreamId, ErrorCode.noError, this.#goAwayMessage);
    this.#closeIfDrained();
  }

  protected isLate(streamId: number): boolean {
    return this.#reset.has(streamId) || streamId > this.#acceptedMax;
  }

  protected override writeReset(streamId: number, errorCode: number): void {
    super.writeReset(streamId, errorCode);
    this.#reset.add(streamId);
    if (this.#reset.size <= resetStreamsMax) return;
    const [oldest = 0] = this.#reset;
    this.#reset.delete(oldest);
  }

  #end(stream: Stream<CallEvents>, trailers: HeaderBlock | undefined): void {
    stream.hasHandlerEnded = true;
    if (stream.isClosed) this.#remove(stream);
    if (!stream.canSend) return;
    assert(stream.hasBegun, "a response has headers before it ends");
    stream.isOutputOver = true;
    stream.trailers = trailers;
    this.sender.send(stream);
  }

  protected onSent(stream: Stream<CallEvents>): void {
    stream.isSent = true;
    if (stream.isReceived) this.closeStream(stream, undefined);
    else if (stream.events !== undefined) stream.events.onAnswered();
    else this.resetStream(stream, ErrorCode.noError);
  }

  protected onReceived(): void {}

  protected onStreamClosed(stream: Stream<CallEvents>): void {
    if (stream.hasHandlerEnded) this.#remove(stream);
  }

  #remove(stream: Stream<CallEvents>): void {
    if (!this.remove(stream)) return;
    if (this.#notice !== undefined && this.streams.size === 0) this.#sendNotice();
    this.#closeIfDrained();
  }

  #closeIfDrained(): void {
    if (this.#acceptedMax < max31Bits && this.streams.size === 0 && !this.isClosed) this.close(undefined);
  }
}
