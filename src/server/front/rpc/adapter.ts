/**
 * Serves calls through the handlers of the connect-es library: JSON, gRPC-Web, compressed messages, and all RPCs that
 * have no fast path in `hot-path.ts`.
 * @module
 */

import { ConnectError, createContextKey, createContextValues } from "@connectrpc/connect";
import { encodeEnvelope, type UniversalHandler } from "@connectrpc/connect/protocol";
import { readUint32 } from "../../../base/big-endian.ts";
import { addChunk } from "../../../base/chunks.ts";
import type { Exchange, ResponseHeaders } from "../../../http/exchange.ts";
import { requestHeadersOf } from "../../../http/exchange.ts";
import {
  acceptedEncodings,
  compressions,
  decompress,
  encodingHeader,
  encodingName,
  encodingsIn,
  isUnsupportedEncoding,
} from "../../../protocol/compression.ts";
import { detailOf } from "../../../protocol/errors.ts";
import { sendError, unbuffered } from "../../../protocol/framing.ts";
import { binaryTypeOf, decodedText, encodedText, isWebText, textTypeOf } from "../../../protocol/grpc-web-text.ts";
import { joined, PlainBody, prefixBytes } from "../../../protocol/message-body.ts";
import type { RequestKind } from "../../../protocol/protocols.ts";
import { RequestBody } from "../../../protocol/request-body.ts";
import { parseTimeout, timeoutFormats } from "../../../protocol/timeouts.ts";
import type { Call } from "../../service/call/call.ts";
import type { Outcome } from "../../service/pipeline.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { mayGzip } from "../gzip.ts";
import { completeErrors } from "./complete-errors.ts";
import { gzippedResponse } from "./gzipped-response.ts";

/** The parts of the API context that a call needs. */
export type AdapterContext = Pick<
  FrontContext,
  "bodyMemory" | "bodyTimeoutMs" | "clock" | "gzip" | "limits" | "mapError"
>;

/** Context key of the call that a request belongs to. */
export const callKey = createContextKey<HttpCall | undefined>(undefined, { description: "the call" });

export interface CallHandler {
  readonly handler: UniversalHandler;
  /**
   * Resolves with the bytes that the handler should decode in place of a message, once it may do so. Rejects if the
   * message must not be decoded.
   * @param flags Of its envelope.
   */
  readonly prepare: (message: Uint8Array, flags?: number) => Promise<Uint8Array>;
}

type Chunks = AsyncIterable<Uint8Array>;

/**
 * Serves one call, from its first byte to its response.
 * @param isHalfDuplex The method is bidirectional, but the client reads no response before it has sent all its
 * requests.
 * Never rejects.
 */
