/**
 * A client for one `ServerConnection`, without a socket. It writes arbitrary frames, and shows the replies as text.
 * @module
 */
import type { Http2Options } from "../../src/http/http2/options.ts";
import { type CallEvents, ServerConnection, type ServerEvents } from "../../src/http/http2/server-connection.ts";
import { FrameLog, nameOf, preface, settings, textOf } from "./http2-frames.ts";

/** A connection whose events are kept as text. */
export class Http2Client implements ServerEvents {
  readonly connection: ServerConnection;
  /** The connection's events since they were last taken. */
  #events: string[] = [];
  readonly #log: FrameLog;
  /** Called with each event of a call, so that a test can respond synchronously. */
  readonly #react: (connection: ServerConnection, streamId: number, event: string) => void;

  constructor(
    options: Partial<Http2Options> = {},
    react: (connection: ServerConnection, streamId: number, event: string) => void = () => {},
  ) {
    this.#react = react;
    this.connection = new ServerConnection(this, options);
    this.#log = new FrameLog(this.connection);
  }

  /** A connection that has already exchanged its preface and settings. */
  static ready(...args: ConstructorParameters<typeof Http2Client>): Http2Client {
    const client = new Http2Client(...args);
    client.send(preface, settings());
    client.frames();
    return client;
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

  onRequest(streamId: number, request: Parameters<ServerEvents["onRequest"]>[1], isEnd: boolean): CallEvents {
    const record = (event: string) => {
      this.#events.push(`${streamId} ${event}`);
      this.#react(this.connection, streamId, event.split(" ", 1)[0] ?? "");
    };
    record(`request ${request.method} ${request.path}${isEnd ? " end" : ""}`);
    return {
      onData: (bytes) => record(`data ${textOf(bytes)}`),
      onEnd: (trailers) => record(["end", ...trailers.map(({ name, value }) => `${name}: ${value}`)].join(" ")),
      onWritable: () => record("writable"),
      onAnswered: () => record("answered"),
      onClose: (errorCode) => record(errorCode === undefined ? "sent" : `closed ${nameOf(errorCode)}`),
    };
  }

  onClose(error: Error | undefined): void {
    this.#events.push(error === undefined ? "over" : `over: ${error.message}`);
  }
}
