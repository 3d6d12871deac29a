/**
 * Makes the calls of the Connect transport over our own HTTP/2 client, in place of `fetch`.
 * @module
 */

import { promisify } from "node:util";
import { gunzip } from "node:zlib";
import { borrowBytes } from "../../base/buffer-pool.ts";
import { byteLengthOf, joinBytes, plainBytes } from "../../base/bytes.ts";
import { NotReachedError } from "../../base/http2-errors.ts";
import type { ClientRequest, Http2Client } from "../../http/http2-client.ts";
import { decompressedMaxBytes, type PostRequest, type PostResponse } from "./fetch-transport.ts";
import { notConnectedError } from "./not-connected.ts";

/**
 * Each response has its own flow-control window. The connection's window is made so large that paused readers can't use
 * it up and block other calls.
 */
export const connectionWindowBytes = 2 ** 31 - 1;
/**
 * A request part of at least this size is sent at once. Smaller parts are sent together, at the end of the event loop's
 * iteration.
 */
const flushedMinBytes = 16 << 10;

/** @param onEnded Called once, when the call has ended in any way. */
export function postOver(
  client: Http2Client,
  url: string,
  { headers, body, signal }: PostRequest,
  onEnded = () => {},
): Promise<PostResponse> {
  return new Promise<PostResponse>((resolve, reject) => {
    let request: ClientRequest | undefined;
    let response: ReadableStreamDefaultController<Uint8Array> | undefined;
    /** A unary response is collected without a `ReadableStream`, and returned when it is complete. */
    let unary: { readonly status: number; readonly headers: Headers; readonly parts: Uint8Array[] } | undefined;
    let unreadBytes = 0;
    let hasEnded = false;
    let onWritable = () => {};
    const writable = () =>
      new Promise<void>((wake) => {
        onWritable = wake;
      });
    const end = () => {
      if (hasEnded) return;
      hasEnded = true;
      request?.cancel();
      signal.removeEventListener("abort", abort);
      onWritable();
      onEnded();
    };
    const fail = (error: unknown) => {
      if (hasEnded) return;
      end();
      response?.error(error);
      reject(error instanceof NotReachedError ? notConnectedError(error.message, error) : error);
    };
    const abort = () => fail(signal.reason);
    const source: UnderlyingDefaultSource<Uint8Array> = {
      start(controller) {
        response = controller;
      },
      // The caller has read all received data.
      pull() {
        request?.consumed(unreadBytes);
        unreadBytes = 0;
      },
      cancel: end,
    };
    const send = async () => {
      signal.throwIfAborted();
      signal.addEventListener("abort", abort);
      const isWhole = body instanceof Uint8Array;
      const isUnary = headers.get("content-type") === "application/proto";
      const opened = client.request(
        "POST",
        new URL(url).pathname,
        [...headers],
        {
          onResponse(status, fields) {
            try {
              const headers = new Headers(fields.map(({ name, value }): [string, string] => [name, value]));
              if (isUnary) {
                unary = { status, headers, parts: [] };
                return;
              }
              const body = new ReadableStream(source, { highWaterMark: 0 });
              resolve({ status, headers, body, bytes: () => wholeBody(body) });
            } catch (error) {
              fail(error);
            }
          },
          onData(bytes) {
            if (unary === undefined) {
              unreadBytes += bytes.length;
              response?.enqueue(bytes);
            } else {
              unary.parts.push(bytes);
              request?.consumed(bytes.length);
            }
          },
          onEnd() {
            end();
            if (unary === undefined) return response?.close();
            const { status, headers, parts } = unary;
            resolve({ status, headers, body: null, bytes: async () => pooled(parts) });
          },
          onWritable: () => onWritable(),
          onFailure: fail,
        },
        isWhole ? body : undefined,
      );
      request = opened;
      // The small appends of one iteration of the event loop share a socket write.
      if (isWhole && body.length < flushedMinBytes && url.endsWith("/Append")) return;
      // Flush now: a reader requests its next records, then processes the current ones without yielding to the event
      // loop. Without a flush, the request would not be sent until the reader yields.
      if (isWhole) return opened.flush();
      await writable();
      for await (const part of body) {
        if (hasEnded) return;
        const drained = opened.write(part) ? undefined : writable();
        // Flush a large part now, so that the node can work on one batch while the next is encoded.
        if (part.length >= flushedMinBytes) opened.flush();
        await drained;
      }
      opened.end();
    };
    send().catch(fail);
  });
}

export function decompressed(response: PostResponse): PostResponse {
  if (response.headers.get("content-encoding") !== "gzip" || !("bytes" in response)) return response;
  const options = { maxOutputLength: decompressedMaxBytes, chunkSize: 256 << 10 };
  const bytes = async () => plainBytes(await promisify(gunzip)(await response.bytes(), options));
  return { ...response, bytes };
}

async function wholeBody(body: AsyncIterable<Uint8Array>): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  for await (const part of body) parts.push(part);
  return pooled(parts);
}

/** Joins a body in a pooled buffer, which the caller may return to the pool. */
function pooled(parts: readonly Uint8Array[]): Uint8Array {
  return joinBytes(parts, borrowBytes(byteLengthOf(parts)).buffer);
}
