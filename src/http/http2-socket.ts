/**
 * Connects an HTTP/2 connection to its socket, on either side: passes on received bytes, and writes the output once in
 * each iteration of the event loop.
 * @module
 */
import type * as net from "node:net";
import { recycle } from "../base/buffer-pool.ts";
import { plainBytes } from "../base/bytes.ts";
import type { EventLoop } from "../host/clock.ts";
import type { Http2Connection } from "./http2/connection.ts";

type Connection = Pick<
  Http2Connection,
  "receive" | "receiveBacklog" | "hasBacklog" | "hasReplies" | "take" | "ping" | "disconnected"
>;

export interface Http2SocketOptions {
  readonly clock: EventLoop;
  /**
   * After this many calls to `flushSoon`, output is written at once, so that the other side can start processing it.
   */
  readonly coalescedMax: number;
  /** Maximum number of consecutive pings during which the other side neither sends nor reads anything. */
  readonly silentPingsMax: number;
  /**
   * Maximum number of frames that bring no call forward, such as resets and pings, in one iteration of the event loop. The
   * rest waits for the next iteration, so a flood of them delays only its own connection. Default: no limit.
   */
  readonly overheadPerIterationMax?: number;
  /** Called after received data was processed. */
  readonly onReceived: () => void;
  /** Called when the socket stops accepting output, and when it accepts output again. */
  readonly onBlocked?: (isBlocked: boolean) => void;
  /** Called when the other side has half-closed the connection, and all its data was processed. */
  readonly onInputEnd?: () => void;
  /**
   * Called in place of the next ping once `silentPingsMax` is reached. If the connection has already ended, the socket
   * is destroyed and this is not called.
   */
  readonly onSilence: () => void;
}

/** More than the acknowledgements that need no answer. */
const uploadMinBytes = 1_024;

export class Http2Socket {
  readonly #socket: net.Socket;
  readonly #connection: Connection;
  readonly #options: Http2SocketOptions;
  #isFlushDue = false;
  /** True while the connection is processing input or producing output. `take` must not be called then. */
  #isBusy = false;
  /** Calls of `flushSoon` since the last write. */
  #unwritten = 0;
  #isWritable = true;
  #isOver = false;
  #hasInputEnded = false;
  /** Pings since the last sign of life. */
  #silentPings = 0;
  /** Bytes received since the last write. */
  #unansweredBytes = 0;
  writtenBytes = 0;

  /** @param socket Nothing else may read from it or write to it. */
  constructor(socket: net.Socket, connection: Connection, options: Http2SocketOptions) {
    this.#socket = socket;
    this.#connection = connection;
    this.#options = options;
    socket.on("data", (bytes: Uint8Array) => {
      if (!this.#isOver) this.#silentPings = 0;
      this.#unansweredBytes += bytes.length;
      this.#receive(plainBytes(bytes));
    });
    socket.on("end", () => {
      this.#hasInputEnded = true;
      if (!connection.hasBacklog) options.onInputEnd?.();
    });
    socket.on("drain", () => {
      // The other side is reading, which counts as a sign of life: a slow reader sees the ping only after all earlier
      // output.
      this.#silentPings = 0;
      this.#isWritable = true;
      options.onBlocked?.(false);
      this.#flush();
    });
    socket.on("close", () => connection.disconnected());
    this.flushSoon();
  }

  /** Checks whether the other side is alive. Call it regularly. */
  ping(): void {
    if (this.#silentPings < this.#options.silentPingsMax) {
      this.#silentPings++;
      this.#connection.ping();
      this.flushSoon();
    } else if (this.#isOver) this.#socket.destroy();
    else this.#options.onSilence();
  }

  /** Shows a slow sender that its data arrives. Its own pings can't, because they wait behind that data. */
  confirmProgress(): void {
    if (this.#unansweredBytes < uploadMinBytes) return;
    this.#connection.ping();
    this.flushSoon();
  }

  /** Closes the socket once the connection's remaining output has been written. */
  end(): void {
    this.#isOver = true;
    this.flushSoon();
  }

  /** Writes the connection's output at the end of this event loop iteration. Call it whenever there may be output. */
  flushSoon(): void {
    if (++this.#unwritten >= this.#options.coalescedMax && !this.#isBusy) this.#flush();
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    this.#options.clock.atIterationEnd(() => {
      this.#isFlushDue = false;
      this.#flush();
    });
  }

  /** Writes the connection's output now, unless the connection is busy. */
  flushNow(): void {
    if (!this.#isBusy) this.#flush();
  }

  /** @param bytes Undefined to continue with the connection's backlog. */
  #receive(bytes: Uint8Array | undefined): void {
    const connection = this.#connection;
    const { overheadPerIterationMax = Number.POSITIVE_INFINITY, onReceived, onInputEnd } = this.#options;
    // Several chunks may arrive in one iteration. Write pending replies first, so that they don't accumulate and exceed
    // `controlFramesMax`.
    if (connection.hasReplies) this.#flush();
    this.#isBusy = true;
    if (bytes === undefined) connection.receiveBacklog(overheadPerIterationMax);
    else connection.receive(bytes, overheadPerIterationMax);
    this.#isBusy = false;
    onReceived();
    this.flushSoon();
    if (connection.hasBacklog) {
      this.#socket.pause();
      this.#options.clock.nextIteration(() => this.#receive(undefined));
    } else if (bytes === undefined) {
      this.#socket.resume();
      if (this.#hasInputEnded) onInputEnd?.();
    }
  }

  #flush(): void {
    this.#unwritten = 0;
    this.#isBusy = true;
    while (this.#isWritable && !this.#socket.destroyed) {
      const parts = this.#connection.take();
      if (parts.length === 0) break;
      this.#unansweredBytes = 0;
      for (const part of parts) {
        this.writtenBytes += part.length;
        this.#isWritable = this.#socket.write(part, (error) => error || recycle(part));
      }
      if (!this.#isWritable) this.#options.onBlocked?.(true);
    }
    this.#isBusy = false;
    if (this.#isOver && this.#isWritable) this.#socket.end();
  }
}
