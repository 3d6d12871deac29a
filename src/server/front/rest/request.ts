/**
 * Shared by the REST routes: the stream's name in the path, and the form of JSON responses.
 * @module
 */

import { decodedName, pathBelow, rawPathOf, restPrefix } from "../paths.ts";
import type { WebRequest } from "../web-request.ts";

/**
 * The resource that a path below `restPrefix` addresses: the stream itself, or the subresource ("part") that the last
 * path segment names.
 */
export type RestPart = "stream" | "records" | "settings";

/** To address a stream whose name ends in `/records` or `/settings`, a client escapes the slash: `a%2Frecords`. */
export function partOf(web: WebRequest): RestPart {
  const rest = rawPathOf(web).slice(restPrefix.length);
  if (rest.endsWith("/records")) return "records";
  return rest.endsWith("/settings") ? "settings" : "stream";
}

/**
 * The stream's name: the path after `/v1/streams/`, without a final `/records` or `/settings`. The name is decoded
 * once, so `%2F` and `/` are equivalent.
 */
export function streamOf(web: WebRequest): string {
  const part = partOf(web);
  return decodedName(pathBelow(web, restPrefix).slice(0, part === "stream" ? undefined : -part.length - 1));
}

/** Makes protobuf's JSON include fields that are 0, false or empty, because scripts expect them. */
export const allFields = { alwaysEmitImplicit: true } as const;
