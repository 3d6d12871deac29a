/**
 * One HTTP/2 connection that sends the same kind of request as fast as it can. It does the framing itself, because
 * `node:http2` takes more CPU for a request than the servers that it would measure, and shares their cores.
 * - A call succeeds if the response has status 200 and a body. A failed gRPC call has no body.
 * - This client can't report why a call failed. Use `grpcMethod()` for that.
 * @module
 */
import * as net from "node:net";

/** Sends requests over one connection. */
export interface Http2Load {
  /** Resolves with the length of the response's body when the request succeeded. */
  call(body: Uint8Array): Promise<number>;
  close(): void;
}

interface Call {
  readonly resolve: (bodyBytes: number) => void;
  readonly reject: (error: Error) => void;
  hasStatus200: boolean;
  bodyBytes: number;
}

const frameTypes = { data: 0, headers: 1, reset: 3, settings: 4, ping: 6, goAway: 7, windowUpdate: 8 } as const;
const endStream = 1;
const endHeaders = 4;
const acknowledgement = 1;
const headerBytes = 9;
const frameMaxBytes = 16_384;
const settingIds = { headerTableSize: 1, maxConcurrentStreams: 3, initialWindowSize: 4 } as const;
const defaultWindowBytes = 65_535;
const windowMaxBytes = 2 ** 31 - 1;
const defaultHeaderTableBytes = 4_096;
/** The HPACK encoding of `:status: 200`, which each response starts with. */
const status200 = 0x88;
const emptyFrame = new Uint8Array(0);

/** @param headers Sent with each request. */
export async function http2Load(url: string, headers: Readonly<Record<string, string>>): Promise<Http2Load> {
  const { hostname, port, host } = new URL(url);
  const socket = net.connect({ host: hostname, port: Number(port), noDelay: true });
  const connection = new Connection(socket, { ":method": "POST", ":scheme": "http", ":authority": host, ...headers });
  await connection.ready;
  return connection;
}

class Connection implements Http2Load {
  /** Resolves when the server's settings are known. */
  readonly ready: Promise<void>;
  readonly #socket: net.Socket;
  readonly #calls = new Map<number, Call>();
  /** Requests that wait for the server to allow more streams or more bytes. */
  readonly #waiting: { id: number; body: Uint8Array }[] = [];
  readonly #first: Uint8Array;
  readonly #later: Uint8Array;
  #nextId = 1;
  #concurrentMax = Number.POSITIVE_INFINITY;
  #sendableBytes = defaultWindowBytes;
  #receivedBytes = 0;
  #serverIndexes = true;
  /** The incoming frame, and how much of it has arrived. */
  readonly #frame = Buffer.alloc(headerBytes + frameMaxBytes);
  #frameBytes = 0;
  /** Bytes of a DATA frame that have yet to arrive. */
  #skippedBytes = 0;
  #unsent: Uint8Array[] = [];
  #opened: () => void = () => {};
  #closed: Error | undefined;

