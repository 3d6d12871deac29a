/**
 * A request as Hono and the fronts see it. It implements only the part of `Request` that routing and most middleware
 * use, and computes each part on first use: a real `Request` would cost as much as a small append. It has no body:
 * fronts read that from the exchange.
 * @module
 */

import { type Exchange, hostOf, requestHeadersOf } from "../../http/exchange.ts";
import { invalidField } from "../../model/errors.ts";

/** A path and query that no URL parser changes: no segment begins with a dot, and no character needs an escape. */
const plainTarget = /^(?:\/[\w~-][\w.~-]*)+\/?(?:\?[\w.~%&=+:,-]+)?$/;

/** Most requests name the same host, so the last valid one is not parsed again. */
let lastHost = { host: "localhost", origin: "http://localhost" };

export class WebRequest implements Pick<Request, "method" | "url" | "headers" | "body"> {
  readonly exchange: Exchange;
  /** HEAD counts as GET. Otherwise Hono would drop the response's body, and the content length would be lost. */
  readonly method: string;
  readonly body = null;
  /** The path, if the request's path and query need no parsing. */
  readonly plainPath: string | undefined;
  readonly hasQuery: boolean;
  /** Set by a front that writes its response to the exchange itself. */
  isAnswered = false;
  /** Set when the request passes middleware, which expects a real `Response`. */
  hasMiddleware = false;
  #url: string | undefined;
  #headers: Headers | undefined;
  #query: URLSearchParams | undefined;

  readonly #hostUrl: string | undefined;

  /** @param hostUrl If the app is mounted: the URL that the host server received, with the prefix. */
  constructor(exchange: Exchange, hostUrl?: string) {
    this.#hostUrl = hostUrl;
    this.exchange = exchange;
    this.method = exchange.method === "HEAD" ? "GET" : exchange.method;
    const { url } = exchange;
    const queryAt = url.indexOf("?");
    this.hasQuery = queryAt >= 0;
    this.plainPath = plainTarget.test(url) ? url.slice(0, this.hasQuery ? queryAt : undefined) : undefined;
  }

  /** @throws {TailraceError} `invalid_field`: the host or the path is not valid in a URL. */
  get url(): string {
    const { exchange } = this;
    this.#url ??= this.plainPath === undefined ? parsedUrl(exchange) : originOf(exchange) + exchange.url;
    return this.#url;
  }

  /** The URL that the client used, without its query. */
  get location(): string {
    const { protocol, host, pathname } = new URL(this.#hostUrl ?? this.url);
    return `${this.exchange.isHttps ? "https:" : protocol}//${host}${pathname}`;
  }

  get path(): string {
    return this.plainPath ?? new URL(this.url).pathname;
  }

  get query(): URLSearchParams {
    const { plainPath, exchange } = this;
    this.#query ??=
      plainPath === undefined
        ? new URL(this.url).searchParams
        : new URLSearchParams(exchange.url.slice(plainPath.length));
    return this.#query;
  }

  get headers(): Headers {
    this.#headers ??= requestHeadersOf(this.exchange);
    return this.#headers;
  }

  get isHead(): boolean {
    return this.exchange.method === "HEAD";
  }

  /** @param name In lower case. */
  header(name: string): string | undefined {
    return this.exchange.header(name);
  }
}

function parsedUrl(exchange: Exchange): string {
  const { url } = exchange;
  const target = url.startsWith("/") ? originOf(exchange) + url : url;
  if (/^https?:\/\/[^\\?]*(\?|$)/.test(target) && URL.canParse(target)) return new URL(target).href;
  const why = `${JSON.stringify(url.slice(0, 200))} is not a valid URL path`;
  throw invalidField("path", why, "Begin the path with a slash, and encode other characters as %XX");
}

/**
 * The host need not be exact, because it is used only in the examples on the page at `/`. Over HTTP/2, an invalid host
 * is replaced with `localhost`, because gRPC clients may send a list of addresses or the path of a socket. Over
 * HTTP/1.1, the standard requires status 400 for an invalid host.
 * @throws {TailraceError} `invalid_field`
 */
function originOf(exchange: Exchange): string {
  const host = hostOf(exchange) || "localhost";
  if (host === lastHost.host) return lastHost.origin;
  if (/^[a-z][a-z0-9-]*(:[1-5]?\d{1,4})?$/.test(host)) return `http://${host}`;
  const url = `http://${host}/`;
  if (URL.canParse(url) && !/[/?#@\\]/.test(host)) {
    lastHost = { host, origin: new URL(url).origin };
    return lastHost.origin;
  }
  if (exchange.isHttp2) return "http://localhost";
  const why = `${JSON.stringify(host.slice(0, 200))} is not a host name or an address`;
  throw invalidField("host", why, "Send the node's host name, with the port unless it is 80 or 443");
}

/** The values of a header such as `accept`, in lower case and in the client's order of preference. */
export function acceptedIn(header = ""): readonly string[] {
  const accepted = qualitiesIn(header).filter(({ quality }) => quality > 0);
  return accepted.sort((a, b) => b.quality - a.quality).map(({ name }) => name);
}

export function qualitiesIn(header = ""): { readonly name: string; readonly quality: number }[] {
  return header.split(",").map((range) => {
    const [name = "", ...parameters] = range.split(";").map((part) => part.trim().toLowerCase());
    const quality = Number(parameters.find((parameter) => parameter.startsWith("q="))?.slice(2) ?? 1);
    return { name, quality };
  });
}
