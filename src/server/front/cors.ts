import { cors as connectCors } from "@connectrpc/connect";
import type { Exchange, ResponseHeaders } from "../../http/exchange.ts";
import type { PageOrigins } from "./page-origins.ts";
import type { AnyResponse } from "./web-response.ts";

/** How long browsers may cache a preflight response, in seconds. Chrome allows at most 7,200. */
const preflightMaxAgeS = 7200;

const exposedHeaders = [
  ...connectCors.exposedHeaders,
  ...["retry-after", "accept-encoding", "allow", "etag", "link", "traceresponse"],
  ...[
    "stream-id",
    "first-offset",
    "next-offset",
    "high-watermark",
    "lag-ms",
    "digest",
    "closed",
    "close-reason",
    "request-id",
  ].map((name) => `tailrace-${name}`),
  ...["next-offset", "cursor", "up-to-date", "closed", "ttl", "expires-at", "sse-data-encoding"].map(
    (name) => `stream-${name}`,
  ),
  ...["epoch", "seq", "expected-seq", "received-seq"].map((name) => `producer-${name}`),
  "tailrace-stale",
  "location",
].join(",");

/** The allowed headers if a preflight requests none. */
const usualHeaders = [...connectCors.allowedHeaders, "authorization", "x-request-id"].join(",");

/** CORS headers: they tell browsers which pages may read responses. */
export interface Cors {
  preflight(exchange: Exchange): Response;
  /** Adds the headers that let a page of this origin read the response. */
  allow(response: AnyResponse, origin: string | undefined): void;
  /** The same headers, for a response that is written to its exchange. */
  headersFor(origin: string | undefined): ResponseHeaders;
}

/** Lets web pages of the allowed origins use all protocols, and read all headers that the protocols need. */
export function createCors(origins: PageOrigins): Cors {
  const grant = (origin: string | undefined): Record<string, string> => {
    const allowed = origins.isOpen ? "*" : origin;
    if (allowed === undefined || !origins.includes(allowed)) return {};
    return { "access-control-allow-origin": allowed, "access-control-expose-headers": exposedHeaders };
  };
  return {
    preflight(exchange) {
      const granted = grant(exchange.header("origin"));
      // Chrome sends this header when a public page calls a private address.
      const isPrivate = exchange.header("access-control-request-private-network") === "true";
      const isGranted = granted["access-control-allow-origin"] !== undefined;
      const network = isPrivate && isGranted ? { "access-control-allow-private-network": "true" } : {};
      const headers = {
        ...granted,
        "access-control-allow-methods": "GET,HEAD,POST,PUT,PATCH,DELETE,OPTIONS",
        "access-control-max-age": String(preflightMaxAgeS),
        // An allowed page may send any header: tracing libraries, for example, add their own.
        "access-control-allow-headers": exchange.header("access-control-request-headers") ?? usualHeaders,
        ...network,
        vary: "Origin, Access-Control-Request-Headers",
      };
      return new Response(null, { status: 204, headers });
    },
    allow({ headers }, origin) {
      const granted = grant(origin);
      for (const name in granted) headers.set(name, granted[name] as string);
      if (!origins.isOpen) headers.append("vary", "Origin");
    },
    headersFor(origin) {
      // A request without an origin needs them too, because a cache could later serve its response to a web page.
      return origins.isOpen ? grant(origin) : { vary: "Origin", ...grant(origin) };
    },
  };
}
