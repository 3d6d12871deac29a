/**
 * The routes of the REST interface, for curl, browsers and programs without protobuf. docs/rest.md describes them.
 * @module
 */
import type { ConnectError } from "@connectrpc/connect";
import { codeToString } from "@connectrpc/connect/protocol-connect";
import type { ApiApp, RequestContext } from "../../api/app.ts";
import { beginCall, type Call } from "../../service/call/call.ts";
import type { ApiContext } from "../../service/context.ts";
import { beginSession, endSession } from "../../service/auth/browser-session.ts";
import { appendBody } from "./append.ts";
import { getCluster } from "./cluster.ts";
import { eventRejection, followOne, followSeveral, type LiveResponse, wantsEvents } from "./events.ts";
import { restError, unsupportedMethod } from "./problems.ts";
import { readRecords } from "./read.ts";
import { partOf, type RestPart, restPrefix } from "./request.ts";
import { changeSettings, createOne, deleteOne, describeOne, listAll, trimOne } from "./streams.ts";

interface Route {
  /** The route's name in metrics and in the audit log. */
  readonly name: string;
  readonly serve: (c: RequestContext, api: ApiContext, call: Call) => Promise<Response | LiveResponse>;
}

type Routes = Readonly<Record<string, Route>>;

const append: Route = { name: "rest/append", serve: appendBody };
const read: Route = { name: "rest/read", serve: readRecords };
const follow: Route = { name: "rest/follow", serve: followOne };
const describe: Route = { name: "rest/get_stream", serve: describeOne };
const update: Route = { name: "rest/update_stream", serve: changeSettings };

/** Routes below /v1/streams/NAME, by method. A name may contain slashes, so Hono can't tell these routes apart. */
export const streamRoutes: Readonly<Record<RestPart, Routes>> = {
  stream: {
    GET: describe,
    PUT: { name: "rest/create_stream", serve: createOne },
    PATCH: update,
    DELETE: { name: "rest/delete_stream", serve: deleteOne },
  },
  // `curl -T` sends PUT.
  records: { GET: read, POST: append, PUT: append, DELETE: { name: "rest/trim_stream", serve: trimOne } },
  settings: { GET: describe, PATCH: update },
};

/** The other routes, by path and method. */
export const otherRoutes: Readonly<Record<string, Routes>> = {
  "/v1/streams": { GET: { name: "rest/list_streams", serve: listAll } },
  "/v1/events": { GET: { name: follow.name, serve: followSeveral } },
  "/v1/cluster": { GET: { name: "rest/get_servers", serve: getCluster } },
  "/v1/session": {
    POST: { name: "rest/begin_session", serve: beginSession },
    DELETE: { name: "rest/end_session", serve: endSession },
  },
};

export function addRest(app: ApiApp, api: ApiContext): void {
  for (const [path, routes] of Object.entries(otherRoutes)) app.all(path, (c) => dispatch(c, api, routes));
  app.all(`${restPrefix}*`, (c) => dispatch(c, api, streamRoutes[partOf(c)]));
}

function dispatch(c: RequestContext, api: ApiContext, routes: Routes): Promise<Response> | Response {
  const { method } = c.req;
  const route = Object.hasOwn(routes, method) ? routes[method] : undefined;
  if (route === undefined) {
    const isMisplacedAppend = method === "POST" && routes === streamRoutes.stream;
    const todo = isMisplacedAppend ? "To append, end the path with /records" : undefined;
    return unsupportedMethod(c.req, Object.keys(routes), { requestId: api.nextCallId(), todo });
  }
  return serve(c, api, route === read && wantsEvents(c) ? follow : route);
}

/** Serves one call, from its first byte to the end of its response. */
async function serve(c: RequestContext, api: ApiContext, route: Route): Promise<Response> {
  const { exchange } = c.env;
  const call = beginCall(api, route.name, exchange);
  const withIds = (response: Response) => {
    for (const [name, value] of Object.entries(api.reports.headersOf(call))) response.headers.set(name, value);
    return response;
  };
  const startMs = api.clock.monotonicMs();
  const end = (failure?: ConnectError) => {
    call.failure = failure;
    call.finish();
    const code = failure === undefined ? "ok" : codeToString(failure.code);
    const durationMs = api.clock.monotonicMs() - startMs;
    api.metrics.called(call.rpc, "rest", code, route.name === follow.name ? undefined : durationMs / 1000);
    api.reports.ended(call, "rest", code, durationMs);
    api.audit.ended(call, code);
  };
  try {
    const result = await route.serve(c, api, call);
    if ("response" in result) {
      void result.ended.then(end);
      return withIds(result.response);
    }
    end();
    return withIds(result);
  } catch (error) {
    const failure = api.mapError(error, call.context);
    end(failure);
    const response = eventRejection(c, failure) ?? restError(failure);
    const isBodyLeft = !exchange.isHttp2 && !exchange.isReceived;
    if (isBodyLeft) response.headers.set("connection", "close");
    return withIds(response);
  }
}
