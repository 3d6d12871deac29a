/**
 * Frames the messages and errors of RPCs, in each protocol.
 * @module
 */

import type { ConnectError } from "@connectrpc/connect";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import {
  codeToHttpStatus,
  createEndStreamSerialization,
  endStreamFlag,
  errorToJsonBytes,
} from "@connectrpc/connect/protocol-connect";
import { setTrailerStatus } from "@connectrpc/connect/protocol-grpc";
import { writeUint32 } from "../base/big-endian.ts";
import { byteLengthOf, joinBytes } from "../base/bytes.ts";
import type { Exchange, ResponseHeaders } from "../http/exchange.ts";
import { isWebText, textTypeOf } from "./grpc-web-text.ts";
import { prefixBytes } from "./message-body.ts";
import type { RpcProtocol } from "./protocols.ts";

/** A serialized message, whole or in parts. Messages with stored batches stay in parts, to avoid a copy. */
export type Serialized = Uint8Array | readonly Uint8Array[];

/** The protocols in which this module sends messages. It sends errors in gRPC-Web, too. */
export type HotProtocol = "grpc" | "connect";

/** Up to this size, a message is copied into one buffer with its prefix. A larger one is written separately. */
const copyMaxBytes = 2 << 10;

const grpcHeaders = Object.freeze({ "content-type": "application/grpc+proto" });
const grpcOk = Object.freeze({ "grpc-status": "0" });
/** Without this header, nginx holds back a tail's frames until it has filled a buffer. */
export const unbuffered = { "x-accel-buffering": "no" };
const streamHeaders = {
  grpc: Object.freeze({ ...grpcHeaders, ...unbuffered }),
  connect: Object.freeze({ "content-type": "application/connect+proto", ...unbuffered }),
};
/** For the receipts of appends over Connect, by their length. HTTP/2 encodes frozen headers only once. */
const shortHeaders = Array.from({ length: 96 }, (_, length) =>
  Object.freeze({ "content-type": "application/proto", "content-length": String(length) }),
);

const endStream = createEndStreamSerialization(undefined);

/** Sends the response of a unary call. */
export function sendMessage(exchange: Exchange, protocol: HotProtocol, message: Serialized): void {
  if (protocol === "grpc") {
    exchange.writeHead(200, grpcHeaders);
    if (isWhole(message) && message.length <= copyMaxBytes) exchange.end(enveloped(message), grpcOk);
    else void exchange.finish(envelopedParts(message), grpcOk);
  } else if (isWhole(message)) {
    exchange.writeHead(200, unaryHeadersOf(message.length));
    exchange.end(message);
  } else void exchange.send(200, { "content-type": "application/proto" }, message);
}

/** Like `sendMessage`, for a body that is complete and compressed. */
export function sendEncoded(
  exchange: Exchange,
  protocol: HotProtocol,
  headers: ResponseHeaders,
  body: Uint8Array,
): void {
  const isGrpc = protocol === "grpc";
  exchange.writeHead(200, { ...(isGrpc ? grpcHeaders : unaryHeadersOf(body.length)), ...headers });
  exchange.end(body, isGrpc ? grpcOk : undefined);
}

function unaryHeadersOf(length: number): ResponseHeaders {
  return shortHeaders[length] ?? { "content-type": "application/proto", "content-length": String(length) };
}

/** Sends the responses of a streaming call. If they fail, the response stays open for `sendError`. */
export async function sendMessages(
  exchange: Exchange,
  protocol: HotProtocol,
  messages: AsyncIterable<Serialized>,
): Promise<"ok" | "canceled"> {
  startMessages(exchange, protocol);
  for await (const message of messages) {
    for (const part of envelopedParts(message)) {
      const drained = exchange.write(part);
      if (drained !== undefined) await drained;
    }
    if (exchange.isClosed) return "canceled";
  }
  endMessages(exchange, protocol);
  return "ok";
}

/** Begins the response of a streaming call. */
export function startMessages(exchange: Exchange, protocol: HotProtocol): void {
  exchange.startStream(200, streamHeaders[protocol]);
}

