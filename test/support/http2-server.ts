/**
 * A server for one `ClientConnection`, without a socket. It writes arbitrary frames, and shows the replies as text.
 * @module
 */
import { ClientConnection, type ClientEvents, type ClientOptions } from "../../src/http/http2/client-connection.ts";
import type { HeaderFields } from "../../src/http/http2/hpack.ts";
import { FrameLog, nameOf, post, settings, textOf } from "./http2-frames.ts";

/** A connection whose events are kept as text. */
export class Http2Server implements ClientEvents {
  readonly connection: ClientConnection;
  #events: string[] = [];
  readonly #log: FrameLog;

  constructor(options: Partial<ClientOptions> = {}) {
    this.connection = new ClientConnection(this, options);
    this.#log = new FrameLog(this.connection);
  }

  /** A connection that has already exchanged its preface and settings. */
  static ready(options: Partial<ClientOptions> = {}): Http2Server {
    const server = new Http2Server(options);
    server.send(settings());
    server.frames();
    server.events();
    return server;
  }

  /** The client makes a request. */
  request(body?: Uint8Array, fields: HeaderFields = post): number {
    let streamId = 0;
    const record = (event: string) => this.#events.push(`${streamId} ${event}`);
    streamId = this.connection.request(
      fields,
      {
        onResponse: ({ status, fields: headers }) =>
          record(["response", status, ...headers.map(({ name, value }) => `${name}: ${value}`)].join(" ")),
        onData: (bytes) => record(`data ${textOf(bytes)}`),
        onEnd: (trailers) => record(["end", ...trailers.map(({ name, value }) => `${name}: ${value}`)].join(" ")),
        onWritable: () => record("writable"),
        onClose: (errorCode) => record(errorCode === undefined ? "over" : `closed ${nameOf(errorCode)}`),
      },
      body,
    );
    return streamId;
  }

  send(...frames: readonly Uint8Array[]): void {
    for (const bytes of frames) this.connection.receive(bytes);
  }

  /** The events since the last call. */
  events(): string[] {
    const events = this.#events;
    this.#events = [];
    return events;
  }

  /** The connection's pending output, as frames. */
  frames(): string[] {
    return this.#log.read();
  }

  onSettings(): void {
    this.#events.push("settings");
  }

  onClose(error: Error | undefined): void {
    this.#events.push(error === undefined ? "over" : `over: ${error.message}`);
  }
}
