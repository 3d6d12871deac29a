/**
 * Builds arbitrary HTTP/2 frames, and shows a connection's frames as text.
 * @module
 */

import { readUint32, writeUint32 } from "../../src/base/big-endian.ts";
import { sameBytes } from "../../src/base/bytes.ts";
import { ErrorCode } from "../../src/http/http2/errors.ts";
import { Flag, FrameReader, FrameType, writeFrameHeader } from "../../src/http/http2/frames.ts";
import { encodeFields, HeaderDecoder, type HeaderFields } from "../../src/http/http2/hpack.ts";

export const bytesOf = (text: string) => new TextEncoder().encode(text);
export const textOf = (bytes: Uint8Array) => new TextDecoder().decode(bytes);

export const preface = bytesOf("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");

export const post: HeaderFields = [
  [":method", "POST"],
  [":scheme", "http"],
  [":path", "/a"],
  [":authority", "here"],
];

export function frame(type: number, flags: number, streamId: number, payload: Uint8Array | readonly number[] = []) {
  const bytes = new Uint8Array(9 + payload.length);
  bytes.set(payload, writeFrameHeader(bytes, 0, payload.length, type, flags, streamId));
  return bytes;
}

/** A request's headers or trailers, in a single frame. */
export function headers(streamId: number, fields: HeaderFields = post, flags: number = 0): Uint8Array {
  return frame(FrameType.headers, Flag.endHeaders | flags, streamId, encodeFields(fields));
}

export function data(streamId: number, text: string, flags: number = 0): Uint8Array {
  return frame(FrameType.data, flags, streamId, bytesOf(text));
}

export function settings(...values: [id: number, value: number][]): Uint8Array {
  const payload = new Uint8Array(6 * values.length);
  for (const [i, [id, value]] of values.entries()) {
    payload[6 * i + 1] = id;
    writeUint32(payload, 6 * i + 2, value);
  }
  return frame(FrameType.settings, 0, 0, payload);
}

/** RST_STREAM or WINDOW_UPDATE. */
export function number(type: number, streamId: number, value: number): Uint8Array {
  const payload = new Uint8Array(4);
  writeUint32(payload, 0, value);
  return frame(type, 0, streamId, payload);
}

export function join(...parts: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}

/** Decodes a connection's pending output. */
export class FrameLog {
  readonly #connection: { take(): Uint8Array[] };
  readonly #frames = new FrameReader(0xff_ffff);
  readonly #decoder = new HeaderDecoder({ tableMaxBytes: 4096, headersMaxBytes: 1 << 20 });

  constructor(connection: { take(): Uint8Array[] }) {
    this.#connection = connection;
  }

  /** All pending output, one line for each frame. */
  read(): string[] {
    const found: string[] = [];
    for (let chunks = this.#connection.take(); chunks.length > 0; chunks = this.#connection.take()) {
      for (const chunk of chunks) {
        if (sameBytes(chunk, preface)) {
          found.push("preface");
          continue;
        }
        this.#frames.push(chunk);
        while (this.#frames.next()) found.push(this.#describe(this.#frames));
      }
    }
    return found;
  }

  #describe(frame: FrameReader): string {
    const { type, flags, streamId, bytes, start, end } = frame;
    const payload = bytes.subarray(start, end);
    const name = Object.entries(FrameType).find(([, value]) => value === type)?.[0] ?? `type ${type}`;
    const isEnd = (flags & Flag.endStream) !== 0;
    switch (type) {
      case FrameType.headers: {
        const fields = this.#decoder.decode(bytes, start, end) ?? [];
        const text = fields.map((field) => `${field.name}: ${field.value}`).join(", ");
        return `${streamId} headers ${text}${isEnd ? " end" : ""}`;
      }
      case FrameType.data:
        return `${streamId} data ${payload.length > 100 ? payload.length : textOf(payload)}${isEnd ? " end" : ""}`;
      case FrameType.resetStream:
        return `${streamId} reset ${nameOf(readUint32(bytes, start))}`;
      case FrameType.windowUpdate:
        return `${streamId} window +${readUint32(bytes, start)}`;
      case FrameType.goAway:
        return `goAway ${readUint32(bytes, start)} ${nameOf(readUint32(bytes, start + 4))}: ${textOf(payload.subarray(8))}`;
      default:
        return `${name}${isEnd ? " ack" : ""}`;
    }
  }
}

/** The name of an `ErrorCode`. */
export function nameOf(errorCode: number): string {
  return Object.entries(ErrorCode).find(([, value]) => value === errorCode)?.[0] ?? String(errorCode);
}
