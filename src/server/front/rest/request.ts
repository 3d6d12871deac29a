/**
 * Shared by the REST routes: the stream's name in the path, the request body, and JSON responses.
 * @module
 */

import { invalidField } from "../../../model/errors.ts";
import { checkStreamName } from "../../../model/stream-name.ts";
import { decompress, encodingsIn } from "../../protocol/compression.ts";
import { PlainBody } from "../../protocol/message-body.ts";
import { type FrontContext, type HttpCall, receiveMessage } from "../context.ts";
import type { WebRequest } from "../web-request.ts";

/** The prefix of all stream paths. */
export const restPrefix = "/v1/streams/";

/**
 * The resource that a path below `restPrefix` addresses: the stream itself, or the subresource ("part") that the last
 * path segment names.
 */
export type RestPart = "stream" | "records" | "settings";

/** To address a stream whose name ends in `/records` or `/settings`, a client escapes the slash: `a%2Frecords`. */
export function partOf(web: WebRequest): RestPart {
  const rest = pathOf(web).slice(restPrefix.length);
  if (rest.endsWith("/records")) return "records";
  return rest.endsWith("/settings") ? "settings" : "stream";
}

/** The outcome of a request that is rejected before it is served. Undefined unless it is an append. */
export function rejectedOutcome(method: string, path: string): "nothing_written" | undefined {
  const isAppend = method === "POST" || (method === "PUT" && /\/records($|\?)/.test(path));
  return isAppend && path.startsWith(restPrefix) ? "nothing_written" : undefined;
}

/**
 * The stream's name: the path after `/v1/streams/`, without a final `/records` or `/settings`. The name is decoded
 * once, so `%2F` and `/` are equivalent.
 */
export function streamOf(web: WebRequest): string {
  const part = partOf(web);
  return decodedName(pathOf(web).slice(restPrefix.length, part === "stream" ? undefined : -part.length - 1));
}

/** The valid name of a stream in a part of a path. */
export function decodedName(encoded: string): string {
  const name = unescapedName(encoded, "stream");
  checkStreamName(name, "stream");
  return name;
}

export function unescapedName(encoded: string, field: string): string {
  try {
    return encoded.includes("%") ? decodeURIComponent(encoded) : encoded;
  } catch {
    const hint = "Encode the name as UTF-8, with %XX for non-ASCII bytes";
    throw invalidField(field, "the name in the path has an invalid % escape", hint);
  }
}

/** The raw path, because a URL parser would resolve `..` in it. */
export function pathOf(web: WebRequest): string {
  if (web.plainPath !== undefined) return web.plainPath;
  const received = web.exchange.url;
  const url = received.startsWith("/v1/") ? received : web.url.replace(/^[a-z]+:\/\/[^/]*/, "");
  const [path = ""] = url.split("?", 1);
  return path;
}

/** The decompressed body. `request_max_bytes` limits its size before and after decompression. */
export function bodyOf(web: WebRequest, api: FrontContext, call: HttpCall): Promise<Uint8Array> {
  const { requestMaxBytes: maxBytes } = api.limits;
  const encodings = encodingsIn(web.header("content-encoding"));
  const body = new PlainBody(maxBytes, web.header("content-length"));
  const received = receiveMessage(api, call, body);
  if (encodings.length === 0) return received;
  return received.then((bytes) => decompress(bytes, encodings, { maxBytes, memory: api.bodyMemory }));
}

/** Makes protobuf's JSON include fields that are 0, false or empty, because scripts expect them. */
export const allFields = { alwaysEmitImplicit: true } as const;

export function json(body: string, headers: Record<string, string>, status = 200): Response {
  return new Response(body, { status, headers: { "content-type": "application/json", ...headers } });
}