/** Ends the response of a streaming call that has succeeded. */
export function endMessages(exchange: Exchange, protocol: HotProtocol): void {
  if (protocol === "grpc") exchange.end(undefined, grpcOk);
  else exchange.end(endStreamFrame(undefined));
}

/** Returns messages with their prefixes, as chunks to write. Several messages are small, and are joined. */
export function envelopedChunks(messages: readonly Serialized[]): Uint8Array[] {
  const parts = messages.flatMap(envelopedParts);
  return messages.length > 1 ? [joinBytes(parts)] : parts;
}

/**
 * Ends a call with an error, before or after its first response.
 * @param status For a unary Connect call.
 */
export function sendError(
  exchange: Exchange,
  protocol: RpcProtocol,
  error: ConnectError,
  status = codeToHttpStatus(error.code),
): void {
  const { contentType } = exchange;
  if (protocol === "grpc" && exchange.isHttp2) {
    // gRPC also allows the error in the headers, but some clients don't find its details there.
    exchange.writeHead(200, grpcHeaders);
    exchange.end(undefined, grpcTrailers(error));
  } else if (protocol === "grpc") {
    // Over HTTP/1.1 the status goes in the headers, because a proxy that converts to HTTP/2 drops trailers.
    void exchange.send(200, { ...grpcHeaders, ...grpcTrailers(error) }, []);
  } else if (protocol === "grpc-web") {
    const binaryType = "application/grpc-web+proto";
    const type = isWebText(contentType) ? textTypeOf(binaryType) : binaryType;
    void exchange.send(200, { "content-type": type, ...grpcTrailers(error) }, []);
  } else if (contentType.startsWith("application/connect+")) {
    void exchange.send(200, { "content-type": contentType }, [endStreamFrame(error)]);
  } else {
    void exchange.send(status, { "content-type": "application/json" }, [errorToJsonBytes(error, undefined)]);
  }
}

/** The last frame of a Connect stream. */
export function endStreamFrame(error: ConnectError | undefined, metadata = new Headers()): Uint8Array {
  return encodeEnvelope(endStreamFlag, endStream.serialize({ metadata, ...(error && { error }) }));
}

/** Returns a message with its prefix. */
export function enveloped(message: Uint8Array): Uint8Array {
  const bytes = envelope(message.length, message.length);
  bytes.set(message, prefixBytes);
  return bytes;
}

/**
 * Returns a message with its prefix, in parts. The parts of a small message are joined, because a write for each part
 * would cost more than the copy.
 */
function envelopedParts(message: Serialized): Uint8Array[] {
  const parts = partsOf(message);
  const length = byteLengthOf(parts);
  const all = [envelope(length, 0), ...parts];
  return length <= copyMaxBytes ? [joinBytes(all)] : all;
}

export function partsOf(message: Serialized): readonly Uint8Array[] {
  return isWhole(message) ? [message] : message;
}

function isWhole(message: Serialized): message is Uint8Array {
  return !Array.isArray(message);
}

/** A buffer with the prefix for a message of `length` bytes, followed by `spareBytes` of space for the message. */
function envelope(length: number, spareBytes: number): Uint8Array {
  const bytes = new Uint8Array(prefixBytes + spareBytes);
  writeUint32(bytes, 1, length);
  return bytes;
}

/** Characters that gRPC percent-encodes in `grpc-message`: "%", and everything except printable ASCII. */
const encoded = /[^ -$&-~]+/g;

/**
 * Writes an error's status into trailers. The message is encoded here, because connect-es also percent-encodes
 * characters such as ":", which not all clients decode. For example, @grpc/grpc-js shows "%3A".
 */
export function setGrpcStatus(trailers: Headers, error: ConnectError): Headers {
  setTrailerStatus(trailers, error);
  trailers.set("grpc-message", error.rawMessage.replace(encoded, percentEncoded));
  return trailers;
}

/** The trailers of a gRPC call that failed. */
export function grpcTrailers(error: ConnectError): Record<string, string> {
  return Object.fromEntries(setGrpcStatus(new Headers(), error));
}

function percentEncoded(text: string): string {
  const hex = (byte: number) => `%${byte.toString(16).toUpperCase().padStart(2, "0")}`;
  return Array.from(new TextEncoder().encode(text), hex).join("");
}
