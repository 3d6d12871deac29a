/**
 * Serves the busiest RPCs without the connect-es handlers, for gRPC and Connect with uncompressed protobuf requests.
 * This module handles deadlines, limits and cancellation like those handlers do, at a fifth of the cost. The connect-es
 * handlers serve everything else.
 * @module
 */

import { byteLengthOf } from "../../../base/bytes.ts";
import type { Exchange } from "../../../http/exchange.ts";
import { EnvelopedMessages } from "../../../protocol/enveloped-messages.ts";
import type { HotProtocol } from "../../../protocol/framing.ts";
import {
  endMessages,
  partsOf,
  sendEncoded,
  sendMessage,
  sendMessages,
  startMessages,
} from "../../../protocol/framing.ts";
import { EnvelopedBody, PlainBody, wholeBody } from "../../../protocol/message-body.ts";
import { RequestBody } from "../../../protocol/request-body.ts";
import { parseTimeout, timeoutFormats } from "../../../protocol/timeouts.ts";
import type { Outcome } from "../../service/pipeline.ts";
import { decodingTurn, type FrontContext, type HttpCall } from "../context.ts";
import { mayGzip } from "../gzip.ts";
import { gzippedResponse } from "./gzipped-response.ts";
import type { HotHandler } from "./hot-handlers.ts";

/** The protocol of the request, if it can be served here. */
export function hotProtocol(exchange: Exchange, { kind }: HotHandler): HotProtocol | undefined {
  if (exchange.method !== "POST") return undefined;
  switch (exchange.contentType) {
    case "application/grpc":
    case "application/grpc+proto":
      return exchange.isHttp2 && isIdentity(exchange.header("grpc-encoding")) ? "grpc" : undefined;
    case "application/proto":
      return kind === "unary" && isIdentity(exchange.header("content-encoding")) ? "connect" : undefined;
    case "application/connect+proto": {
      const canStream = kind === "server_streaming" || (kind === "bidi_streaming" && exchange.isHttp2);
      return canStream && isIdentity(exchange.header("connect-content-encoding")) ? "connect" : undefined;
    }
    default:
      return undefined;
  }
}

function isIdentity(encoding: string | undefined): boolean {
  return encoding === undefined || encoding === "identity";
}

/** Serves one call, from its first byte to its last response. If it rejects, the error has not been sent. */
export async function serveHot(
  api: FrontContext,
  call: HttpCall,
  protocol: HotProtocol,
  handler: HotHandler,
): Promise<Outcome> {
  const { channel: exchange } = call;
  const maxBytes = api.limits.requestMaxBytes;
  startDeadline(api, call, protocol);
  switch (handler.kind) {
    case "unary": {
      const body =
        protocol === "grpc" ? new EnvelopedBody(maxBytes) : new PlainBody(maxBytes, exchange.header("content-length"));
      // The caller is checked again, because the body may have been slow.
      const request = await wholeBody(api, call, body);
      const turn = decodingTurn(call, request);
      if (turn !== undefined) await turn;
      call.authorize();
      const message = await handler.serve(request, call);
      const parts = partsOf(message);
      const zipped = mayGzip(call, byteLengthOf(parts)) && (await gzippedResponse(api.gzip, call, protocol, parts));
      if (zipped) sendEncoded(exchange, protocol, zipped.headers, zipped.body);
      else sendMessage(exchange, protocol, message);
      return "ok";
    }
    case "server_streaming": {
      const request = await wholeBody(api, call, new EnvelopedBody(maxBytes));
      await decodingTurn(call, request);
      startMessages(exchange, protocol);
      await handler.serve(request, call);
      if (exchange.isClosed) return "canceled";
      endMessages(exchange, protocol);
      return "ok";
    }
    case "bidi_streaming": {
      const body = new RequestBody(exchange, call, {
        memory: api.bodyMemory.streamed(call),
        framing: "prefixed",
        timeout: api,
      });
      try {
        return await sendMessages(exchange, protocol, handler.serve(new EnvelopedMessages(body, maxBytes), call));
      } finally {
        void body.return();
      }
    }
  }
}

/** Ends the call at the deadline in its headers. */
function startDeadline(api: FrontContext, call: HttpCall, protocol: HotProtocol): void {
  const header = call.channel.header(timeoutFormats[protocol].header);
  if (header === undefined) return;
  const timeout = parseTimeout(protocol, header);
  if (typeof timeout !== "number") throw timeout;
  call.endAfter(timeout, api.clock);
}
