/**
 * Serves the two busiest calls, Append and Read, without connect's handlers, for gRPC and Connect with uncompressed
 * protobuf bodies. This module handles deadlines, limits, errors with details and cancellation as those handlers do, at
 * a fifth of the cost. Connect's handlers serve everything else.
 * @module
 */
import type { ConnectError } from "@connectrpc/connect";
import { codeToHttpStatus, codeToString, errorToJsonBytes } from "@connectrpc/connect/protocol-connect";
import { joinBytes } from "../../base/bytes.ts";
import type { Exchange } from "../../http/exchange.ts";
import type { Call } from "../api/call.ts";
import type { ApiContext } from "../api/context.ts";
import { setGrpcStatus } from "./grpc-status.ts";
import type { HotHandler, HotResponse } from "./hot-handlers.ts";
import { EnvelopedBody, type MessageBody, PlainBody, prefixBytes } from "./message-body.ts";
import { connectTimeout, connectTimeoutHeader, grpcTimeout, grpcTimeoutHeader } from "./timeouts.ts";
import { wholeBody } from "./whole-body.ts";

/** The protocols that are served here. */
export type HotProtocol = "grpc" | "connect";

/** The protocol of the request, if it can be served here. */
export function hotProtocol(exchange: Exchange): HotProtocol | undefined {
  if (exchange.method !== "POST") return undefined;
  switch (exchange.header("content-type")) {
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
  exchange: Exchange,
  protocol: HotProtocol,
  handler: HotHandler,
  call: Call,
): Promise<string> {
  const answer = protocol === "grpc" ? grpcAnswer : connectAnswer;
  try {
    startDeadline(api, exchange, protocol, call);
    const request = await wholeBody(api, exchange, call, bodyOf(api, exchange, protocol));
    api.openCalls.requireCaller(call);
    answer.message(exchange, await handler(request, call));
    return "ok";
  } catch (error) {
    const mapped = api.mapError(error, call.context);
    call.failure = mapped;
    answer.error(exchange, mapped);
    return codeToString(mapped.code);
  }
}

/** Ends the call at the deadline in its headers. */
export function startDeadline(api: ApiContext, exchange: Exchange, protocol: HotProtocol, call: Call): void {
  const header = exchange.header(protocol === "grpc" ? grpcTimeoutHeader : connectTimeoutHeader);
  if (header === undefined) return;
  const { timeoutMs, error } = protocol === "grpc" ? grpcTimeout(header) : connectTimeout(header);
  if (error !== undefined) throw error;
  if (timeoutMs !== undefined) call.endAfter(timeoutMs, api.clock);
}

function bodyOf(api: ApiContext, exchange: Exchange, protocol: HotProtocol): MessageBody {
  const maxBytes = api.limits.requestMaxBytes;
  if (protocol === "grpc") return new EnvelopedBody(maxBytes);
  return new PlainBody(maxBytes, exchange.header("content-length"));
}

interface Answer {
  message(exchange: Exchange, message: HotResponse): void;
  error(exchange: Exchange, error: ConnectError): void;
}

/** Up to this size, a message is copied into one buffer with its prefix. A larger one is written separately. */
const copyMaxBytes = 2 << 10;

export const grpcHeaders = Object.freeze({ "content-type": "application/grpc+proto" });
export const grpcOk = Object.freeze({ "grpc-status": "0" });

const grpcAnswer: Answer = {
  message(exchange, message) {
    exchange.writeHead(200, grpcHeaders);
    if (isWhole(message) && message.length <= copyMaxBytes) exchange.end(enveloped(message), grpcOk);
    else void exchange.finish(envelopedParts(message), grpcOk);
  },
  error(exchange, error) {
    // The protocol also allows an error in the headers alone, but some clients don't find its details there.
    exchange.writeHead(200, grpcHeaders);
    exchange.end(undefined, Object.fromEntries(setGrpcStatus(new Headers(), error)));
  },
};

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

/** A buffer with the prefix for a message of `length` bytes, followed by `roomBytes` of space for the message. */
function envelope(length: number, roomBytes: number): Uint8Array {
  const bytes = new Uint8Array(prefixBytes + roomBytes);
  for (let at = prefixBytes - 1, rest = length; rest > 0; at--, rest >>>= 8) bytes[at] = rest;
  return bytes;
}

const connectAnswer: Answer = {
  message(exchange, message) {
    if (!isWhole(message)) return void exchange.send(200, { "content-type": "application/proto" }, message);
    exchange.writeHead(200, { "content-type": "application/proto", "content-length": String(message.length) });
    exchange.end(message);
  },
  error(exchange, error) {
    const body = errorToJsonBytes(error, undefined);
    exchange.writeHead(codeToHttpStatus(error.code), {
      "content-type": "application/json",
      "content-length": String(body.length),
    });
    exchange.end(body);
  },
};
