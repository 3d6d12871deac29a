/**
 * A raw HTTP/2 client, for misbehaviour that no real client produces.
 * @module
 */
import * as net from "node:net";
import { Flag, FrameReader, FrameType } from "../../../src/http/http2/frames.ts";
import { HeaderDecoder } from "../../../src/http/http2/hpack.ts";
import { frame, preface, settings } from "../../support/http2-frames.ts";

/** The result of one call. */
export interface Http2Answer {
  /** The fields of the headers and the trailers. */
  readonly fields: Record<string, string>;
  bytes: number;
  /** Whether the call was reset. */
  isReset: boolean;
}

export class Http2Socket {
  readonly url: string;
  readonly socket: net.Socket;
  /** The responses so far, by stream. */
  readonly answers = new Map<number, Http2Answer>();
  /** Streams whose responses are complete or reset. */
  readonly ended = new Set<number>();
  /** The server's GOAWAY, if it sent one. */
  goAway: string | undefined;
  isClosed = false;
  answersPings = true;
  readonly #frames = new FrameReader(0xff_ffff);
  readonly #decoder = new HeaderDecoder({ tableMaxBytes: 4096, headersMaxBytes: 1 << 20 });
  readonly #pongs: (() => void)[] = [];

  constructor(url: string) {
    this.url = url;
    const { hostname, port } = new URL(url);
    this.socket = net.connect(Number(port), hostname);
    this.socket.on("error", () => {});
    this.socket.on("close", () => {
      this.isClosed = true;
      for (const pong of this.#pongs) pong();
    });
    this.socket.on("data", (bytes: Buffer) => {
      this.#frames.push(bytes);
      while (this.#frames.next()) this.#take(this.#frames);
    });
    this.send(preface, settings());
  }

  send(...frames: readonly Uint8Array[]): void {
    this.socket.write(Buffer.concat(frames));
  }

  /** Resolves when the server has read everything that was sent, or has disconnected. */
  read(): Promise<void> {
    if (this.isClosed) return Promise.resolve();
    return new Promise((resolve) => {
      this.#pongs.push(resolve);
      this.send(frame(FrameType.ping, 0, 0, new Uint8Array(8)));
    });
  }

  #take({ type, flags, streamId, bytes, start, end }: FrameReader): void {
    const answer = this.answers.get(streamId) ?? { fields: {}, bytes: 0, isReset: false };
    switch (type) {
      case FrameType.headers:
        for (const { name, value } of this.#decoder.decode(bytes, start, end) ?? []) answer.fields[name] = value;
        break;
      case FrameType.data:
        answer.bytes += end - start;
        break;
      case FrameType.resetStream:
        answer.isReset = true;
        break;
      case FrameType.ping:
        if ((flags & Flag.acknowledge) !== 0) this.#pongs.shift()?.();
        else if (this.answersPings) this.send(frame(FrameType.ping, Flag.acknowledge, 0, bytes.subarray(start, end)));
        return;
      case FrameType.goAway:
        this.goAway = new TextDecoder().decode(bytes.subarray(start + 8, end));
        return;
      default:
        return;
    }
    this.answers.set(streamId, answer);
    const hasEnd = type !== FrameType.resetStream && (flags & Flag.endStream) !== 0;
    if (hasEnd || answer.isReset) this.ended.add(streamId);
  }
}
