/**
 * Content negotiation: the format in which a REST client wants records.
 * @module
 */
import type { WebRequest } from "../web-request.ts";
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

/** The values of a header such as `accept`, in lower case and in the client's order of preference. */
export function acceptedIn(header = ""): readonly string[] {
  const named = header.split(",").map((range) => {
    const [name = "", ...parameters] = range.split(";").map((part) => part.trim().toLowerCase());
    const quality = Number(parameters.find((parameter) => parameter.startsWith("q="))?.slice(2) ?? 1);
    return { name, quality };
  });
  const accepted = named.filter(({ quality }) => quality > 0);
  return accepted.sort((a, b) => b.quality - a.quality).map(({ name }) => name);
}
