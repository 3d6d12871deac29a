/**
 * Serves the two busiest calls, Append and Read, without the connect-es handlers, for gRPC and Connect with
 * uncompressed protobuf bodies. This module handles deadlines, limits, cancellation and error details like those
 * handlers do, at a fifth of the cost. The connect-es handlers serve everything else.
 * @module
 */
import type { ConnectError } from "@connectrpc/connect";
import { codeToHttpStatus, codeToString, errorToJsonBytes } from "@connectrpc/connect/protocol-connect";
import { writeUint32 } from "../../../base/big-endian.ts";
import { joinBytes } from "../../../base/bytes.ts";
import type { Exchange } from "../../../http/exchange.ts";
import type { Call } from "../../service/call/call.ts";
import type { ApiContext } from "../../service/context.ts";
import { grpcTrailers } from "../../protocol/framing.ts";
import type { HotHandler, HotResponse } from "./hot-handlers.ts";
import { EnvelopedBody, PlainBody, prefixBytes, wholeBody } from "../../protocol/message-body.ts";
import { parseTimeout, timeoutFormats } from "../../protocol/timeouts.ts";

/** The protocols that are served here. */
export type HotProtocol = "grpc" | "connect";

/** The protocol of the request, if it can be served here. */
export function hotProtocol(exchange: Exchange): HotProtocol | undefined {
  if (exchange.method !== "POST") return undefined;
  switch (exchange.contentType) {
    case "application/grpc":
    case "application/grpc+proto":
      return exchange.isHttp2 && isIdentity(exchange.header("grpc-encoding")) ? "grpc" : undefined;
    case "application/proto":
      return isIdentity(exchange.header("content-encoding")) ? "connect" : undefined;
    default:
      return undefined;
  }
}

export function isIdentity(encoding: string | undefined): boolean {
  return encoding === undefined || encoding === "identity";
}

/**
 * Serves one call, from its first byte to its response.
 * @returns The outcome's code. Never rejects.
 */
export async function serveHot(
  api: ApiContext,
  call: Call,
  protocol: HotProtocol,
  handler: HotHandler,
): Promise<string> {
  const { exchange } = call;
  const maxBytes = api.limits.requestMaxBytes;
  const isGrpc = protocol === "grpc";
  try {
    startDeadline(api, call, protocol);
    const body = isGrpc ? new EnvelopedBody(maxBytes) : new PlainBody(maxBytes, exchange.header("content-length"));
    const request = await wholeBody(api, call, body);
    api.openCalls.requireCaller(call);
    const response = await handler(request, call);
    if (isGrpc) sendGrpc(exchange, response);
    else sendConnect(exchange, response);
    return "ok";
  } catch (error) {
    const failure = api.mapError(error, call.context);
    call.failure = failure;
    if (isGrpc) sendGrpcError(exchange, failure);
    else sendConnectError(exchange, failure);
    return codeToString(failure.code);
  }
}

/** Ends the call at the deadline in its headers. */
export function startDeadline(api: ApiContext, call: Call, protocol: HotProtocol): void {
  const header = call.exchange.header(timeoutFormats[protocol].header);
  if (header === undefined) return;
  const timeout = parseTimeout(protocol, header);
  if (typeof timeout !== "number") throw timeout;
  call.endAfter(timeout, api.clock);
}

/** Up to this size, a message is copied into one buffer with its prefix. A larger one is written separately. */
const copyMaxBytes = 2 << 10;

export const grpcHeaders = Object.freeze({ "content-type": "application/grpc+proto" });
export const grpcOk = Object.freeze({ "grpc-status": "0" });

function sendGrpc(exchange: Exchange, message: HotResponse): void {
  exchange.writeHead(200, grpcHeaders);
  if (isWhole(message) && message.length <= copyMaxBytes) exchange.end(enveloped(message), grpcOk);
  else void exchange.finish(envelopedParts(message), grpcOk);
}

export function sendGrpcError(exchange: Exchange, error: ConnectError): void {
  // Send the error in trailers. gRPC also allows it in the headers, but some clients don't find its details there.
  exchange.writeHead(200, grpcHeaders);
  exchange.end(undefined, grpcTrailers(error));
}

function sendConnect(exchange: Exchange, message: HotResponse): void {
  if (isWhole(message)) sendWhole(exchange, 200, "application/proto", message);
  else void exchange.send(200, { "content-type": "application/proto" }, message);
}

function sendConnectError(exchange: Exchange, error: ConnectError): void {
  sendWhole(exchange, codeToHttpStatus(error.code), "application/json", errorToJsonBytes(error, undefined));
}

function sendWhole(exchange: Exchange, status: number, contentType: string, body: Uint8Array): void {
  exchange.writeHead(status, { "content-type": contentType, "content-length": String(body.length) });
  exchange.end(body);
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
export function envelopedParts(message: HotResponse): Uint8Array[] {
  const parts = isWhole(message) ? [message] : message;
  const length = parts.reduce((sum, part) => sum + part.length, 0);
  const all = [envelope(length, 0), ...parts];
  return length <= copyMaxBytes ? [joinBytes(all)] : all;
}

function isWhole(message: HotResponse): message is Uint8Array {
  return !Array.isArray(message);
}

/** A buffer with the prefix for a message of `length` bytes, followed by `spareBytes` of space for the message. */
function envelope(length: number, spareBytes: number): Uint8Array {
  const bytes = new Uint8Array(prefixBytes + spareBytes);
  writeUint32(bytes, 1, length);
  return bytes;
}
