/**
 * The client for all calls to another node. It speaks the Connect protocol without the library's transport, because
 * every append in a cluster passes through here, and that transport takes several times as long as the call itself.
 * @module
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import {
  codeFromHttpStatus,
  createEndStreamSerialization,
  endStreamFlag,
  errorFromJsonBytes,
} from "@connectrpc/connect/protocol-connect";
import { AssertionError } from "../base/assert.ts";
import { joinBytes } from "../base/bytes.ts";
import { NotReachedError } from "../base/http2-errors.ts";
import type { Clock } from "../host/clock.ts";
import type { ClientRequest, Http2Client, ResponseReader } from "../http/http2-client.ts";
import { Envelopes } from "../protocol/envelopes.ts";
import { enveloped } from "../protocol/framing.ts";
import { pathOf } from "../routing/peers.ts";

/** A connection to another node. It opens with the first request, and reopens after it is lost. */
export type PeerConnection = Pick<Http2Client, "request" | "close">;

export interface StreamOptions {
  readonly headers?: Readonly<Record<string, string>>;
  /** The other node ends the call after this time. */
  readonly timeoutMs?: number | undefined;
  /** Limit for each message of the response (`messageMaxBytes`). */
  readonly responseMaxBytes?: number;
}

export interface UnaryOptions extends StreamOptions {
  /** Both nodes end the call after this time. */
  readonly timeoutMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** Receives the other node's side of a streaming call. */
export interface StreamReader {
  /** If this method throws, the call ends with that error. */
  onMessage(message: Uint8Array): void;
  /** Bytes have arrived that end within a message. */
  onPart?(): void;
  /** All messages were sent, and the flow-control window is open. */
  onWritable?(): void;
  /** The last event. @param error Undefined if the other node ended the call cleanly. */
  onEnd(error: unknown): void;
}

/** Limit for a message between nodes. A batch is at most 8 MiB, but other batches may be sent in the same message. */
export const messageMaxBytes = 17 << 20;

/** The header `connect-timeout-ms` has at most 10 digits. A longer timeout is not sent. */
const timeoutHeaderMaxMs = 9_999_999_999;
const statusOk = 200;
const noHeaders = new Headers();
const endStream = createEndStreamSerialization(undefined);

type Header = readonly [name: string, value: string];

export class PeerClient {
  readonly #connection: PeerConnection;
  readonly #clock: Pick<Clock, "after">;

  constructor(connection: PeerConnection, clock: Pick<Clock, "after">) {
    this.#connection = connection;
    this.#clock = clock;
  }

  /**
   * Calls a method with a serialized request, and returns the serialized response.
   * @param path `/package.Service/Method`.
   * @throws {ConnectError} The outcome is unknown, unless it is the other node's error or `wasNotProcessed` is true.
   */
  unary(path: string, message: Uint8Array, options: UnaryOptions = {}): Promise<Uint8Array> {
    const { timeoutMs, signal, responseMaxBytes = messageMaxBytes } = options;
    const headers = headersOf("application/proto", options);
    headers.push(["content-length", `${message.length}`]);
    return new Promise((resolve, reject) => {
      if (signal?.aborted) return reject(new ConnectError(canceled, Code.Canceled));
      const response: UnaryResponse = { status: 0, hasLength: false, chunks: [], length: 0 };
      const release = () => {
        timer?.cancel();
        signal?.removeEventListener("abort", onAbort);
      };
      const giveUp = (why: string, code: Code) => {
        release();
        request.cancel();
        const unsent = request.isWaiting ? new NotReachedError(`${why}: the request was never sent`, false) : undefined;
        reject(new ConnectError(unsent?.message ?? why, code, undefined, undefined, unsent));
      };
      const onAbort = () => giveUp(canceled, Code.Canceled);
      const onTimeout = () => giveUp(`no response within ${timeoutMs} ms`, Code.DeadlineExceeded);
      const reader: ResponseReader = {
        onResponse(status, fields) {
          response.status = status;
          response.hasLength = fields.some(({ name }) => name === "content-length");
        },
        onData(bytes) {
          request.consumed(bytes.length);
          response.length += bytes.length;
          if (response.length <= responseMaxBytes) response.chunks.push(bytes);
          else giveUp(`the response exceeds ${responseMaxBytes} bytes`, Code.ResourceExhausted);
        },
        onEnd() {
          release();
          try {
            resolve(messageOf(response));
          } catch (error) {
            reject(error);
          }
        },
        onWritable() {},
        onFailure(error) {
          release();
          reject(ConnectError.from(error, Code.Unavailable));
        },
      };
      const timer = timeoutMs === undefined ? undefined : this.#clock.after(timeoutMs, onTimeout);
      signal?.addEventListener("abort", onAbort);
      const request = this.#connection.request("POST", path, headers, reader, message);
    });
  }

  /** Starts a bidirectional call. */
  stream(path: string, reader: StreamReader, options: StreamOptions = {}): PeerStream {
    const headers = headersOf("application/connect+proto", options);
    const start = (events: ResponseReader) => this.#connection.request("POST", path, headers, events);
    return new PeerStream(start, reader, options.responseMaxBytes ?? messageMaxBytes);
  }

