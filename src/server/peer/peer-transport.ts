/**
 * A Connect transport for unary calls over a `PeerConnection`. It buffers whole requests and responses, so it can't
 * carry streaming calls: `session-call.ts` and `forwarded-append-stream.ts` make those.
 * @module
 */
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import {
  createAsyncIterable,
  type UniversalClientRequest,
  type UniversalClientResponse,
} from "@connectrpc/connect/protocol";
import { createTransport } from "@connectrpc/connect/protocol-connect";
import { joinBytes } from "../../base/bytes.ts";
import type { Http2Client, ResponseFields, ResponseReader } from "../../http/http2-client.ts";

/** A connection to another node. It opens with the first request, and reopens after it is lost. */
export type PeerConnection = Pick<Http2Client, "authority" | "request" | "close">;

/** Connect's own limit. */
const messageMaxBytes = 0xffff_ffff;

/** @param readMaxBytes Limit for a response message. */
export function peerTransport(connection: PeerConnection, readMaxBytes: number = messageMaxBytes): Transport {
  return createTransport({
    baseUrl: connection.authority,
    httpClient: (request) => send(connection, request, readMaxBytes),
    useBinaryFormat: true,
    interceptors: [],
    acceptCompression: [],
    sendCompression: null,
    compressMinBytes: messageMaxBytes,
    readMaxBytes,
    writeMaxBytes: messageMaxBytes,
  });
}

/** Sends a request, and resolves when the whole response has arrived. */
async function send(
  connection: PeerConnection,
  { url, method, header, body, signal }: UniversalClientRequest,
  readMaxBytes: number,
): Promise<UniversalClientResponse> {
  const parts: Uint8Array[] = [];
  for await (const part of body ?? []) parts.push(part);
  signal?.throwIfAborted();
  return await new Promise((resolve, reject) => {
    const response = { status: 0, header: new Headers() };
    const chunks: Uint8Array[] = [];
    let length = 0;
    const fail = (error: unknown) => {
      signal?.removeEventListener("abort", onAbort);
      request.cancel();
      reject(error);
    };
    const onAbort = () => fail(signal?.reason);
    const reader: ResponseReader = {
      onResponse(status, fields) {
        response.status = status;
        response.header = headersOf(fields);
      },
      onData(bytes) {
        request.consumed(bytes.length);
        length += bytes.length;
        if (length <= readMaxBytes) chunks.push(bytes);
        else fail(new ConnectError(`the response exceeds ${readMaxBytes} bytes`, Code.ResourceExhausted));
      },
      onEnd(trailers) {
        signal?.removeEventListener("abort", onAbort);
        resolve({ ...response, body: createAsyncIterable(chunks), trailer: headersOf(trailers) });
      },
      onWritable() {},
      onFailure: (error) => fail(ConnectError.from(error, Code.Unavailable)),
    };
    const path = url.slice(connection.authority.length);
    const request = connection.request(method, path, [...header], reader, joinBytes(parts));
    signal?.addEventListener("abort", onAbort);
  });
}

export function headersOf(fields: ResponseFields): Headers {
  return new Headers(fields.map(({ name, value }) => [name, value]));
}
