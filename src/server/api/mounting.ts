/**
 * Serves the app's routes when it is mounted in a host server. Each request is wrapped in an `Exchange` (a request and
 * its response), like a request to the node's own port.
 * @module
 */

import { Code } from "@connectrpc/connect";
import { RESPONSE_ALREADY_SENT } from "@hono/node-server/utils/response";
import type { Context } from "hono";
import type { Result } from "hono/router";
import type { H, RouterRoute } from "hono/types";
import { assert } from "../../base/assert.ts";
import { waitAtMost } from "../../base/sleep.ts";
import type { TrustedProxies } from "../../host/trusted-proxies.ts";
import type { Exchange } from "../../http/exchange.ts";
import { FetchExchange } from "../../http/fetch-exchange.ts";
import { type Incoming, NodeExchange, type Outgoing } from "../../http/node-exchange.ts";
import { withDetail } from "../../protocol/errors.ts";
import { grpcTrailers } from "../../protocol/framing.ts";
import type { FrontContext } from "../front/context.ts";

/** The bindings that host servers pass with a request. */
interface ServerBindings {
  /** @hono/node-server */
  readonly incoming?: Incoming;
  readonly outgoing?: Outgoing;
  /** Bun */
  requestIP?(request: Request): { readonly address: string } | null;
  /** Deno */
  readonly remoteAddr?: { readonly hostname?: string };
}

export class Mounting {
  readonly #api: FrontContext;
  readonly #proxies: TrustedProxies | undefined;
  readonly #open = new Set<Exchange>();

  constructor(api: FrontContext, proxies: TrustedProxies | undefined) {
    this.#api = api;
    this.#proxies = proxies;
  }

  /** @param path The route, without the prefix at which the app is mounted. Undefined if no route matched. */
  serve(c: Context, path: string | undefined, serve: (exchange: Exchange) => void): Response | Promise<Response> {
    const prefixSegments = path === undefined ? 0 : segmentsOf(routePathOf(c)) - segmentsOf(path);
    const exchange = this.#exchangeOf(c, urlOf(c.req.raw, prefixSegments));
    if (exchange === undefined) return withoutTrailers(this.#api.pipeline.nextCallId());
    this.#open.add(exchange);
    exchange.whenClosed(() => this.#open.delete(exchange));
    serve(exchange);
    return exchange instanceof FetchExchange ? exchange.response : RESPONSE_ALREADY_SENT;
  }

  /** Waits for the last responses, and aborts those that take longer than `maxMs`. */
  async close(maxMs: number): Promise<void> {
    const answered = [...this.#open].map((exchange) => new Promise((resolve) => exchange.whenClosed(resolve)));
    await waitAtMost(this.#api.clock, Promise.all(answered), maxMs);
    for (const exchange of this.#open) exchange.destroy();
  }

  /** Undefined for gRPC on a server that can't send trailers. */
  #exchangeOf(c: Context, url: string): Exchange | undefined {
    const bindings: ServerBindings = c.env ?? {};
    const { incoming, outgoing } = bindings;
    const contentType = c.req.header("content-type") ?? "";
    const isGrpc = /^application\/grpc($|[+;])/i.test(contentType) && !url.startsWith("/v1/");
    // Prefer to answer with a `Response`, which passes through the host's middleware. But a `Response` has no trailers
    // and can't stream in both directions, so calls that may need either feature use the socket directly.
    const needsSocket = isGrpc || (incoming?.httpVersionMajor === 2 && contentType.startsWith("application/connect+"));
    const { clock, limits } = this.#api;
    const options = { clock, answerStallMaxMs: limits.answerStallMaxMs, proxies: this.#proxies, url };
    if (needsSocket) return incoming && outgoing && new NodeExchange(incoming, outgoing, options);
    const remoteAddress =
      incoming?.socket?.remoteAddress ??
      bindings.remoteAddr?.hostname ??
      bindings.requestIP?.(c.req.raw)?.address ??
      "";
    return new FetchExchange(c.req.raw, { ...options, remoteAddress });
  }
}

/**
 * The pattern of the matched route, with the host server's prefix. `routePath()` of hono/route fails if the host server
 * has its own copy of Hono, because each copy keeps the matches under its own symbol.
 */
function routePathOf({ req }: Context): string {
  // Hono 4 has a public getter.
  if ("routePath" in req && typeof req.routePath === "string") return req.routePath;
  const [key] = Object.getOwnPropertySymbols(Object.getPrototypeOf(req));
  const matches: Result<[H, RouterRoute]> | undefined = key && Reflect.get(req, key);
  const route = matches?.[0][req.routeIndex]?.[0][1];
  assert(route !== undefined, "the host server's version of Hono doesn't expose the matched route");
  return route.path;
}

function segmentsOf(path: string): number {
  return path.split("/").filter((segment) => segment !== "").length;
}

/** Path and query, without the prefix at which the app is mounted. */
function urlOf(request: Request, prefixSegments: number): string {
  const { pathname, search } = new URL(request.url);
  const segments = pathname.split("/").slice(1 + prefixSegments);
  return `/${segments.join("/")}${search}`;
}

/** Rejects a gRPC call before it has any effect, because without trailers the client could not learn the outcome. */
function withoutTrailers(requestId: string): Response {
  const error = withDetail(Code.Unimplemented, "gRPC needs trailers, which this server can't send", {
    requestId,
    todo: "Use Connect or gRPC-Web, or call the node's own port",
  });
  return new Response(null, { headers: { "content-type": "application/grpc+proto", ...grpcTrailers(error) } });
}
