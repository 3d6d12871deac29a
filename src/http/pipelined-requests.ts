import type * as http from "node:http";
import type * as net from "node:net";
import { HeldRequest } from "./held-request.ts";
import type { NodeExchange } from "./node-exchange.ts";

export interface Http1Request {
  readonly incoming: http.IncomingMessage;
  readonly outgoing: http.ServerResponse;
  readonly exchange: NodeExchange;
}

/** The memory of a waiting request, without its headers and its body. */
const overheadBytes = 4 << 10;

/**
 * The requests of an HTTP/1.1 connection that wait for an earlier response. Only safe requests may run in parallel
 * (RFC 9112, section 9.3.2), and none may run behind a response that closes the connection (section 9.6). Any response
 * can turn out to do that, so all requests wait.
 */
export class PipelinedRequests {
  readonly #waiting: { readonly request: Http1Request; bodyBytes: number }[] = [];
  #bytes = 0;

  constructor(socket: net.Socket) {
    // The runtime may resume the socket on behalf of an earlier request.
    socket.on("resume", () => {
      // Node starts to read on this event even if a full body has paused the socket since, and stops only on "pause".
      if (socket.isPaused()) socket.emit("pause");
      this.#pauseLast();
    });
  }

  /** The most memory that the requests may hold. */
  get bytes(): number {
    return this.#bytes;
  }

  push(request: Http1Request): void {
    this.#measureLast();
    const { headBytes, unreadBytes } = request.exchange;
    this.#waiting.push({ request, bodyBytes: unreadBytes });
    this.#bytes += overheadBytes + headBytes + unreadBytes;
    // By then the parser has delivered a body that came with its head.
    queueMicrotask(() => this.#pauseLast());
  }

  shift(): Http1Request | undefined {
    const first = this.#waiting.shift();
    if (first !== undefined) this.#bytes -= overheadBytes + first.request.exchange.headBytes + first.bodyBytes;
    return first?.request;
  }

  /** Drops the requests, and returns their number. */
  clear(): number {
    this.#bytes = 0;
    return this.#waiting.splice(0).length;
  }

  /** A body is complete when the next request begins. Its size then replaces the estimate, which is high for chunks. */
  #measureLast(): void {
    const last = this.#waiting.at(-1);
    if (last === undefined) return;
    const { incoming } = last.request;
    if (incoming instanceof HeldRequest) incoming.release();
    this.#bytes += incoming.readableLength - last.bodyBytes;
    last.bodyBytes = incoming.readableLength;
  }

  #pauseLast(): void {
    this.#waiting.at(-1)?.request.exchange.pauseUntilRead();
  }
}
