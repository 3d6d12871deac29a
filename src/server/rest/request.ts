/**
 * Shared by the REST routes: the stream's name in the path, the query, the body.
 * @module
 */
import type { Context } from "hono";
import { invalidField } from "../../base/errors.ts";
import { checkStreamName } from "../../base/stream-name.ts";
import { toPosition } from "../../wire/position.ts";
import type { ApiEnv } from "../api/app.ts";
import type { Call } from "../api/call.ts";
import type { ApiContext } from "../api/context.ts";
import { decompress, encodingsIn } from "../rpc/compression.ts";
import { PlainBody } from "../rpc/message-body.ts";
import { wholeBody } from "../rpc/whole-body.ts";

/** The prefix of all stream paths. */
export const restPrefix = "/v1/streams/";

/**
 * The resource that a path below `restPrefix` addresses: the stream itself, or the subresource ("part") that the last
 * path segment names.
 */
export type RestPart = "stream" | "records" | "settings";

/** To address a stream whose name ends in `/records` or `/settings`, a client escapes the slash: `a%2Frecords`. */
export function partOf(c: Context<ApiEnv>): RestPart {
  const rest = pathOf(c).slice(restPrefix.length);
  if (rest.endsWith("/records")) return "records";
  return rest.endsWith("/settings") ? "settings" : "stream";
}

/** The outcome of a request that is rejected before it is served. Undefined unless it is an append. */
export function rejectedFate(method: string, path: string): "nothing_written" | undefined {
  const isAppend = method === "POST" || (method === "PUT" && /\/records($|\?)/.test(path));
  return isAppend && path.startsWith(restPrefix) ? "nothing_written" : undefined;
}

/**
 * The stream's name: the path after `/v1/streams/`, without a final `/records` or `/settings`. The name is decoded
 * once, so `%2F` and `/` are equivalent.
 */
export function streamOf(c: Context<ApiEnv>): string {
  const part = partOf(c);
  const encoded = pathOf(c).slice(restPrefix.length, part === "stream" ? undefined : -part.length - 1);
  let name: string;
  try {
    name = decodeURIComponent(encoded);
  } catch {
    throw invalidField(
      "stream",
      "the name in the path has an invalid % escape",
      "Encode the name as UTF-8, with %XX for non-ASCII bytes",
    );
  }
  checkStreamName(name, "stream");
  return name;
}

/** The raw path, because a URL parser would resolve `..` in it. */
function pathOf(c: Context<ApiEnv>): string {
  const received = c.env.exchange.url;
  const url = received.startsWith(restPrefix) ? received : c.req.url.replace(/^[a-z]+:\/\/[^/]*/, "");
  const [path = ""] = url.split("?", 1);
  return path;
}

/** Routes see a HEAD as a GET. */
export function isHead(c: Context<ApiEnv>): boolean {
  return c.env.exchange.method === "HEAD";
}

/** The query's parameters. Unknown ones are rejected: a read with a misspelled limit would return too much. */
export function queryOf(
  c: Context<ApiEnv>,
  known: readonly string[],
  repeatable: readonly string[] = [],
): Map<string, string> {
  const query = new Map<string, string>();
  if (!c.req.url.includes("?")) return query;
  for (const [name, value] of new URL(c.req.url).searchParams) {
    if (!known.includes(name)) {
      throw invalidField(
        name.slice(0, 40),
        "there is no such parameter",
        known.length === 0 ? "Leave it out" : `Use ${known.join(", ")}`,
      );
    }
    if ((query.get(name) ?? value) !== value && !repeatable.includes(name)) {
      throw invalidField(name, "it is given twice, with different values", "Give it once");
    }
    query.set(name, value);
  }
  return query;
}

/** The decompressed body. `request_max_bytes` limits its size before and after decompression. */
export async function bodyOf(c: Context<ApiEnv>, api: ApiContext, call: Call): Promise<Uint8Array> {
  const { requestMaxBytes: maxBytes } = api.limits;
  const encodings = encodingsIn(c.req.header("content-encoding"));
  const body = new PlainBody(maxBytes, c.req.header("content-length"));
  const bytes = await wholeBody(api, call.exchange, call, body);
  api.openCalls.requireCaller(call);
  return await decompress(bytes, encodings, { maxBytes, memory: api.bodyMemory });
}

/** An integer parameter. */
export function bigintOf(query: Map<string, string>, name: string): bigint | undefined {
  const text = query.get(name);
  if (text === undefined) return undefined;
  if (!/^\d{1,20}$/.test(text)) {
    throw invalidField(name, `${JSON.stringify(text.slice(0, 40))} is not a whole number`, "Use digits only");
  }
  return BigInt(text);
}

/** An integer parameter below 2^32. */
export function numberOf(query: Map<string, string>, name: string): number | undefined {
  const value = bigintOf(query, name);
  if (value === undefined) return undefined;
  if (value >= 2n ** 32n) throw invalidField(name, `${value} is too large`, "Use a number below 2^32");
  return Number(value);
}

/** The id that the stream must still have. */
export function idOf(query: Map<string, string>): { streamId?: number } {
  const id = bigintOf(query, "stream_id");
  return id === undefined ? {} : { streamId: toPosition(id, "stream_id") };
}

/** Protobuf's JSON leaves out fields that are 0, false or empty, but scripts expect them. */
export const allFields = { alwaysEmitImplicit: true } as const;

export function json(body: string, headers: Record<string, string>, status = 200): Response {
  return new Response(body, { status, headers: { "content-type": "application/json", ...headers } });
}
