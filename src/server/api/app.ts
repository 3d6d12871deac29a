import { Code } from "@connectrpc/connect";
import { codeToString } from "@connectrpc/connect/protocol-connect";
import { RESPONSE_ALREADY_SENT } from "@hono/node-server/utils/response";
import { type Context, Hono, type Next } from "hono";
import { routePath } from "hono/route";
import type { Logger } from "pino";
import type { Registry } from "prom-client";
import { pageOperations } from "../../access/operations.ts";
import { withoutTokenSecrets } from "../../base/token-secrets.ts";
import type { Exchange } from "../../http/exchange.ts";
import type { Cors } from "../front/cors.ts";
import { eventRejection } from "../front/rest/events.ts";
import { restError, unsupportedMethod } from "../front/rest/problems.ts";
import { rejectedOutcome } from "../front/rest/request.ts";
import { addRest } from "../front/rest/routes.ts";
import type { RpcServer } from "../front/rpc/rpc.ts";
import { Call, traceIdOf } from "../service/call/call.ts";
import { requestIdHeader } from "../service/call-reports.ts";
import type { ApiContext } from "../service/context.ts";
import { internalError, withDetail } from "../protocol/errors.ts";
import { addPages, pagePaths } from "../front/pages/pages.ts";

export interface ApiEnv {
  Bindings: { exchange: Exchange };
}

export type ApiApp = Hono<ApiEnv>;
export type RequestContext = Context<ApiEnv>;

interface AppOptions {
  readonly rpcs: RpcServer;
  readonly cors: Cors;
  readonly registry: Registry;
  readonly version: string;
  readonly logger: Logger;
}

/** The end of a path that names an RPC: `/package.Service/Method`. */
const rpcPath = /\/\w+(\.\w+)+\/\w+$/;

/** The routes of the API port. */
export function createApp(api: ApiContext, { rpcs, cors, registry, version, logger }: AppOptions): ApiApp {
  const app: ApiApp = new Hono();
  for (const path of rpcs.paths) {
    // RPCs normally bypass this app. They get routes because `createMountedApp` mounts only the paths that have one.
    app.on(["POST", "GET"], path, (c) => {
      rpcs.serve(c.env.exchange);
      return RESPONSE_ALREADY_SENT;
    });
  }
  // Answer CORS preflights for unknown RPCs too. Otherwise a web page couldn't read the error that says the RPC is
  // unknown.
  app.options("*", (c, next) => (rpcPath.test(c.req.path) ? cors.middleware(c, next) : next()));
  for (const path of [...pagePaths, "/v1/*"]) app.use(path, cors.middleware);
  app.use((c, next) => authenticate(c, next, api));
  for (const [path, operation] of pageOperations) {
    if (operation === "everybody") continue;
    app.get(path, async (c, next) => {
      const denial = api.permissions.whyNot({ caller: api.callers.of(c.env.exchange) }, operation, undefined);
      return denial === undefined ? await next() : rejection(c, api, denial);
    });
  }
  addPages(app, api, registry, version);
  addRest(app, api);
  app.notFound((c) => {
    const { path } = c.req;
    const allowed = methodsAt(app, path);
    const requestId = api.nextCallId();
    if (allowed.length > 0) return unsupportedMethod(c.req, allowed, { requestId });
    const message = `There is no route for ${withoutTokenSecrets(path).slice(0, 200)}`;
    return restError(withDetail(Code.NotFound, message, { requestId, todo: "See /openapi.json for all paths" }));
  });
  app.onError((error, c) => {
    const id = api.nextCallId();
    logger.error({ err: error, requestId: id, traceId: traceIdOf(c.req), callId: id }, "Internal error in a request");
    return restError(internalError({ callId: id, rpc: "rest" }));
  });
  return app;
}

/** Rejects unauthenticated callers, except on public pages: load balancers have no credentials. */
async function authenticate(c: RequestContext, next: Next, api: ApiContext): Promise<Response | undefined> {
  try {
    await new Promise<void>((resolve, reject) => api.clients.admit(c.env.exchange, resolve, reject));
  } catch (error) {
    if (pageOperations.get(c.req.path) !== "everybody") return rejection(c, api, error);
  }
  await next();
  return undefined;
}

function rejection(c: RequestContext, api: ApiContext, error: unknown): Response {
  const fate = rejectedOutcome(c.req.method, c.req.path);
  const { exchange } = c.env;
  // Names the call by its route, because the path may contain secrets.
  const call = new Call(api.nextCallId(), routePath(c, -1), exchange, api.callers.identified(exchange));
  const failure = api.mapError(error, { ...call.context, rpc: "rest", fate });
  call.failure = failure;
  const code = codeToString(failure.code);
  api.audit.ended(call, code);
  api.reports.ended(call, "rest", code, 0);
  const response = eventRejection(c, failure) ?? restError(failure);
  response.headers.set(requestIdHeader, call.id);
  return response;
}

/** The methods that have a handler for a path. Middleware doesn't count. */
function methodsAt(app: ApiApp, path: string): readonly string[] {
  const routes = app.routes.filter((route) => route.path === path);
  return [...new Set(routes.map(({ method }) => method))].filter((method) => method !== "ALL").sort();
}
