/**
 * Decides which web pages may call a port. By default, a loopback port serves only pages from the same machine. Without
 * this rule, any page that the user visits could read and delete streams. For the same reason, a page of another origin
 * may use the browser's client certificate only if that origin is in the list of allowed origins.
 *
 * Browsers send origin headers that a page can't change. Other programs send none of them, and are always served.
 * @module
 */

import { isLoopback } from "../../base/loopback.ts";
import type { Exchange } from "../../http/exchange.ts";
import { hostOf } from "../../http/exchange.ts";

export class PageOrigins {
  readonly #listed: readonly string[] | undefined;
  #loopbackPort: number | undefined;

  /**
   * @param listed The allowed origins; `*` allows all. If undefined, a loopback port allows only pages from this
   *   machine, and any other port allows all pages.
   */
  constructor(listed: readonly string[] | undefined) {
    this.#listed = listed?.map((origin) => origin.toLowerCase().replace(/\/$/, ""));
  }

  /** Records the addresses that the port is bound to. */
  listening(addresses: readonly string[], port: number): void {
    if (addresses.every(isLoopback)) this.#loopbackPort = port;
  }

  /** Whether pages of every origin may call. */
  get isOpen(): boolean {
    return this.#listed === undefined ? this.#loopbackPort === undefined : this.#listed.includes("*");
  }

  /** Whether pages of this origin may call. */
  includes(origin: string): boolean {
    return this.isOpen || this.#isNamed(origin);
  }

  #isNamed(origin: string, isByCertificate = false): boolean {
    if (this.#listed?.includes("*") || this.#listed?.includes(origin.toLowerCase())) return true;
    return this.#loopbackPort !== undefined && !isByCertificate && isOfThisMachine(origin);
  }

  /** The origin of the page whose request must be rejected; `undefined` if the request is allowed. */
  rejected(exchange: Exchange): string | undefined {
    const byCertificate = isByCertificate(exchange);
    if (this.isOpen && (this.#listed !== undefined || !byCertificate)) return undefined;
    if (!isFromBrowser(exchange)) return undefined;
    const host = hostOf(exchange);
    const origin = exchange.header("origin");
    const site = exchange.header("sec-fetch-site");
    const rebound = this.#reboundOrigin(host);
    if (rebound !== undefined) return this.#isNamed(rebound, byCertificate) ? undefined : rebound;
    if (origin !== undefined) {
      const isSame = site === undefined ? isAtHost(origin, host) : site === "same-origin";
      return isSame || this.#isNamed(origin, byCertificate) ? undefined : origin;
    }
    const hostname = parse(`http://${host}`)?.hostname ?? "";
    const isOther = site === "cross-site" || (site === "same-site" && (byCertificate || !isLoopback(hostname)));
    return isOther && !isNavigation(exchange) ? "another site" : undefined;
  }

  /**
   * The origin of a page whose owner has pointed its host name at this machine (DNS rebinding). The browser believes
   * that such a page calls its own server, but the `Host` header reveals the foreign name. Requests through a proxy are
   * not mistaken for this, because their `Host` has a different port, or no port.
   */
  #reboundOrigin(host: string | undefined): string | undefined {
    if (this.#loopbackPort === undefined) return undefined;
    const url = parse(`http://${host}`);
    if (url === undefined || Number(url.port || 80) !== this.#loopbackPort) return undefined;
    const isName = !/^\[|^[\d.]+$/.test(url.hostname);
    return isName && !isLoopback(url.hostname) ? url.origin : undefined;
  }
}

/**
 * Browsers usually send `Origin` or `Sec-Fetch-Site`. But they send no `Sec-Fetch-…` headers over plain HTTP to a host
 * other than localhost. In that case a browser is recognized by sending `Accept-Language` without accepting Brotli.
 * That combination distinguishes browsers from `fetch()` in Node and Deno.
 */
function isFromBrowser(exchange: Exchange): boolean {
  if (exchange.header("origin") !== undefined || exchange.header("sec-fetch-site") !== undefined) return true;
  if (exchange.header("accept-language") === undefined || exchange.header("sec-fetch-mode") !== undefined) return false;
  return !/\bbr\b/.test(exchange.header("accept-encoding") ?? "");
}

/**
 * Whether the request relies on a certificate. Browsers present the user's certificate for any page, whereas a page can
 * send only a token that it holds. A preflight is exempt: it changes nothing, and can't carry the token yet.
 */
function isByCertificate(exchange: Exchange): boolean {
  const isPreflight = exchange.method === "OPTIONS";
  return exchange.certificate !== undefined && exchange.header("authorization") === undefined && !isPreflight;
}

/** Whether the user followed a link. If so, the user sees the response, but the page with the link doesn't. */
function isNavigation(exchange: Exchange): boolean {
  const isRead = exchange.method === "GET" || exchange.method === "HEAD";
  const isFollowed = exchange.header("sec-fetch-mode") === "navigate";
  return isRead && isFollowed && exchange.header("sec-fetch-dest") === "document";
}

function isOfThisMachine(origin: string): boolean {
  const hostname = parse(origin)?.hostname;
  // Development servers that bind to all interfaces print a URL with 0.0.0.0 or [::], and users open that URL.
  return hostname !== undefined && (isLoopback(hostname) || hostname === "0.0.0.0" || hostname === "[::]");
}

function isAtHost(origin: string, host: string | undefined): boolean {
  const url = parse(origin);
  return url !== undefined && host !== undefined && url.host === parse(`${url.protocol}//${host}`)?.host;
}

function parse(url: string): URL | undefined {
  return URL.canParse(url) ? new URL(url) : undefined;
}
