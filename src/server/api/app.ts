/**
 * The Hono app: the only router of a node, on its own port as when it is mounted in another server. Each route leads to
 * a front, which decodes the request for the pipeline.
 * @module
 */

import { RESPONSE_ALREADY_SENT } from "@hono/node-server/utils/response";
import type { Context, Hono, Next } from "hono";
import type { Registry } from "prom-client";
import type { TrustedProxies } from "../../host/trusted-proxies.ts";
import type { Exchange } from "../../http/exchange.ts";
import { acceptsHtml, consolePage, consolePaths } from "../front/console/console.ts";
import type { FrontContext } from "../front/context.ts";
import { durableStreamsPattern, serveDurableStreams } from "../front/durable-streams/routes.ts";
import { createPages, type Page, servePage } from "../front/pages/pages.ts";
import { restError } from "../front/problems.ts";
import { restPaths, serveRest } from "../front/rest/routes.ts";
import { createRpcFront } from "../front/rpc/rpc.ts";
import { sendResponse } from "../front/web-call.ts";
import { WebRequest } from "../front/web-request.ts";
import { traceIdOf } from "../service/call/call.ts";
import { Mounting } from "./mounting.ts";
import { type OriginCheckOptions, OriginChecks } from "./origin-checks.ts";
import { createHono } from "./router.ts";

export interface App {
  readonly hono: Hono;
  /** Serves a request to the node's own port. */
  readonly listener: (exchange: Exchange) => void;
  /** Waits for the last responses that a host server sends, and aborts those that take longer than `maxMs`. */
  close(maxMs: number): Promise<void>;
}

export interface AppOptions extends OriginCheckOptions {
  readonly registry: Registry;
  readonly version: string;
  readonly proxies: TrustedProxies | undefined;
  readonly hasConsole: boolean;
}

/** Returns the response, or undefined if the front writes it to the exchange itself. */
type Serve = (request: WebRequest) => Response | Promise<Response> | undefined;

export function createApp(api: FrontContext, options: AppOptions): App {
  const rpcs = createRpcFront(api);
  const pages = createPages(options.registry, options.version);
  const origins = new OriginChecks(api, options);
  const mounting = new Mounting(api, options.proxies);
  const hono = createHono();

  const route = (method: string, path: string, serve: Serve) => hono.on(method, path, (c) => enter(c, path, serve));
  for (const path of rpcs.paths) route("ALL", path, serveRpc);
  for (const path of restPaths)
    route("ALL", path, (request) => serveOther(request, () => serveRest(api, request, path)));
  route("ALL", durableStreamsPattern, (request) => serveOther(request, () => serveDurableStreams(api, request)));
  // A host server keeps the other methods of `/`.
  for (const page of pages.values()) route(page.name === "/" ? "GET" : "ALL", page.name, pageServer(page));
  if (options.hasConsole) {
    for (const path of consolePaths) route("ALL", path, pageServer(consolePage));
    // Mounted at `/log`, the route `/` matches only `/log`. An empty path matches `/log/`, but `hono.on` would turn it
    // into `/`. A host server reads `hono.routes`, and keeps the requests that don't come from a browser.
    const handler = (c: Context, next: Next) => (acceptsHtml(c.req) ? enter(c, "/", pageServer(consolePage)) : next());
    hono.routes.push({ basePath: "/", method: "GET", path: "", handler });
  }
  // A host server never gets here, unless this app is its outermost one.
  hono.notFound((c) =>
    enter(c, undefined, (request) => {
      if (rpcs.accepts(request.exchange)) return serveRpc(request);
      return serveOther(request, () => servePage(api, request, pages.get(request.path)));
    }),
  );
  hono.onError((error, c) => {
    if ("getResponse" in error) return error.getResponse();
    return restError(
      api.mapError(error, { callId: api.pipeline.nextCallId(), traceId: traceIdOf(c.req), rpc: "rest" }),
    );
  });

  return { hono, listener, close: (maxMs) => mounting.close(maxMs) };

  function listener(exchange: Exchange): void {
    const request = new WebRequest(exchange);
    respond(request, () => hono.fetch(request as unknown as Request, request));
  }

  /** @param path The route, without the prefix at which a host server has mounted the app. */
  function enter(c: Context, path: string | undefined, serve: Serve): Response | Promise<Response> {
    if (c.env instanceof WebRequest) return serve(c.env) ?? RESPONSE_ALREADY_SENT;
    return mounting.serve(c, path, (exchange) => {
      const request = new WebRequest(exchange, c.req.url);
      respond(request, () => serve(request));
    });
  }

  function pageServer(page: Page): Serve {
    const leadsToConsole = options.hasConsole && page.name === "/";
    return (request) =>
      serveOther(request, () => servePage(api, request, leadsToConsole && acceptsHtml(request) ? consolePage : page));
  }

  function serveRpc(request: WebRequest): Response | undefined {
    const early = origins.responseTo(request, "rpc");
    if (early !== undefined) return early;
    request.isAnswered = true;
    rpcs.serve(request.exchange);
    return undefined;
  }

  function serveOther(request: WebRequest, serve: () => ReturnType<Serve>): ReturnType<Serve> {
    return origins.responseTo(request, "other") ?? serve();
  }

  /** Sends the response that `serve` returns, unless a front has answered the request itself. */
  function respond(request: WebRequest, serve: () => ReturnType<Serve>): void {
    // A peer reads at once, and its connection carries the responses of many clients.
    if (!request.exchange.isForwarded) request.exchange.unsent = api.unsent;
    let result: ReturnType<Serve>;
    try {
      result = serve();
    } catch (error) {
      result = origins.errorResponse(request, error);
    }
    if (result instanceof Promise || !request.isAnswered) void send(request, result);
  }

  /** Never rejects, although a program's error handler may throw. */
  async function send(request: WebRequest, result: ReturnType<Serve>): Promise<void> {
    let response: Response | undefined;
    try {
      response = await result;
    } catch (error) {
      response = origins.errorResponse(request, error);
    }
    if (!request.isAnswered) await sendResponse(api, request.exchange, response);
  }
}
