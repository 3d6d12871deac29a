/**
 * The app for mounting in a host server. It wraps each request in an `Exchange` (a request and its response), which
 * passes through the same checks and handlers as a request to the node's own port.
 * @module
 */

import { Code } from "@connectrpc/connect";
import { RESPONSE_ALREADY_SENT } from "@hono/node-server/utils/response";
import { type Context, Hono } from "hono";
import { sleep } from "../../base/sleep.ts";
import type { Exchange } from "../../http/exchange.ts";
import { FetchExchange } from "../../http/fetch-exchange.ts";
import { type Incoming, NodeExchange, type Outgoing } from "../../http/node-exchange.ts";
import { grpcTrailers } from "../protocol/framing.ts";
import type { ApiApp } from "./app.ts";
import type { ApiContext } from "../service/context.ts";
import { withDetail } from "../protocol/errors.ts";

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

interface MountedApp {
  readonly app: Hono;
  /** Waits for the last responses, and aborts those that take longer than `maxMs`. */
  close(maxMs: number): Promise<void>;
}

/** Paths of middleware. They are not mounted, because they would shadow routes of the host server. */
const middlewarePaths = ["/*", "/v1/*"];

/** @param routes The app of the node's own port, whose paths are mounted. */
export function createMountedApp(api: ApiContext, routes: ApiApp, listener: (exchange: Exchange) => void): MountedApp {
  const open = new Set<Exchange>();
  const serve = (c: Context, prefixSegments: number): Response | Promise<Response> => {
    const exchange = exchangeOf(c, api, urlOf(c.req.raw, prefixSegments));
    if (exchange === undefined) return withoutTrailers(api);
    open.add(exchange);
    exchange.whenClosed(() => open.delete(exchange));
    listener(exchange);
    return exchange instanceof FetchExchange ? exchange.response : RESPONSE_ALREADY_SENT;
  };
  const app = new Hono();
  for (const path of new Set(routes.routes.map((route) => route.path))) {
    if (middlewarePaths.includes(path)) continue;
    // Use `c.req.routePath`, because the helpers of hono/route fail if the host server has its own copy of Hono.
    app.on(path === "/" ? "GET" : "ALL", path, (c) => serve(c, segmentsOf(c.req.routePath) - segmentsOf(path)));
  }
  // Only reached if this app is the outermost one.
  app.notFound((c) => serve(c, 0));
  return {
    app,
    async close(maxMs) {
      const answered = [...open].map((exchange) => new Promise((resolve) => exchange.whenClosed(resolve)));
      await Promise.race([Promise.all(answered), sleep(api.clock, maxMs)]);
      for (const exchange of open) exchange.destroy();
    },
  };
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

/** Undefined for gRPC on a server that can't send trailers. */
function exchangeOf(c: Context, api: ApiContext, url: string): Exchange | undefined {
  const bindings: ServerBindings = c.env ?? {};
  const { incoming, outgoing } = bindings;
  const contentType = c.req.header("content-type") ?? "";
  const isGrpc = /^application\/grpc($|[+;])/i.test(contentType) && !url.startsWith("/v1/");
  // Prefer to answer with a `Response`, which passes through the host's middleware. But a `Response` has no trailers
  // and can't stream in both directions, so calls that may need either feature use the socket directly.
  const needsSocket = isGrpc || (incoming?.httpVersionMajor === 2 && contentType.startsWith("application/connect+"));
  const options = { clock: api.clock, answerStallMaxMs: api.limits.answerStallMaxMs, proxies: api.proxies, url };
  if (needsSocket) return incoming && outgoing && new NodeExchange(incoming, outgoing, options);
  const remoteAddress =
    incoming?.socket?.remoteAddress ?? bindings.remoteAddr?.hostname ?? bindings.requestIP?.(c.req.raw)?.address ?? "";
  return new FetchExchange(c.req.raw, { ...options, remoteAddress });
}

/** Rejects a gRPC call before it has any effect, because without trailers the client could not learn the outcome. */
function withoutTrailers(api: ApiContext): Response {
  const error = withDetail(Code.Unimplemented, "gRPC needs trailers, which this server can't send", {
    requestId: api.nextCallId(),
    todo: "Use Connect or gRPC-Web, or call the node's own port",
  });
  return new Response(null, { headers: { "content-type": "application/grpc+proto", ...grpcTrailers(error) } });
}
