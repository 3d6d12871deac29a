/**
 * Serves one HTTP/2 connection from a client.
 * @module
 */

import type * as net from "node:net";
import type { EventLoop } from "../host/clock.ts";
import type { ConnectionBuffers } from "./connection-buffers.ts";
import type { Exchange, ExchangeOptions } from "./exchange.ts";
import type { ConnectionError } from "./http2/errors.ts";
import type { RequestHead } from "./http2/message-head.ts";
import type { Http2Options } from "./http2/options.ts";
import { type LeaveOptions, ServerConnection, type ServerEvents } from "./http2/server-connection.ts";
import { Http2Exchange, type Http2ExchangeOptions } from "./http2-exchange.ts";
import { Http2Socket } from "./http2-socket.ts";
import type { RequestPace } from "./request-pace.ts";

/** Maximum number of responses, or parts of responses, in one write. */
const coalescedMax = 64;
/** Maximum number of unanswered pings. A ping may be queued behind megabytes that a slow client has yet to read. */
const silentPingsMax = 3;
/** Opening and resetting a call costs about 15 µs, so a flooding connection takes half a millisecond per iteration. */
const overheadPerIterationMax = 32;
/** Delay before pinging a client that has half-closed the connection. */
const endedCheckMs = 1_000;
/** The most output of a blocked connection: one block of frames in the socket, and one that waits for it. */
const blockedBytes = 640 << 10;
/** This much output fits into the receive buffer of a client that is not reading. */
const deliveredMaxBytes = 64 << 10;

export interface Http2ServerSocketOptions extends ExchangeOptions {
  readonly clock: EventLoop;
  readonly limits: Partial<Http2Options>;
  readonly pace: RequestPace;
  readonly waitingHeads: ConnectionBuffers;
  readonly blockedOutput: ConnectionBuffers;
  /** Serves each request. */
  readonly listener: (exchange: Exchange) => void;
  /** Reports a violation of the protocol. */
  readonly onGarbage: (why: string) => void;
}

export class Http2ServerSocket implements ServerEvents {
  readonly #socket: Http2Socket;
  readonly #options: Http2ServerSocketOptions;
  readonly #connection: ServerConnection;
  readonly #exchangeOptions: Http2ExchangeOptions;
  /**
   * New requests, which are served only after all received data has been processed. Short requests are complete by
   * then, so they need no timers.
   */
  #newExchanges: Http2Exchange[] = [];
  #hadCall = false;
  /** Whether a call began since the last `wasUsed`. */
  #isUsed = false;
  /** `writtenBytes` of the socket when a call last began while no other was open. */
  #earlierBytes = 0;

  /** @param socket Nothing else may read from it or write to it. */
  constructor(socket: net.Socket, options: Http2ServerSocketOptions) {
    const { waitingHeads, blockedOutput } = options;
    this.#options = options;
    this.#connection = new ServerConnection(this, options.limits);
    this.#socket = new Http2Socket(socket, this.#connection, {
      clock: options.clock,
      coalescedMax,
      silentPingsMax,
      overheadPerIterationMax,
      onReceived: () => {
        waitingHeads.count(socket, socket.destroyed ? 0 : this.#connection.partialHeadersBytes);
        this.#serve();
      },
      onBlocked: (isBlocked) => blockedOutput.count(socket, isBlocked && !socket.destroyed ? blockedBytes : 0),
      onInputEnd: () => this.#onInputEnd(),
      onSilence: () => this.#abort(`no response to ${silentPingsMax} pings (silentPingsMax)`),
    });
    socket.on("close", () => {
      for (const buffers of [waitingHeads, blockedOutput]) buffers.count(socket, 0);
    });
    socket.allowHalfOpen = true;
    this.#exchangeOptions = {
      clock: options.clock,
      answerStallMaxMs: options.answerStallMaxMs,
      certificate: options.certificate,
      proxies: options.proxies,
      proxiedAddress: options.proxiedAddress,
      closeConnection: () => this.leave({ closes: true, isOverdue: false }),
      usesConnection: options.usesConnection,
      connection: this.#connection,
      remoteAddress: socket.remoteAddress ?? "",
      flush: () => this.#socket.flushSoon(),
    };
  }

  /** Asks the client to open its next calls on another connection. */
  leave({ closes, isOverdue }: LeaveOptions): void {
    // If the server is stopping, leave the connection open: the server closes its connections itself, once the clients
    // have read their responses.
    this.#connection.leave({ closes: closes && !this.#options.isStopping?.(), isOverdue });
    this.#socket.flushSoon();
  }

  /** Closes the connection after its open calls have ended. */
  close(): void {
    this.#connection.drain();
    this.#socket.flushSoon();
  }

  /** Whether the client has yet to read the data that was sent before `close`. */
  get isBehind(): boolean {
    return this.#connection.isBehind;
  }

  get callCount(): number {
    return this.#connection.callCount;
  }

  get hasCalls(): boolean {
    return this.#connection.callCount > 0;
  }

  /** Whether the client has not reacted to `close`, although its last responses are too small to hold it up. */
  get isAbandoned(): boolean {
    return this.#connection.isDraining && this.#socket.writtenBytes - this.#earlierBytes <= deliveredMaxBytes;
  }

  /**
   * Starts a graceful shutdown of an idle connection. If the client ignores it, the next call of this method closes the
   * connection at once.
   */
  closeIdle(why: string): void {
    if (this.#connection.isDraining) this.#abort(why);
    else this.#connection.drain(why);
    this.#socket.flushSoon();
  }

  confirmProgress(): void {
    this.#socket.confirmProgress();
  }

  /** Sends a ping. A client that stays silent for several pings is disconnected. */
  ping(): void {
    this.#socket.ping();
  }

  /** Whether the connection has ever carried a call, as of the last `wasUsed`. */
  get hadCall(): boolean {
    return this.#hadCall;
  }

  /** Whether a call was open since this method was last called. */
  wasUsed(): boolean {
    const wasUsed = this.#isUsed || this.#connection.callCount > 0;
    this.#hadCall ||= wasUsed;
    this.#isUsed = false;
    return wasUsed;
  }

  onRequest(streamId: number, request: RequestHead, isEnd: boolean): Http2Exchange {
    const exchange = new Http2Exchange(streamId, request, isEnd, this.#exchangeOptions);
    this.#newExchanges.push(exchange);
    this.#isUsed = true;
    return exchange;
  }

  onClose(error: ConnectionError | undefined): void {
    if (error !== undefined) this.#options.onGarbage(error.message);
    this.#socket.end();
  }

  /** Ends the connection with all its calls, and sends the reason to the client. */
  #abort(why: string): void {
    this.#connection.goAway(why);
    this.#socket.flushSoon();
  }

  /**
   * The client has half-closed the connection, and may still wait for responses. The client may also be gone, which
   * takes two writes to detect: its host answers the first write with a TCP reset, and the second write fails. The
   * delayed ping is that second write.
   */
  #onInputEnd(): void {
    this.#connection.inputEnded();
    this.#socket.flushSoon();
    if (this.#connection.callCount > 0) this.#options.clock.after(endedCheckMs, () => this.#socket.ping());
  }

  #serve(): void {
    const begun = this.#newExchanges;
    if (begun.length === 0) return;
    this.#newExchanges = [];
    const { pace, clock, isStopping } = this.#options;
    pace.count(clock.monotonicMs());
    if (this.#connection.callCount === begun.length) this.#earlierBytes = this.#socket.writtenBytes;
    if (isStopping?.()) this.leave({ closes: false, isOverdue: false });
    for (const exchange of begun) exchange.serve(this.#options.listener);
  }
}
