/**
 * The paths that name streams, in REST and in Durable Streams.
 * @module
 */

import { invalidField } from "../../model/errors.ts";
import { checkStreamName } from "../../model/stream-name.ts";
import type { WebRequest } from "./web-request.ts";

/** The prefix of all stream paths in REST. */
export const restPrefix = "/v1/streams/";
/** A suffix such as `/snapshot` could be the end of a stream's name. */
export const snapshotsPrefix = "/v1/snapshots/";

/** The outcome of a request that is rejected before it is served. Undefined unless it is an append. */
export function rejectedOutcome(method: string, path: string): "nothing_written" | undefined {
  const isAppend = method === "POST" || (method === "PUT" && /\/records($|\?)/.test(path));
  return isAppend && path.startsWith(restPrefix) ? "nothing_written" : undefined;
}

/**
 * The rest of the raw path. The router matches a decoded and normalized path, whose prefix may have another length.
 * @throws {TailraceError} `invalid_field`
 */
export function pathBelow(web: WebRequest, prefix: string): string {
  const path = rawPathOf(web);
  if (path.startsWith(prefix)) return path.slice(prefix.length);
  throw invalidField("path", `it doesn't begin with ${prefix}`, "Write that prefix without escapes or dot segments");
}

/** The raw path, because a URL parser would resolve `..` in it. */
export function rawPathOf(web: WebRequest): string {
  if (web.plainPath !== undefined) return web.plainPath;
  const received = web.exchange.url;
  const url = received.startsWith("/v1/") ? received : web.url.replace(/^[a-z]+:\/\/[^/]*/, "");
  const [path = ""] = url.split("?", 1);
  return path;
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