export async function serveByConnect(
  api: AdapterContext,
  call: HttpCall,
  kind: RequestKind,
  { handler, prepare }: CallHandler,
  isHalfDuplex = false,
): Promise<Outcome> {
  const { channel: exchange } = call;
  const { methodKind } = handler.method;
  const isOneMessage = methodKind === "unary" || methodKind === "server_streaming" || isHalfDuplex;
  // gRPC-Web text is not decoded for calls that stream requests, so the connect-es handler rejects those calls.
  const isText = isOneMessage && isWebText(exchange.contentType);
  const explain = (reason: unknown): ConnectError => api.mapError(reason, call.context);
  const abort = new AbortController();
  call.onEnd((reason) => abort.abort(explain(reason)));
  const body = new RequestBody(exchange, call, {
    memory: api.bodyMemory.streamed(call),
    framing: isOneMessage ? "one message" : "prefixed",
    timeout: api,
    explain,
  });
  try {
    const header = handlerHeaders(api, exchange, kind, call);
    let request = methodKind === "unary" ? checkedRequest(body, call) : body;
    if (isText) {
      header.set("content-type", binaryTypeOf(exchange.contentType));
      request = decodedText(request, explain, () => call.turn(0, "bulk"));
    }
    // A proxy stops sending the request once the response begins, so the request is received first.
    if (isHalfDuplex) request = wholeRequest(api, call, request);
    // The connect-es handler gets only whole messages. It would keep each chunk, and allocate a declared length at once.
    if (kind.isEnveloped) request = wholeEnvelopes(request, api.limits.requestMaxBytes, prepare);
    else if (exchange.method !== "GET") {
      // A unary Connect call may have any HTTP content encoding. The connect-es handler gets the decoded body.
      request = wholeRequest(api, call, request, header.get(encodingHeader), header.get("content-length"));
      request = prepared(request, prepare);
    }
    if (!kind.isEnveloped) {
      header.delete(encodingHeader);
      header.delete("content-length");
    }
    if (methodKind === "server_streaming") exchange.mayPause = true;
    const response = await handler({
      // A half-duplex call poses as HTTP/2, because connect-es rejects all bidirectional calls over HTTP/1.1.
      httpVersion: isHalfDuplex ? "2" : exchange.httpVersion,
      method: exchange.method,
      url: `http://localhost${exchange.url}`,
      header,
      body: explained(request, explain),
      signal: abort.signal,
      contextValues: createContextValues().set(callKey, call),
    });
    let failure: ConnectError | undefined;
    const completed = await completeErrors(response, kind, (error) => {
      failure = explain(error);
      return failure;
    });
    if (completed.status === 405) completed.header.set("allow", handler.allowedMethods.join(", "));
    addAcceptedEncodings(completed.header, header, failure);
    const headers = Object.fromEntries(completed.header);
    const responseBody = isText && completed.status === 200 ? encodedText(completed.body) : completed.body;
    if (isText) headers["content-type"] = textTypeOf(headers["content-type"] ?? "");
    if (methodKind === "unary" && (kind.protocol !== "grpc" || mayGzip(call))) {
      const { status, trailer } = completed;
      const whole = await wholeResponse(api, call, kind, headers, responseBody).catch(explain);
      if (whole instanceof ConnectError) {
        sendError(exchange, kind.protocol, whole);
        return whole;
      }
      if (kind.protocol === "grpc") await exchange.stream(status, whole.headers, whole.chunks, trailer);
      else await exchange.send(status, whole.headers, whole.chunks);
      return failure ?? "ok";
    }
    if (methodKind !== "unary") Object.assign(headers, unbuffered);
    const isSent = await exchange.stream(completed.status, headers, responseBody, completed.trailer);
    return isSent ? (failure ?? "ok") : "canceled";
  } catch (error) {
    // The connect-es handlers turn our errors into responses. So an error here is a bug, unless the client has
    // disconnected.
    if (exchange.isClosed) return "canceled";
    exchange.destroy();
    return explain(error);
  } finally {
    void body.return();
  }
}

/** Collects a unary response, and compresses it unless connect-es has. Rejects if the call ends meanwhile. */
async function wholeResponse(
  { gzip }: AdapterContext,
  call: HttpCall,
  { protocol }: RequestKind,
  headers: ResponseHeaders,
  body: Chunks,
): Promise<{ readonly headers: ResponseHeaders; readonly chunks: Uint8Array[] }> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of body) chunks.push(chunk);
  const parts = protocol === "grpc" ? chunks.map((envelope) => envelope.subarray(prefixBytes)) : chunks;
  const zipped = "grpc-encoding" in headers ? undefined : await gzippedResponse(gzip, call, protocol, parts);
  return zipped ? { headers: { ...headers, ...zipped.headers }, chunks: [zipped.body] } : { headers, chunks };
}

/** Yields the body, then checks that the caller's credential is still valid. */
async function* checkedRequest(body: Chunks, call: Call): Chunks {
  yield* body;
  call.authorize();
}

/** Yields the whole body as one chunk, decompressed. */
async function* wholeRequest(
  api: AdapterContext,
  call: Call,
  body: Chunks,
  encoding?: string | null,
  length?: string | null,
): Chunks {
  const { requestMaxBytes: maxBytes } = api.limits;
  const encodings = encodingsIn(encoding ?? undefined);
  const whole = new PlainBody(maxBytes, length ?? undefined);
  for await (const chunk of body) whole.add(chunk);
  const bytes = whole.finish();
  yield bytes.length === 0 ? bytes : await decompress(bytes, encodings, { maxBytes, memory: api.bodyMemory.of(call) });
}

