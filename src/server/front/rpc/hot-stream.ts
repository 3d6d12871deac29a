/**
 * Serves AppendStream and Tail over uncompressed gRPC and Connect, without the connect-es handlers. This is the
 * streaming counterpart of `hot-unary.ts`. The connect-es handlers serve everything else.
 * @module
 */
import type { ConnectError } from "@connectrpc/connect";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { codeToString, createEndStreamSerialization, endStreamFlag } from "@connectrpc/connect/protocol-connect";
import type { Exchange } from "../../../http/exchange.ts";
import type { Call } from "../../service/call/call.ts";
import type { ApiContext } from "../../service/context.ts";
import { EnvelopedMessages } from "../../protocol/enveloped-messages.ts";
import { grpcTrailers } from "../../protocol/framing.ts";
import type { HotResponse, HotStreamHandler } from "./hot-handlers.ts";
import {
  envelopedParts,
  grpcHeaders,
  grpcOk,
  type HotProtocol,
  hotProtocol,
  isIdentity,
  startDeadline,
} from "./hot-unary.ts";
import { EnvelopedBody, wholeBody } from "../../protocol/message-body.ts";
import { RequestBody } from "../../protocol/request-body.ts";

/** Without this header, nginx holds back a tail's frames until it has filled a buffer. */
const unbuffered = { "x-accel-buffering": "no" };
const grpcStreamHeaders = Object.freeze({ ...grpcHeaders, ...unbuffered });
const connectHeaders = Object.freeze({ "content-type": "application/connect+proto", ...unbuffered });
const endStream = createEndStreamSerialization(undefined);

/** Undefined if the connect-es handlers must serve the call. */
export function hotStreamProtocol(exchange: Exchange, { takes }: HotStreamHandler): HotProtocol | undefined {
  if (hotProtocol(exchange) === "grpc") return "grpc";
  const isConnect = exchange.method === "POST" && exchange.contentType === connectHeaders["content-type"];
  return isConnect && (exchange.isHttp2 || takes === "one") && isIdentity(exchange.header("connect-content-encoding"))
    ? "connect"
    : undefined;
}

/**
 * Serves one call, from its first request to its last response.
 * @returns The outcome's code. Never rejects.
 */
export async function serveHotStream(
  api: ApiContext,
  call: Call,
  protocol: HotProtocol,
  handler: HotStreamHandler,
): Promise<string> {
  const { exchange } = call;
  const headers = protocol === "grpc" ? grpcStreamHeaders : connectHeaders;
  const { requestMaxBytes } = api.limits;
  let body: RequestBody | undefined;
  try {
    startDeadline(api, call, protocol);
    let responses: AsyncIterable<HotResponse>;
    if (handler.takes === "one") {
      responses = handler.responses(await wholeBody(api, call, new EnvelopedBody(requestMaxBytes)), call);
    } else {
      body = new RequestBody(exchange, call, { memory: api.bodyMemory, framing: "prefixed", timeout: api });
      responses = handler.responses(new EnvelopedMessages(body, requestMaxBytes), call);
    }
    exchange.startStream(200, headers);
    for await (const response of responses) {
      for (const part of envelopedParts(response)) {
        const drained = exchange.write(part);
        if (drained !== undefined) await drained;
      }
      if (exchange.isClosed) return "canceled";
    }
    end(exchange, protocol);
    return "ok";
  } catch (error) {
    const failure = api.mapError(error, call.context);
    call.failure = failure;
    exchange.writeHead(200, headers);
    end(exchange, protocol, failure);
    return codeToString(failure.code);
  } finally {
    void body?.return();
  }
}

function end(exchange: Exchange, protocol: HotProtocol, error?: ConnectError): void {
  if (protocol === "grpc") exchange.end(undefined, error ? grpcTrailers(error) : grpcOk);
  else exchange.end(endStreamFrame(error));
}

/** The last frame of a Connect stream. */
export function endStreamFrame(error: ConnectError | undefined): Uint8Array {
  return encodeEnvelope(endStreamFlag, endStream.serialize({ metadata: new Headers(), ...(error && { error }) }));
}
