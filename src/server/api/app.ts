import { Code } from "@connectrpc/connect";
import { codeToString } from "@connectrpc/connect/protocol-connect";
import { RESPONSE_ALREADY_SENT } from "@hono/node-server/utils/response";
import { type Context, Hono, type Next } from "hono";
import { routePath } from "hono/route";
import type { Logger } from "pino";
import type { Registry } from "prom-client";
import { type ClusterOperation, pageOperations } from "../../access/operations.ts";
import { withoutTokenSecrets } from "../../base/token-secrets.ts";
import type { Exchange } from "../../http/exchange.ts";
import { type Incoming, NodeExchange, type Outgoing } from "../../http/node-exchange.ts";
import { Call, traceIdOf } from "./call.ts";
import { requestIdHeader } from "./call-reports.ts";
import type { Credentials } from "./callers.ts";
import type { ApiContext } from "./context.ts";
import type { Cors } from "./cors.ts";
import { withDetail } from "./errors.ts";
import { addPages, pagePaths } from "./pages.ts";
import { addRest } from "./rest.ts";
import { problemOf, restError, unsupportedMethod } from "./rest-errors.ts";
import { eventRejection } from "./rest-events.ts";
import { rejectedFate } from "./rest-request.ts";
import type { RpcServer } from "./rpc.ts";

/** Bindings of each request: the exchange from the node's own port, or the other two from @hono/node-server. */
export interface ApiEnv {
  Bindings: { exchange?: Exchange; incoming: Incoming; outgoing: Outgoing };
}

export type ApiApp = Hono<ApiEnv>;

export interface AppOptions {
  readonly rpcs: RpcServer;
  readonly cors: Cors;
  readonly registry: Registry;
  readonly version: string;
  readonly logger: Logger;
}

/** The end of a path that names an RPC: `/package.Service/Method`. */
const rpcPath = /\/\w+(\.\w+)+\/\w+$/;

/** The routes of the api port. */
export function createApp(api: ApiContext, { rpcs, cors, registry, version, logger }: AppOptions): ApiApp {
  const app: ApiApp = new Hono();
  for (const path of rpcs.paths) {
    // Calls on the node's own port reach the RPCs before the app.
    app.on(["POST", "GET"], path, (c) => handOver(c, api, rpcs));
  }
  // Also for RPCs that this version doesn't have: otherwise a page couldn't read the error that says so.
  app.options("*", (c, next) => (rpcPath.test(c.req.path) ? cors.middleware(c, next) : next()));
  for (const path of [...pagePaths, "/v1/*"]) app.use(path, cors.middleware);
  app.use((c, next) => admitted(c, next, api));
  // By route, since the path differs if the app is mounted below another one.
  for (const [path, operation] of pageOperations) {
    if (operation !== "everybody") app.get(path, (c, next) => permitted(c, next, api, operation));
  }
  addPages(app, api, registry, version);
  addRest(app, api);
  app.notFound((c) => {
    const { path } = c.req;
    const exchange = exchangeOf(c, api);
    if (exchange !== undefined && rpcs.takes(exchange)) return handOver(c, api, rpcs);
    const allowed = methodsAt(app, path);
    const requestId = api.nextCallId();
    if (allowed.length > 0) return unsupportedMethod(c.req, allowed, { requestId });
    const message = `There is nothing at ${withoutTokenSecrets(path).slice(0, 200)}`;
    return restError(withDetail(Code.NotFound, message, { requestId, todo: "See /openapi.json for all paths" }));
  });
  app.onError((error, c) => {
    const id = api.nextCallId();
    logger.error({ err: error, requestId: id, traceId: traceIdOf(c.req), callId: id }, "Internal error in a request");
    const detail = { requestId: id, todo: "Give the id of the call to the operator of the node" };
    const message = `Internal error in call ${id}: see the log of the node`;
    return restError(withDetail(Code.Internal, message, detail));
  });
  return app;
}

/** Rejects callers that the node doesn't know. Load balancers can't sign in, so they are always served. */
async function admitted(c: Context<ApiEnv>, next: Next, api: ApiContext): Promise<Response | undefined> {
  const credentials = credentialsOf(c, api);
  try {
    await new Promise<void>((resolve, reject) => api.clients.admit(credentials, resolve, reject));
  } catch (error) {
    if (pageOperations.get(c.req.path) !== "everybody") return rejection(c, api, error);
  }
  await next();
  return undefined;
}

/** Rejects callers that may not do this. */
async function permitted(
  c: Context<ApiEnv>,
  next: Next,
  api: ApiContext,
  operation: ClusterOperation,
): Promise<Response | undefined> {
  const why = api.permissions.whyNot({ caller: api.callers.of(credentialsOf(c, api)) }, operation, undefined);
  if (why !== undefined) return rejection(c, api, why);
  await next();
  return undefined;
}

function rejection(c: Context<ApiEnv>, api: ApiContext, error: unknown): Response {
  const fate = rejectedFate(c.req.method, c.req.path);
  const credentials = credentialsOf(c, api);
  // The path itself may have secrets in it.
  const call = new Call(api.nextCallId(), routePath(c, -1), exchangeOf(c, api), api.callers.identified(credentials));
  call.request = credentials;
  const failure = api.mapError(error, { ...call.context, rpc: "rest", fate });
  call.failure = failure;
  const code = codeToString(failure.code);
  api.audit.ended(call, code);
  api.reports.ended(call, "rest", code, 0);
  const response = eventRejection(c, failure) ?? restError(failure);
  response.headers.set(requestIdHeader, call.id);
  return response;
}

/** Of requests to an app that is mounted in another server. */
const shownToOthers = new WeakMap<Request, Credentials>();

/** What a request shows: the same object each time. */
export function credentialsOf(c: Context<ApiEnv>, api: ApiContext): Credentials {
  const header = (name: string) => c.req.header(name);
  const shown = exchangeOf(c, api) ??
    shownToOthers.get(c.req.raw) ?? { certificate: undefined, isPassedOn: false, header };
  shownToOthers.set(c.req.raw, shown);
  return shown;
}

/** The methods that have a handler for a path. Middleware doesn't count. */
function methodsAt(app: ApiApp, path: string): readonly string[] {
  const routes = app.routes.filter((route) => route.path === path);
  return [...new Set(routes.map(({ method }) => method))].filter((method) => method !== "ALL").sort();
}

function handOver(c: Context<ApiEnv>, api: ApiContext, rpcs: RpcServer): Response {
  const exchange = exchangeOf(c, api);
  if (exchange === undefined) {
    const detail = { requestId: api.nextCallId(), todo: "Use the REST paths, or mount the app in such a server" };
    const error = withDetail(Code.Unimplemented, "RPCs work only on a server of @hono/node-server", detail);
    return c.json(problemOf(error), 501);
  }
  rpcs.serve(exchange);
  return RESPONSE_ALREADY_SENT;
}

/** The exchange of a request. Undefined if the app is mounted in a server that doesn't run on @hono/node-server. */
export function exchangeOf({ env }: Context<ApiEnv>, api: ApiContext): Exchange | undefined {
  if (env?.exchange === undefined && env?.incoming !== undefined) {
    env.exchange = new NodeExchange(env.incoming, env.outgoing, api);
  }
  return env?.exchange;
}