async function* prepared(messages: Chunks, prepare: CallHandler["prepare"]): Chunks {
  for await (const message of messages) yield prepare(message);
}

/** Yields each message with its prefix. One that is too large or truncated is left to the handler to reject. */
async function* wholeEnvelopes(body: Chunks, maxBytes: number, prepare: CallHandler["prepare"]): Chunks {
  const chunks: Uint8Array[] = [];
  let missingBytes = prefixBytes;
  let hasPrefix = false;
  const take = async () => {
    const envelope = joined(chunks.splice(0));
    const message = envelope.subarray(prefixBytes);
    const flags = envelope[0] ?? 0;
    const bytes = await prepare(message, flags);
    return bytes === message ? envelope : encodeEnvelope(flags, bytes);
  };
  for await (const chunk of body) {
    for (let at = 0; at < chunk.length;) {
      const part = chunk.subarray(at, at + missingBytes);
      addChunk(chunks, part);
      at += part.length;
      missingBytes -= part.length;
      if (missingBytes === 0 && !hasPrefix) {
        hasPrefix = true;
        missingBytes = readUint32(joined(chunks), 1);
        if (missingBytes > maxBytes) return yield joined(chunks);
      }
      if (missingBytes > 0) continue;
      [missingBytes, hasPrefix] = [prefixBytes, false];
      yield take();
    }
  }
  if (chunks.length > 0) yield joined(chunks);
}

/** Converts the errors of a body. The connect-es handlers would report anything but a ConnectError as INTERNAL. */
async function* explained(body: Chunks, explain: (reason: unknown) => ConnectError): Chunks {
  try {
    yield* body;
  } catch (reason) {
    throw explain(reason);
  }
}

/**
 * The pairs of compression headers for gRPC and for Connect streams. The first header names the compression of the
 * messages, and the second lists the compressions that the client accepts.
 */
const messageEncodingHeaders = [
  ["grpc-encoding", "grpc-accept-encoding"],
  ["connect-content-encoding", "connect-accept-encoding"],
] as const;

/** Lists the supported encodings if the request has another one. connect-es drops these headers from an error. */
function addAcceptedEncodings(response: Headers, request: Headers, failure: ConnectError | undefined): void {
  if (failure && isUnsupportedEncoding(detailOf(failure))) response.set("accept-encoding", acceptedEncodings);
  for (const [name, accepted] of messageEncodingHeaders) {
    const encoding = request.get(name);
    if (encoding === "identity" || compressions.some((known) => known.name === encoding)) continue;
    response.set(accepted, compressions.map((known) => known.name).join(","));
  }
}

/**
 * The request's headers, adjusted for the connect-es handlers.
 * - The deadline is removed. `Call` enforces it instead, because the connect-es timer ignores a long deadline.
 * - The handlers compress no bodies, and messages only for clients that compress theirs. Most libraries advertise
 *   compression in every call. Honouring that would compress the same records once for every tail of a stream.
 */
function handlerHeaders(api: AdapterContext, exchange: Exchange, { protocol }: RequestKind, call: Call): Headers {
  const headers = requestHeadersOf(exchange);
  headers.set("accept-encoding", "identity");
  for (const [name, accepted] of messageEncodingHeaders) {
    const encoding = encodingName(headers.get(name) ?? "identity");
    headers.set(name, encoding);
    if (encoding === "identity") headers.delete(accepted);
  }
  const { header } = timeoutFormats[protocol];
  const value = headers.get(header);
  const timeout = value === null ? undefined : parseTimeout(protocol, value);
  // Keep a malformed deadline, so that the connect-es handler rejects it.
  if (typeof timeout !== "number") return headers;
  headers.delete(header);
  call.endAfter(timeout, api.clock);
  return headers;
}
