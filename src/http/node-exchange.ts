/**
 * Implements `Exchange` (one request and its response) for the servers of `node:http` and `node:http2`.
 * @module
 */
import type * as http from "node:http";
import type * as http2 from "node:http2";
import type * as net from "node:net";
import { plainOrCopied } from "../base/bytes.ts";
import {
  aheadMaxBytes,
  type BodyReader,
  Exchange,
  type ExchangeOptions,
  type ResetReason,
  type ResponseHeaders,
  resetCodes,
} from "./exchange.ts";
import { HeldRequest } from "./held-request.ts";
import { writeChunk } from "./http1-chunks.ts";

export type Incoming = http.IncomingMessage | http2.Http2ServerRequest;
export type Outgoing = http.ServerResponse | http2.Http2ServerResponse;

export interface NodeExchangeOptions extends ExchangeOptions {
  /** Overrides the request's path and query. Set when the app is mounted below a path prefix. */
  readonly url?: string;
  /**
   * The socket of an HTTP/1.1 connection, if the exchange may write to it. Undefined on a host's server, which may
   * intercept the writes of its responses.
   */
  readonly socket?: net.Socket;
}

export class NodeExchange extends Exchange {
  readonly httpVersion: string;
  readonly method: string;
  readonly url: string;
  readonly headers: Incoming["headers"];
  readonly #incoming: Incoming;
  readonly #outgoing: Outgoing;
  readonly #socket: net.Socket | undefined;
  /** Whether the runtime sends the body in chunks. */
  #isChunked = false;
  /** Set once the head of a chunked response is in the socket, so that chunks can follow it there. */
  #chunkSocket: net.Socket | undefined;
  #reader: BodyReader | undefined;
  /** Bytes that the reader has received, but not yet reported with `taken`. Always 0 unless the reader `isPaced`. */
  #heldBytes = 0;
  #isSocketPaused = false;
  /** Whether a "drain" event is awaited. */
  #isFull = false;

  constructor(incoming: Incoming, outgoing: Outgoing, options: NodeExchangeOptions) {
    super(options);
    this.#incoming = incoming;
    this.#outgoing = outgoing;
    this.#socket = options.socket;
    this.httpVersion = incoming.httpVersion;
    this.method = incoming.method ?? "";
    this.url = options.url ?? incoming.url ?? "/";
    this.headers = incoming.headers;
    // A client may disconnect at any time. Without a listener, the error would end the process.
    incoming.on("error", ignore);
    outgoing.on("error", ignore);
    const onClose = () => {
      // The connection may carry another request.
      this.#resumeSocket();
      this.closed(outgoing.writableEnded);
      if (!incoming.complete) this.#reader?.gone?.();
    };
    incoming.on("aborted", onClose);
    outgoing.on("close", onClose);
    // node:http2 emits no "close" on the response to a HEAD request.
    if (isHttp2Response(outgoing)) outgoing.stream?.on("close", onClose);
    // Over HTTP/2, "finish" comes before the response has been sent, and "close" follows at once. Over HTTP/1.1,
    // "close" may take a while.
    if (!this.isHttp2) outgoing.on("finish", onClose);
    // On Node, the response to a pipelined request has no socket until the earlier responses have ended. Until then, it
    // emits no event if the client disconnects.
    if (!this.isHttp2 && outgoing.socket === null) {
      const { socket } = incoming;
      // Each pipelined request adds a listener, and there may be any number of them, so disable the leak warning.
      socket.setMaxListeners(0);
      socket.on("close", onClose);
      this.whenClosed(() => socket.off("close", onClose));
    }
    // The client may have disconnected before this exchange was created. In that case no more events follow.
    if (isGone(outgoing)) onClose();
  }

  get remoteAddress(): string {
    return this.#incoming.socket?.remoteAddress ?? "";
  }

  /**
   * `headers` keeps only the first of several `authorization` headers, but a proxy may have checked a different one. So
   * this returns all of them.
   */
  override header(name: string): string | undefined {
    const first = super.header(name);
    if (name !== "authorization" || first === undefined) return first;
    const { rawHeaders } = this.#incoming;
    return rawHeaders.filter((_, at) => at % 2 === 1 && rawHeaders[at - 1]?.toLowerCase() === name).join(", ");
  }

  get isReceived(): boolean {
    return this.#incoming.complete;
  }

  read(reader: BodyReader): void {
    const isFirst = this.#reader === undefined;
    this.#reader = reader;
    if (this.#heldBytes > 0) this.taken(this.#heldBytes);
    if (!isFirst) return;
    this.#resumeSocket();
    const incoming = this.#incoming;
    if (this.#socket !== undefined && this.isReceived && !incoming.destroyed && !reader.isPaced) {
      // A short body has arrived with its head. The stream's events would deliver it several ticks later.
      for (const chunk of takeBody(incoming)) this.#reader.data(plainOrCopied(chunk));
      this.#reader.end();
      return;
    }
    if (incoming instanceof HeldRequest) incoming.release();
    this.#incoming.on("data", (chunk: Uint8Array) => {
      if (this.#reader?.isPaced) {
        this.#heldBytes += chunk.length;
        if (this.#heldBytes >= aheadMaxBytes) this.#pause();
      }
      this.#reader?.data(plainOrCopied(chunk));
    });
    this.#incoming.on("end", () => this.#reader?.end());
  }

