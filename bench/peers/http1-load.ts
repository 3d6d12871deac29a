/**
 * A minimal HTTP/1.1 client: prepared bytes on raw sockets. It shares the cores with the servers, so it does little
 * more than check their responses.
 * @module
 */
import * as net from "node:net";

/** The bytes of a request. Its body is text/plain. Each of `moreHeaders` ends with CRLF. */
export function requestBytes(method: "GET" | "POST" | "PUT", url: URL, body?: string, moreHeaders = ""): Buffer {
  const headers =
    body === undefined ? "accept: text/event-stream" : `content-type: text/plain\r\ncontent-length: ${body.length}`;
  const head = `${method} ${url.pathname}${url.search} HTTP/1.1\r\nhost: ${url.host}\r\n${moreHeaders}${headers}\r\n\r\n`;
  return Buffer.from(head + (body ?? ""), "latin1");
}

/** A response whose status is not 2xx. Its connection stays usable. */
export class StatusError extends Error {
  get status(): number {
    return Number(this.message.split(" ", 2)[1]);
  }

  get isBusy(): boolean {
    return this.status === 429 || this.status === 503;
  }

  header(name: string): string | undefined {
    return new RegExp(`\n${name}: *(.*)`, "i").exec(this.message)?.[1];
  }
}

interface Pending {
  readonly request: Buffer;
  resolve(): void;
  reject(error: Error): void;
}

/** A connection with one request in flight. Further requests wait, as they do in a browser. */
export class RequestConnection {
  readonly #socket: net.Socket;
  readonly #pending: Pending[] = [];
  #failure: Error | undefined;

  constructor(url: URL) {
    this.#socket = connect(url, {
      onBody: () => {},
      onEnd: (error) => {
        if (error) this.#pending.shift()?.reject(error);
        else this.#pending.shift()?.resolve();
        const [next] = this.#pending;
        if (next) this.#socket.write(next.request);
      },
      onFailure: (error) => {
        this.#failure ??= error;
        for (const { reject } of this.#pending.splice(0)) reject(error);
      },
    });
  }

  get isOpen(): boolean {
    return this.#failure === undefined;
  }

  /** Resolves at the end of the response. Rejects unless its status is 2xx. */
  send(request: Buffer): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.#failure) reject(this.#failure);
      else if (this.#pending.push({ request, resolve, reject }) === 1) this.#socket.write(request);
    });
  }

  close(): void {
    this.#socket.destroy();
  }
}

/** Requests Server-Sent Events, and passes on the text of each. The end of the response is a failure. */
export function followEvents(
  url: URL,
  onEvent: (event: string) => void,
  onFailure: (error: Error) => void,
): net.Socket {
  let text = "";
  const socket = connect(url, {
    onBody: (part) => {
      text += part;
      for (let end = text.indexOf("\n\n"); end >= 0; end = text.indexOf("\n\n")) {
        onEvent(text.slice(0, end));
        text = text.slice(end + 2);
      }
    },
    onEnd: (error) => onFailure(error ?? new Error(`${url} ended its events`)),
    onFailure,
  });
  socket.write(requestBytes("GET", url));
  return socket;
}

interface ResponseHandler {
  onBody(part: string): void;
  onEnd(error: StatusError | undefined): void;
  onFailure(error: Error): void;
}

/** All sockets read into this buffer, which saves an allocation and a stream's bookkeeping for each read. */
const readBuffer = Buffer.alloc(64 << 10);

function connect(url: URL, handler: ResponseHandler): net.Socket {
  const responses = new ResponseReader(handler);
  const callback = (length: number) => {
    try {
      responses.read(readBuffer.toString("latin1", 0, length));
    } catch (error) {
      socket.destroy(new Error(`${url}: ${error}`));
    }
    return true;
  };
  const socket = net.connect({
    host: url.hostname,
    port: Number(url.port),
    noDelay: true,
    onread: { buffer: readBuffer, callback },
  });
  socket.on("error", handler.onFailure);
  socket.on("end", () => handler.onFailure(new Error(`${url} closed the connection`)));
  return socket;
}

/** Splits the bytes of a connection into responses. */
class ResponseReader {
  readonly #handler: ResponseHandler;
  #text = "";
  /** How the current body ends: after this many bytes, or with an empty chunk. Undefined between responses. */
  #body: number | "chunked" | undefined;
  /** The text of the current response, if its status is not 2xx. */
  #failed: string | undefined;

  constructor(handler: ResponseHandler) {
    this.#handler = handler;
  }

  read(text: string): void {
    this.#text += text;
    while (this.#step());
  }

  /** False if more bytes are needed. */
  #step(): boolean {
    if (this.#body === undefined) return this.#readHead();
    if (this.#body === "chunked") return this.#readChunk();
    const part = this.#take(this.#body);
    this.#body -= part.length;
    this.#onBody(part);
    return this.#body === 0 && this.#end();
  }

  #readHead(): boolean {
    const end = this.#text.indexOf("\r\n\r\n");
    if (end < 0) return false;
    const head = this.#take(end + 4);
    this.#failed = head.startsWith("HTTP/1.1 2") ? undefined : head;
    if (head.startsWith("HTTP/1.1 204")) return this.#end();
    const length = /\ncontent-length: *(\d+)/i.exec(head)?.[1];
    if (length !== undefined) this.#body = Number(length);
    else this.#body = /\ntransfer-encoding: *chunked/i.test(head) ? "chunked" : Number.POSITIVE_INFINITY;
    return true;
  }

  #readChunk(): boolean {
    const start = this.#text.indexOf("\r\n") + 2;
    const size = Number.parseInt(this.#text, 16);
    if (start < 2 || this.#text.length < start + size + 2) return false;
    if (Number.isNaN(size)) throw new Error(`a chunk has no size: ${this.#text}`);
    const chunk = this.#take(start + size + 2);
    if (size === 0) return this.#end();
    this.#onBody(chunk.slice(start, -2));
    return true;
  }

  #onBody(part: string): void {
    if (this.#failed === undefined) this.#handler.onBody(part);
    else this.#failed += part;
  }

  #take(length: number): string {
    const taken = this.#text.slice(0, length);
    this.#text = this.#text.slice(length);
    return taken;
  }

  #end(): true {
    this.#body = undefined;
    this.#handler.onEnd(this.#failed === undefined ? undefined : new StatusError(this.#failed));
    return true;
  }
}