  constructor(socket: net.Socket, headers: Readonly<Record<string, string>>) {
    this.#socket = socket;
    this.#first = literals(headers);
    this.#later = indexes(Object.keys(headers).length);
    this.ready = new Promise((resolve, reject) => {
      this.#opened = resolve;
      socket.once("error", reject);
    });
    socket.on("data", (chunk: Buffer) => this.#receive(chunk));
    socket.on("error", (error) => this.#fail(error));
    socket.on("close", () => this.#fail(new Error("The server closed the connection")));
    socket.write("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    const settings = Buffer.alloc(6);
    settings.writeUInt16BE(settingIds.initialWindowSize, 0);
    settings.writeUInt32BE(windowMaxBytes, 2);
    this.#send(frame(frameTypes.settings, 0, 0, settings));
    this.#send(windowUpdate(windowMaxBytes - defaultWindowBytes));
  }

  call(body: Uint8Array): Promise<number> {
    return new Promise((resolve, reject) => {
      if (this.#closed) {
        reject(this.#closed);
        return;
      }
      const id = this.#nextId;
      this.#nextId += 2;
      this.#calls.set(id, { resolve, reject, hasStatus200: false, bodyBytes: 0 });
      this.#waiting.push({ id, body });
      this.#sendWaiting();
    });
  }

  close(): void {
    this.#socket.destroy();
  }

  #sendWaiting(): void {
    for (let next = this.#waiting[0]; next && this.#isAccepted(next.body); next = this.#waiting[0]) {
      this.#waiting.shift();
      this.#sendableBytes -= next.body.length;
      // Like other clients, send each header once, and its index in the server's table from then on.
      const block = next.id === 1 || !this.#serverIndexes ? this.#first : this.#later;
      this.#send(frame(frameTypes.headers, endHeaders, next.id, block));
      this.#send(frame(frameTypes.data, endStream, next.id, next.body));
    }
  }

  #isAccepted(body: Uint8Array): boolean {
    const open = this.#calls.size - this.#waiting.length;
    return open < this.#concurrentMax && body.length <= this.#sendableBytes;
  }

  /** Writes all frames of one event loop iteration at once. */
  #send(bytes: Uint8Array): void {
    if (this.#unsent.length === 0) {
      queueMicrotask(() => {
        const written = Buffer.concat(this.#unsent);
        this.#unsent = [];
        if (!this.#closed) this.#socket.write(written);
      });
    }
    this.#unsent.push(bytes);
  }

  /**
   * The payloads of DATA frames are only counted: copying them would take more CPU than the server needs to send them.
   */
  #receive(chunk: Buffer): void {
    let at = 0;
    while (at < chunk.length) {
      if (this.#skippedBytes > 0) {
        const count = Math.min(this.#skippedBytes, chunk.length - at);
        this.#skippedBytes -= count;
        at += count;
      } else {
        const neededBytes = this.#frameBytes < headerBytes ? headerBytes : headerBytes + this.#frame.readUIntBE(0, 3);
        const count = chunk.copy(this.#frame, this.#frameBytes, at, at + neededBytes - this.#frameBytes);
        this.#frameBytes += count;
        at += count;
        if (this.#frameBytes < headerBytes) return;
        if (this.#frame[3] === frameTypes.data) this.#skippedBytes = this.#frame.readUIntBE(0, 3);
        else if (this.#frameBytes < headerBytes + this.#frame.readUIntBE(0, 3)) continue;
      }
      if (this.#skippedBytes > 0) continue;
      const frame = this.#frame;
      const payload = frame.subarray(headerBytes, headerBytes + frame.readUIntBE(0, 3));
      this.#frameBytes = 0;
      this.#take(frame[3] ?? 0, frame[4] ?? 0, frame.readUInt32BE(5), payload);
    }
  }

  #take(type: number, flags: number, id: number, payload: Buffer): void {
    const call = this.#calls.get(id);
    switch (type) {
      case frameTypes.data:
        this.#grant(payload.length);
        if (call) call.bodyBytes += payload.length;
        break;
      case frameTypes.headers:
        if (call && statusOf(payload) === status200) call.hasStatus200 = true;
        break;
      case frameTypes.reset:
        this.#calls.delete(id);
        this.#sendWaiting();
        call?.reject(new Error(`The server reset the request with HTTP/2 error ${payload.readUInt32BE(0)}`));
        return;
      case frameTypes.settings:
        if ((flags & acknowledgement) === 0) this.#takeSettings(payload);
        return;
      case frameTypes.ping:
        if ((flags & acknowledgement) === 0) this.#send(frame(frameTypes.ping, acknowledgement, 0, payload));
        return;
      case frameTypes.goAway:
        this.#fail(new Error(`The server ended the connection with HTTP/2 error ${payload.readUInt32BE(4)}`));
        return;
      case frameTypes.windowUpdate:
        if (id === 0) this.#sendableBytes += payload.readUInt32BE(0);
        this.#sendWaiting();
        return;
    }
    if (!call || (flags & endStream) === 0) return;
    this.#calls.delete(id);
    this.#sendWaiting();
    if (call.hasStatus200 && call.bodyBytes > 0) call.resolve(call.bodyBytes);
    else call.reject(new Error("The server returned an error"));
  }

  #takeSettings(payload: Buffer): void {
    for (let at = 0; at < payload.length; at += 6) {
      const [id, value] = [payload.readUInt16BE(at), payload.readUInt32BE(at + 2)];
      if (id === settingIds.maxConcurrentStreams) this.#concurrentMax = value;
      if (id === settingIds.headerTableSize && value < defaultHeaderTableBytes) this.#serverIndexes = false;
    }
    this.#send(frame(frameTypes.settings, acknowledgement, 0, emptyFrame));
    this.#opened();
  }

  /** Extends the flow-control window once the server has used half of it. */
  #grant(bytes: number): void {
    this.#receivedBytes += bytes;
    if (this.#receivedBytes < windowMaxBytes / 2) return;
    this.#send(windowUpdate(this.#receivedBytes));
    this.#receivedBytes = 0;
  }

  #fail(error: Error): void {
    this.#closed ??= error;
    for (const { reject } of this.#calls.values()) reject(error);
    this.#calls.clear();
    this.#socket.destroy();
  }
}

function frame(type: number, flags: number, id: number, payload: Uint8Array): Uint8Array {
  const bytes = Buffer.allocUnsafe(headerBytes + payload.length);
  bytes.writeUIntBE(payload.length, 0, 3);
  bytes[3] = type;
  bytes[4] = flags;
  bytes.writeUInt32BE(id, 5);
  bytes.set(payload, headerBytes);
  return bytes;
}

function windowUpdate(bytes: number): Uint8Array {
  const payload = Buffer.alloc(4);
  payload.writeUInt32BE(bytes);
  return frame(frameTypes.windowUpdate, 0, 0, payload);
}

/** Encodes headers as HPACK literals, which the server adds to its dynamic table. */
function literals(headers: Readonly<Record<string, string>>): Uint8Array {
  return Buffer.concat(
    Object.entries(headers).flatMap(([name, value]) => [Buffer.from([0x40]), short(name), short(value)]),
  );
}

function short(text: string): Uint8Array {
  if (text.length > 126) throw new Error(`This header is too long for the benchmark's client: ${text}`);
  return Buffer.from([text.length, ...Buffer.from(text, "latin1")]);
}

/**
 * Encodes the same headers as HPACK indexes. The dynamic table follows the 61 static entries, with the newest header
 * first.
 */
function indexes(count: number): Uint8Array {
  return Uint8Array.from({ length: count }, (_, i) => 0x80 | (61 + count - i));
}

/** The first header of a response is its status. A table size update may precede it. */
function statusOf(block: Buffer): number | undefined {
  return block.find((byte) => byte >> 5 !== 1);
}
