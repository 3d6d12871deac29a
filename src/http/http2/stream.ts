/**
 * The state of one HTTP/2 stream (one call), on the client or the server: its flow-control windows and queued output.
 * @module
 */
import { assert } from "../../base/assert.ts";
import { ErrorCode, StreamError } from "./errors.ts";
import type { HeaderField } from "./header-table.ts";
import type { HeaderBlock } from "./hpack.ts";

/** Events of one call, on either side. */
export interface StreamEvents {
  /** A part of the body. Call `Http2Connection.consumed` once it is processed, to reopen the flow-control window. */
  onData(bytes: Uint8Array): void;
  /** The other side has sent everything. */
  onEnd(trailers: readonly HeaderField[]): void;
  /** More can be sent, after `write` returned false. */
  onWritable(): void;
  /**
   * The last event of a call.
   * @param errorCode An `ErrorCode` if the call ended early. Undefined if the request and the response are complete.
   */
  onClose(errorCode: number | undefined): void;
}

export class Stream<Events extends StreamEvents = StreamEvents> {
  readonly id: number;
  events: Events | undefined;
  /** The other side's headers have arrived. */
  hasHead = false;
  /** The other side has sent everything. */
  isReceived = false;
  /** Nothing is sent or accepted any more. */
  isClosed = false;
  errorCode: number | undefined;
  /** The call's handler has ended. Used only on the server. */
  hasHandlerEnded = false;

  /**
   * How much may be sent until the other side extends the window; can be negative after the other side has lowered the
   * initial window size.
   */
  sendWindow: number;
  /** How much the other side may send until the window is extended. */
  receiveWindow: number;
  /** The size to which the receive window is restored once all received data has been processed. */
  receiveWindowFull: number;
  /** Bytes that were received, but not processed. */
  unreadBytes = 0;
  /** The unread bytes that still count toward the connection's window. */
  unclaimedBytes = 0;
  /** The number of the last input that had data for this stream, and the size of that data. */
  inputNumber = 0;
  inputBytes = 0;
  /** Bytes that are still missing according to `content-length`. */
  missingBytes: number | undefined;

  /** This side has provided its headers. */
  hasBegun = false;
  /** This side has ended its output, some of which may still be queued. */
  isOutputOver = false;
  /** All output has been handed over for writing. */
  isSent = false;
  // Queued output, in the order in which it is sent.
  headers: HeaderBlock | undefined;
  readonly chunks: Uint8Array[] = [];
  trailers: HeaderBlock | undefined;

  constructor(id: number, sendWindow: number, receiveWindow: number) {
    this.id = id;
    this.sendWindow = sendWindow;
    this.receiveWindow = receiveWindow;
    this.receiveWindowFull = receiveWindow;
  }

  /** Checks at the end of a body that it has the length in `content-length`. */
  checkLength(): void {
    if ((this.missingBytes ?? 0) > 0) throw new StreamError(this.id, ErrorCode.protocolError);
  }

  /** Whether this side may still send. */
  get canSend(): boolean {
    return !this.isClosed && !this.isOutputOver;
  }

  begin(headers: HeaderBlock): void {
    assert(!this.hasBegun, "a response begins only once");
    this.hasBegun = true;
    this.headers = headers;
  }

  get hasOutput(): boolean {
    if (this.isSent) return false;
    return this.headers !== undefined || this.chunks.length > 0 || this.isOutputOver;
  }
}
