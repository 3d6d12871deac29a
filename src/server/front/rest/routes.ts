/**
 * The routes of the REST interface, for curl, browsers and programs without protobuf. docs/reference/rest.md describes
 * them. Those with a format of their own are listed here. The others are declared by their operations: see
 * `message-route.ts`.
 * @module
 */

import { settingName } from "../../../model/setting-name.ts";
import type { Endpoint } from "../../service/call/endpoint.ts";
import { logService } from "../../service/operations/log-service.ts";
import { streamService } from "../../service/operations/streams.ts";
import type { FrontContext, HttpCall } from "../context.ts";
import { restPrefix, snapshotsPrefix } from "../paths.ts";
import { restError, unsupportedMethod } from "../problems.ts";
import { serveDirect, serveUnknown, serveWeb, type WebProtocol } from "../web-call.ts";
import type { WebRequest } from "../web-request.ts";
import type { AnyResponse } from "../web-response.ts";
import { appendBody } from "./append.ts";
import { eventRejection, followOne, followSeveral, wantsEvents } from "./events.ts";
import { messageRoutes, serveMessage } from "./message-route.ts";
import { readRecords } from "./read.ts";
import { partOf } from "./request.ts";
import { beginSession, endSession } from "./session.ts";
import { getSnapshot, putSnapshot } from "./snapshots.ts";

interface Route {
  readonly endpoint: Endpoint;
  readonly serve: (web: WebRequest, api: FrontContext, call: HttpCall) => Promise<AnyResponse>;
}

interface EventsRoute {
  readonly endpoint: Endpoint;
  readonly follow: typeof followOne;
}

/** @param operation A route is admitted and audited like the operation that it runs, but under its own name. */
function route(name: string, operation: Omit<Endpoint, "name">, serve: Route["serve"]): Route {
  return { endpoint: { ...operation, name: `rest/${name}` }, serve };
}

/** A name may contain slashes, so Hono can't tell the routes of a stream apart. */
const streamsPattern = `${restPrefix}*`;

const append = route("append", { ...logService.append, pattern: streamsPattern }, appendBody);
const read = route("read", logService.read, readRecords);
const follow = { endpoint: { ...logService.tail, name: "rest/follow" }, follow: followOne };
/** A session concerns only the caller's own credential. */
const session = { needs: { of: "admission" } } as const;
/** Scripts can't remove the cookie, so a page must be able to end a session whose token the node rejects. */
const anySession = { needs: { of: "address" } } as const;

const streamPath = `${restPrefix}{name}`;
const partPaths = { stream: streamPath, records: `${streamPath}/records`, settings: `${streamPath}/settings` };
const snapshotPath = `${snapshotsPrefix}{name}`;
/** In the order of an Allow header. */
const methods = ["GET", "POST", "PUT", "PATCH", "DELETE"];

/** All routes, by path and method. */
export const routes: Record<string, Record<string, Route | EventsRoute>> = {
  // `curl -T` sends PUT.
  [partPaths.records]: { GET: read, POST: append, PUT: append },
  [snapshotPath]: {
    GET: route("get_snapshot", streamService.getSnapshot, getSnapshot),
    PUT: route("set_snapshot", streamService.setSnapshot, putSnapshot),
  },
  "/v1/events": { GET: { ...follow, follow: followSeveral } },
  "/v1/session": {
    POST: route("begin_session", session, beginSession),
    DELETE: route("end_session", anySession, endSession),
  },
};
for (const declared of messageRoutes) {
  const { path, method } = declared.rest;
  const name = settingName(declared.method.localName);
  const serve: Route["serve"] = (web, api, call) => serveMessage(web, api, call, declared);
  routes[path] = { ...routes[path], [method]: route(name, declared, serve) };
}

/** The paths for Hono. */
export const restPaths = [
  ...Object.keys(routes).flatMap((path) =>
    path.startsWith(streamPath) ? [] : path.replace("{name}", path === snapshotPath ? "*" : ":name"),
  ),
  streamsPattern,
];

const protocol: WebProtocol = {
  name: "rest",
  headers: {},
  errorResponse: (web, failure) => eventRejection(web, failure) ?? restError(failure),
};

/** @param pattern One of `restPaths`. */
export function serveRest(api: FrontContext, web: WebRequest, pattern: string): Promise<Response> | undefined {
  const part = pattern === streamsPattern ? partOf(web) : undefined;
  const path = part === undefined ? pattern.replace(/:name|\*/, "{name}") : partPaths[part];
  const byMethod = routes[path] ?? {};
  const found = Object.hasOwn(byMethod, web.method) ? byMethod[web.method] : undefined;
  if (found === undefined) {
    const todo = web.method === "POST" && part === "stream" ? "To append, end the path with /records" : undefined;
    return serveUnknown(api, web, pattern, (requestId) =>
      unsupportedMethod(
        web,
        methods.filter((method) => method in byMethod),
        { requestId, todo },
      ),
    );
  }
  const chosen = found === read && !web.isHead && wantsEvents(web) ? follow : found;
  const endpoint = chosen.endpoint.pattern === pattern ? chosen.endpoint : { ...chosen.endpoint, pattern };
  if ("follow" in chosen) return serveDirect(api, web, endpoint, (call) => chosen.follow(web, api, call), protocol);
  return serveWeb(api, web, endpoint, (call) => chosen.serve(web, api, call), protocol);
}
