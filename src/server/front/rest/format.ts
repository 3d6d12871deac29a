/**
 * Content negotiation: the format in which a REST client wants records.
 * @module
 */
import { acceptedIn, type WebRequest } from "../web-request.ts";
import { oneOf, type Query } from "./query.ts";

export type Format = "json" | "ndjson" | "text" | "bytes" | "events";

export const eventsType = "text/event-stream";

const formatsByType: ReadonlyMap<string, Format> = new Map([
  ["application/json", "json"],
  ["application/*", "json"],
  ["*/*", "json"],
  ["application/x-ndjson", "ndjson"],
  ["application/ndjson", "ndjson"],
  ["application/jsonl", "ndjson"],
  ["text/plain", "text"],
  ["text/*", "text"],
  ["application/octet-stream", "bytes"],
  [eventsType, "events"],
]);

/** The parameter `format`, or else the format that the header `accept` prefers. Defaults to JSON. */
export function formatOf(web: WebRequest, query: Query): Format {
  if (query.has("format"))
    return oneOf(query, "format", { json: "json", ndjson: "ndjson", text: "text", bytes: "bytes" });
  return acceptedFormat(web);
}

export function acceptedFormat(web: WebRequest): Format {
  const [format = "json"] = acceptedIn(web.header("accept")).flatMap((type) => formatsByType.get(type) ?? []);
  return format;
}
