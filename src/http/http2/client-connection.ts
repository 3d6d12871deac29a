/**
 * The client's side of an HTTP/2 connection.
 *
 * Requests can be made only after the server's settings have arrived, because the settings prove that the server speaks
 * HTTP/2.
 * @module
 */
import { assert } from "../../base/assert.ts";
import { type ConnectionEvents, Http2Connection, preface } from "./connection.ts";
import { ErrorCode, StreamError } from "./errors.ts";
import { max31Bits } from "./frames.ts";
import type { HeaderReader } from "./header-reader.ts";
import type { HeaderField } from "./header-table.ts";
import { type HeaderFields, RequestEncoder } from "./hpack.ts";
import { areTrailers, type ResponseHead, responseHead } from "./message-head.ts";
import { defaultHttp2Options, type Http2Options } from "./options.ts";
import { type PeerSettings, writeSettings } from "./settings.ts";
import { Stream, type StreamEvents } from "./stream.ts";

/** Events of a request. `onClose` with `refusedStream` means that the server has not processed the request. */
export interface ResponseEvents extends StreamEvents {
  /** The response begins; `onData` and `onEnd` follow. */
  onResponse(head: ResponseHead): void;
}

/** Events of a connection. */
export interface ClientEvents extends ConnectionEvents {
  /** The server's settings have arrived or changed, so it may accept more requests. */
  onSettings(): void;
}

export interface ClientOptions extends Http2Options {
  /** The highest stream id (2^31 - 1). Once the ids run out, the connection accepts no more requests. */
  readonly streamIdMax: number;
}

const defaultOptions: ClientOptions = { ...defaultHttp2Options, streamIdMax: max31Bits };

export class ClientConnection extends Http2Connection<ResponseEvents> {
  /** The debug data of the server's GOAWAY, if there was one. */
  goAwayMessage = "";
  /** The error code of the server's GOAWAY, if there was one. */
  goAwayCode: number = ErrorCode.noError;
  protected readonly events: ClientEvents;
  protected readonly peer = "server";
  /** Always 0, because a server can't open streams. */
  protected readonly acceptedStreamId = 0;
  readonly #encoder = new RequestEncoder();
  #isPrefaceDue = true;
  readonly #streamIdMax: number;
  /** Maximum number of open calls that the server accepts; undefined until its settings have arrived. */
  #concurrentStreamsMax: number | undefined;
  #isDraining = false;

  constructor(events: ClientEvents, options: Partial<ClientOptions> = {}) {
    const { streamIdMax, ...shared } = { ...defaultOptions, ...options };
    super(shared, new Uint8Array(0));
    this.events = events;
    this.#streamIdMax = streamIdMax;
    writeSettings(this.writer, this.options, "client");
  }

  /** No more requests can be made on this connection. It closes when its last call ends. */
  get isDraining(): boolean {
    return this.#isDraining || this.isClosed;
  }