  taken(bytes: number): void {
    this.#heldBytes -= bytes;
    if (this.#heldBytes >= aheadMaxBytes) return;
    if (this.#incoming.isPaused()) this.#incoming.resume();
    this.#resumeSocket();
  }

  /**
   * Pauses the request. On Bun (1.4) the socket is paused too, because a paused request would keep reading it and
   * buffer the whole body.
   */
  #pause(): void {
    this.#incoming.pause();
    this.#pauseSocket();
  }

  /** Stops a body that has no reader yet: its caller is being checked, or its call wants no body. */
  pauseUntilRead(): void {
    if (this.#reader === undefined && !this.isClosed) this.#pauseSocket();
  }

  #pauseSocket(): void {
    if (this.isHttp2 || this.isReceived || !("Bun" in globalThis)) return;
    this.#isSocketPaused = true;
    this.#incoming.socket.pause();
  }

  #resumeSocket(): void {
    if (!this.#isSocketPaused) return;
    this.#isSocketPaused = false;
    this.#incoming.socket.resume();
  }

  protected sendHead(status: number, headers: ResponseHeaders, extra: ResponseHeaders | undefined): void {
    if (this.#outgoing.headersSent) return;
    const hasBody = status !== 204 && status !== 304;
    this.#isChunked = hasBody && this.httpVersion === "1.1" && headers["content-length"] === undefined;
    const outgoing: { writeHead(status: number, headers: ResponseHeaders): void } = this.#outgoing;
    outgoing.writeHead(status, extra === undefined ? headers : { ...extra, ...headers });
  }

  protected override flushHead(): void {
    const outgoing = this.#outgoing;
    // The head of a response to HEAD is sent with its end. Otherwise Deno may never close a connection with TLS.
    if (this.isClosed || isHttp2Response(outgoing) || this.method === "HEAD") return;
    // The response to a pipelined request gets the socket only after the earlier responses. The runtime queues its data.
    const socket = this.#isChunked && outgoing.socket === this.#socket ? this.#socket : undefined;
    this.#chunkSocket = socket;
    // The chunks that are ready now share a packet with the head.
    socket?.cork();
    outgoing.flushHeaders();
    process.nextTick(() => socket?.uncork());
  }

  protected sendPiece(piece: Uint8Array): boolean {
    const socket = this.#chunkSocket;
    // All chunks must take this way, or none: Node holds back those that it frames, so later ones would overtake them.
    if (socket?.writable && !this.#outgoing.writableEnded) {
      return piece.length === 0 || writeChunk(socket, piece) || this.#awaitDrain(socket);
    }
    const outgoing = this.#outgoing;
    // The two kinds of `write` have different signatures, so their union can't be called.
    const isWritable = isHttp2Response(outgoing) ? outgoing.write(piece) : outgoing.write(piece);
    return isWritable || this.#awaitDrain(outgoing);
  }

  #awaitDrain(full: net.Socket | Outgoing): false {
    if (this.#isFull) return false;
    this.#isFull = true;
    full.once("drain", () => {
      this.#isFull = false;
      this.drained();
    });
    return false;
  }

  protected sendEnd(last: Uint8Array | undefined, trailers: ResponseHeaders | undefined): void {
    const outgoing = this.#outgoing;
    if (trailers !== undefined) outgoing.addTrailers(trailers);
    const socket = outgoing.socket === this.#socket ? this.#socket : undefined;
    // Bun would send the head and the body in separate packets.
    const corked = last === undefined ? undefined : socket;
    corked?.cork();
    if (last === undefined) outgoing.end();
    else outgoing.end(last);
    corked?.uncork();
    // "finish" comes a tick later, and waiting for it would need a timer.
    if (socket?.writable && socket.writableLength === 0) this.closed(true);
  }

  protected reset(why: ResetReason): void {
    const outgoing = this.#outgoing;
    if (isHttp2Response(outgoing)) outgoing.stream?.close(resetCodes[why]);
    else this.#incoming.socket.destroy();
  }
}

/** @param incoming A request that is complete. */
function takeBody(incoming: Incoming): readonly Uint8Array[] {
  const held = incoming instanceof HeldRequest && incoming.takeWhole();
  if (held) return held;
  const chunks: Uint8Array[] = [];
  for (let chunk = incoming.read(); chunk !== null; chunk = incoming.read()) chunks.push(chunk);
  return chunks;
}

function ignore(): void {}

function isGone(outgoing: Outgoing): boolean {
  return isHttp2Response(outgoing) ? outgoing.stream?.destroyed !== false : outgoing.destroyed;
}

function isHttp2Response(outgoing: Outgoing): outgoing is http2.Http2ServerResponse {
  return "stream" in outgoing;
}