  /** Lets a generated client call `unary`. */
  readonly transport: Transport = {
    unary: async (method, signal, timeoutMs, _header, input) => {
      const request = toBinary(method.input, create(method.input, input));
      const message = fromBinary(method.output, await this.unary(pathOf(method), request, { signal, timeoutMs }));
      return { stream: false, service: method.parent, method, message, header: noHeaders, trailer: noHeaders };
    },
    stream: () => Promise.reject(new AssertionError("streaming calls between nodes use PeerClient.stream")),
  };

  close(): void {
    this.#connection.close();
  }
}

function headersOf(contentType: string, { headers = {}, timeoutMs }: StreamOptions): Header[] {
  const all: Header[] = [["content-type", contentType], ["connect-protocol-version", "1"], ...Object.entries(headers)];
  if (timeoutMs !== undefined && timeoutMs <= timeoutHeaderMaxMs) {
    all.push(["connect-timeout-ms", `${Math.ceil(timeoutMs)}`]);
  }
  return all;
}

const canceled = "the caller has canceled the request";

interface UnaryResponse {
  status: number;
  hasLength: boolean;
  readonly chunks: Uint8Array[];
  length: number;
}

/**
 * Older versions of tailrace use the server of node:http2. On Bun, that server ends an aborted response as if it were
 * complete. So a response counts only if it has a content-length, or is a whole error in JSON.
 */
function messageOf({ status, hasLength, chunks, length }: UnaryResponse): Uint8Array {
  const bytes = chunks.length === 1 && chunks[0] !== undefined ? chunks[0] : joinBytes(chunks);
  if (status === statusOk && hasLength) return bytes;
  const fallback = hasLength
    ? httpError(status)
    : new ConnectError(`HTTP status ${status} without content-length, after ${length} bytes`, Code.Unavailable);
  throw status === statusOk ? fallback : errorFromJsonBytes(bytes, undefined, fallback);
}

function httpError(status: number): ConnectError {
  return new ConnectError(`HTTP status ${status}`, codeFromHttpStatus(status));
}

/** A bidirectional call in progress. */
export class PeerStream implements ResponseReader {
  readonly #request: ClientRequest;
  readonly #reader: StreamReader;
  readonly #envelopes: Envelopes;
  /** Messages that wait for the connection, or for its flow-control window. The writer must limit them. */
  readonly #unsent: Uint8Array[] = [];
  /** State of the request body. It is `waiting` until the connection is open. */
  #body: "waiting" | "open" | "ended" = "waiting";
  #isWindowOpen = false;
  #isEnding = false;
  #isOver = false;

  constructor(start: (events: ResponseReader) => ClientRequest, reader: StreamReader, responseMaxBytes: number) {
    this.#reader = reader;
    this.#envelopes = new Envelopes(responseMaxBytes, endStreamFlag);
    this.#request = start(this);
  }

  /** Whether `write` would send at once. */
  get isWritable(): boolean {
    return this.#isWindowOpen && !this.#isOver;
  }

  /** The other node has seen nothing of the call. */
  get isWaiting(): boolean {
    return this.#request.isWaiting;
  }

  /** The connection is closing, so a long call should make way for a new one. */
  get isDraining(): boolean {
    return this.#request.isDraining === true;
  }

  write(message: Uint8Array): void {
    this.#unsent.push(enveloped(message));
    this.#send();
  }

  /** Ends the request after the unsent messages. Responses still arrive. */
  end(): void {
    this.#isEnding = true;
    this.#send();
  }

  cancel(): void {
    this.#fail(new ConnectError("This node has ended the call", Code.Canceled));
  }

  onWritable(): void {
    if (this.#body === "waiting") this.#body = "open";
    this.#isWindowOpen = true;
    this.#send();
    if (this.isWritable) this.#reader.onWritable?.();
  }

  onResponse(status: number): void {
    if (status !== statusOk) this.#fail(httpError(status));
  }

  onData(bytes: Uint8Array): void {
    this.#request.consumed(bytes.length);
    this.#envelopes.add(bytes);
    try {
      for (let message = this.#envelopes.take(); message && !this.#isOver; message = this.#envelopes.take()) {
        if (this.#envelopes.isEndTaken) this.#finish(endStream.parse(message).error);
        else this.#reader.onMessage(message);
      }
      if (this.#envelopes.isWithin && !this.#isOver) this.#reader.onPart?.();
    } catch (error) {
      this.#fail(error);
    }
  }

  onEnd(): void {
    this.#fail(new ConnectError("The other node ended the call without an end-of-stream message", Code.Unavailable));
  }

  onFailure(error: Error): void {
    this.#finish(error);
  }

  #send(): void {
    while (this.isWritable) {
      const next = this.#unsent.shift();
      if (next === undefined) break;
      this.#isWindowOpen = this.#request.write(next);
    }
    if (!this.#isEnding || this.#body !== "open" || this.#unsent.length > 0) return;
    this.#body = "ended";
    this.#request.end();
  }

  #fail(error: unknown): void {
    this.#request.cancel();
    this.#finish(error);
  }

  #finish(error: unknown): void {
    if (this.#isOver) return;
    this.#isOver = true;
    // Deferred, because the caller of `cancel` may be in the middle of a state change.
    queueMicrotask(() => this.#reader.onEnd(error));
  }
}
