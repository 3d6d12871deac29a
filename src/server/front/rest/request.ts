/**
 * Shared by the REST routes: the stream's name in the path, the request body, and JSON responses.
 * @module
 */
import { invalidField } from "../../../base/errors.ts";
import { checkStreamName } from "../../../base/stream-name.ts";
import type { RequestContext } from "../../api/app.ts";
import type { Call } from "../../service/call/call.ts";
import type { ApiContext } from "../../service/context.ts";
import { decompress, encodingsIn } from "../../protocol/compression.ts";
import { PlainBody, wholeBody } from "../../protocol/message-body.ts";

/** The prefix of all stream paths. */
export const restPrefix = "/v1/streams/";

/**
 * The resource that a path below `restPrefix` addresses: the stream itself, or the subresource ("part") that the last
 * path segment names.
 */
export type RestPart = "stream" | "records" | "settings";

/** To address a stream whose name ends in `/records` or `/settings`, a client escapes the slash: `a%2Frecords`. */
export function partOf(c: RequestContext): RestPart {
  const rest = pathOf(c).slice(restPrefix.length);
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
export function streamOf(c: RequestContext): string {
  const part = partOf(c);
  const encoded = pathOf(c).slice(restPrefix.length, part === "stream" ? undefined : -part.length - 1);
  let name: string;
  try {
    name = decodeURIComponent(encoded);
  } catch {
    const todo = "Encode the name as UTF-8, with %XX for non-ASCII bytes";
    throw invalidField("stream", "the name in the path has an invalid % escape", todo);
  }
  checkStreamName(name, "stream");
  return name;
}

/** The raw path, because a URL parser would resolve `..` in it. */
function pathOf(c: RequestContext): string {
  const received = c.env.exchange.url;
  const url = received.startsWith(restPrefix) ? received : c.req.url.replace(/^[a-z]+:\/\/[^/]*/, "");
  const [path = ""] = url.split("?", 1);
  return path;
}

/** Whether the request is a HEAD. Don't use `c.req.method` for this, because it reports HEAD as GET. */
export function isHead(c: RequestContext): boolean {
  return c.env.exchange.method === "HEAD";
}

/** The decompressed body. `request_max_bytes` limits its size before and after decompression. */
export async function bodyOf(c: RequestContext, api: ApiContext, call: Call): Promise<Uint8Array> {
  const { requestMaxBytes: maxBytes } = api.limits;
  const encodings = encodingsIn(c.req.header("content-encoding"));
  const body = new PlainBody(maxBytes, c.req.header("content-length"));
  const bytes = await wholeBody(api, call, body);
  api.openCalls.requireCaller(call);
  return await decompress(bytes, encodings, { maxBytes, memory: api.bodyMemory });
}

/** Makes protobuf's JSON include fields that are 0, false or empty, because scripts expect them. */
export const allFields = { alwaysEmitImplicit: true } as const;

export function json(body: string, headers: Record<string, string>, status = 200): Response {
  return new Response(body, { status, headers: { "content-type": "application/json", ...headers } });
}
