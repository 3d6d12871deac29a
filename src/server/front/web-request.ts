/**
 * Builds the `Request` objects for Hono's routes. They have no body: routes read it from the exchange.
 * @module
 */
import { invalidField } from "../../base/errors.ts";
import type { Exchange } from "../../http/exchange.ts";

/** Implements only the part of `Request` that Hono and the routes use, at a fifth of the cost of a real `Request`. */
class ExchangeRequest implements Pick<Request, "method" | "url" | "body"> {
  readonly method: string;
  readonly url: string;
  readonly body = null;
  readonly headers: { get(name: string): string | null };

  constructor(exchange: Exchange, url: string) {
    // Present HEAD as GET. Otherwise Hono would drop the response's body, and the content length would be lost.
    this.method = exchange.method === "HEAD" ? "GET" : exchange.method;
    this.url = url;
    this.headers = { get: (name) => exchange.header(name.toLowerCase()) ?? null };
  }
}

/** @throws {TailraceError} `invalid_field`: the host or the path is not valid in a URL. */
export function webRequest(exchange: Exchange): Request {
  const { url } = exchange;
  const target = url.startsWith("/") ? `http://${hostIn(exchange)}${url}` : url;
  if (!/^https?:\/\/[^\\?]*(\?|$)/.test(target) || !URL.canParse(target)) {
    const why = `${JSON.stringify(url.slice(0, 200))} is not a valid URL path`;
    throw invalidField("path", why, "Begin the path with a slash, and encode other characters as %XX");
  }
  return new ExchangeRequest(exchange, plainPath.test(url) ? target : new URL(target).href) as unknown as Request;
}

/** A path that no URL parser changes: none of its segments begins with a dot. */
const plainPath = /^(\/[\w~-][\w.~-]*)+\/?$/;

/** The headers of a request, without HTTP/2 pseudo-headers. */
export function headersOf(exchange: Exchange): Headers {
  const headers = new Headers();
  for (const [name, value] of Object.entries(exchange.headers)) {
    if (name.startsWith(":") || value === undefined) continue;
    if (typeof value === "string") headers.set(name, value);
    else for (const one of value) headers.append(name, one);
  }
  return headers;
}

export function hostOf(exchange: Exchange): string | undefined {
  return exchange.header(":authority") ?? exchange.header("host");
}

/**
 * The host of a request. The value need not be exact, because it is used only in the examples on the page at `/`. Over
 * HTTP/2, an invalid host is replaced with `localhost`, because gRPC clients may send a list of addresses or the path
 * of a socket. Over HTTP/1.1, the standard requires status 400 for an invalid host.
 * @throws {TailraceError} `invalid_field`
 */
function hostIn(exchange: Exchange): string {
  const host = hostOf(exchange);
  if (host === undefined || host === "") return "localhost";
  if (/^[a-z0-9._-]*(:[1-5]?\d{1,4})?$/.test(host)) return host;
  const url = `http://${host}/`;
  if (URL.canParse(url) && !/[/?#@\\]/.test(host)) return new URL(url).host;
  if (exchange.isHttp2) return "localhost";
  const why = `${JSON.stringify(host.slice(0, 200))} is not a host name or an address`;
  throw invalidField("host", why, "Send the node's host name, with the port unless it is 80 or 443");
}