  /** Whether the server accepts another request now. */
  get canRequest(): boolean {
    return this.streams.size < (this.#concurrentStreamsMax ?? 0) && !this.isDraining;
  }

  override take(): Uint8Array[] {
    const taken = super.take();
    if (!this.#isPrefaceDue) return taken;
    this.#isPrefaceDue = false;
    return [preface, ...taken];
  }

  /**
   * Sends a request. `canRequest` must be true.
   * @param body The whole body; it must not change afterwards. If absent, `write` and `end` follow.
   * @returns The stream's id.
   */
  request(fields: HeaderFields, events: ResponseEvents, body?: Uint8Array): number {
    assert(this.canRequest, "the connection can carry another request");
    // HPACK is stateful, so header blocks must be sent in the order in which they are encoded. That order is kept,
    // because headers aren't subject to flow control and are written at once.
    const headers = this.#encoder.encode(fields);
    const streamId = this.lastStreamId === 0 ? 1 : this.lastStreamId + 2;
    this.lastStreamId = streamId;
    if (streamId + 2 > this.#streamIdMax) this.#isDraining = true;
    const stream = new Stream<ResponseEvents>(streamId, this.sendWindow, this.options.streamWindowBytes);
    stream.events = events;
    stream.hasBegun = true;
    this.streams.set(streamId, stream);
    this.sender.writeHeaders(streamId, headers, body?.length === 0);
    if (body === undefined) return streamId;
    stream.isOutputOver = true;
    if (body.length === 0) this.onSent(stream);
    else {
      stream.chunks.push(body);
      this.sender.send(stream);
    }
    return streamId;
  }

  /** Ends a request. */
  end(streamId: number): void {
    const stream = this.streams.get(streamId);
    if (!stream?.canSend) return;
    stream.isOutputOver = true;
    this.sender.send(stream);
  }

  /** Stops accepting requests. The connection closes when its last call ends. */
  drain(): void {
    this.#isDraining = true;
    this.#closeIfDrained();
  }

  protected onHeaders({ streamId, isEnd, fields }: HeaderReader): void {
    this.checkNotIdle("HEADERS", streamId);
    const stream = this.liveStream(streamId);
    // Ignore frames for a closed call: the server sent them before it learned that the call had ended.
    if (stream === undefined) return;
    if (stream.isReceived) throw new StreamError(streamId, ErrorCode.streamClosed);
    if (fields === undefined) throw new StreamError(streamId, ErrorCode.enhanceYourCalm);
    if (!stream.hasHead) this.#onResponse(stream, fields, isEnd);
    else if (isEnd && areTrailers(fields)) this.onEnd(stream, fields);
    else throw new StreamError(streamId, ErrorCode.protocolError);
  }

  #onResponse(stream: Stream<ResponseEvents>, fields: readonly HeaderField[], isEnd: boolean): void {
    const head = responseHead(fields);
    if (head === undefined) throw new StreamError(stream.id, ErrorCode.protocolError);
    if (head.status < 200) {
      if (isEnd) throw new StreamError(stream.id, ErrorCode.protocolError);
      return;
    }
    stream.hasHead = true;
    stream.missingBytes = head.contentLength;
    if (isEnd) stream.checkLength();
    stream.events?.onResponse(head);
    if (isEnd && !stream.isClosed) this.onEnd(stream, []);
  }

  protected onSettings({ concurrentStreamsMax, headerTableBytes }: PeerSettings): void {
    const ownMax = this.options.concurrentStreamsMax;
    this.#concurrentStreamsMax = Math.min(concurrentStreamsMax ?? this.#concurrentStreamsMax ?? ownMax, ownMax);
    if (headerTableBytes !== undefined) this.#encoder.limitTable(headerTableBytes);
    this.events.onSettings();
  }

  protected onGoAway(lastStreamId: number, errorCode: number, message: string): void {
    this.#isDraining = true;
    if (message !== "") this.goAwayMessage = message;
    if (errorCode !== ErrorCode.noError) this.goAwayCode = errorCode;
    for (const stream of this.streams.values()) {
      if (stream.id > lastStreamId) this.closeStream(stream, ErrorCode.refusedStream);
    }
    this.#closeIfDrained();
  }

  protected onPong(): void {}

  protected onSent(stream: Stream<ResponseEvents>): void {
    stream.isSent = true;
    if (stream.isReceived) this.closeStream(stream, undefined);
  }

  /** The server has answered without reading the whole request. */
  protected onReceived(stream: Stream<ResponseEvents>): void {
    this.writeReset(stream.id, ErrorCode.noError);
    this.closeStream(stream, undefined);
  }

  protected onStreamClosed(stream: Stream<ResponseEvents>): void {
    this.remove(stream);
    this.#closeIfDrained();
  }

  /**
   * The server may still send data for a call until it learns that the client has reset the call. The client doesn't
   * remember which calls it has reset, so it accepts and drops data for any closed stream.
   */
  protected isLate(): boolean {
    return true;
  }

  #closeIfDrained(): void {
    if (this.#isDraining && this.streams.size === 0 && !this.isClosed) this.close(undefined);
  }
}
